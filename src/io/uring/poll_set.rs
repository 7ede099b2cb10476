//! A wait for descriptors with ppoll(2).

use std::io::Error;
use std::os::fd::RawFd;
use std::time::Duration;

use nix::libc;
use nix::poll::PollFlags;
use nix::sys::time::TimeSpec;

/// Sorted, with each descriptor once: the kernel rejects more entries than RLIMIT_NOFILE.
pub(super) struct PollSet(Vec<libc::pollfd>);

impl PollSet {
    pub(super) fn new(waits: impl Iterator<Item = (RawFd, PollFlags)>) -> PollSet {
        let mut entries = Vec::from_iter(waits.map(|(fd, events)| libc::pollfd {
            fd,
            events: events.bits(),
            revents: 0,
        }));
        entries.sort_unstable_by_key(|it| it.fd);
        entries.dedup_by(|next, kept| {
            if next.fd == kept.fd {
                kept.events |= next.events;
            }
            next.fd == kept.fd
        });
        PollSet(entries)
    }

    /// Sleeps until a descriptor is ready, a signal arrives or `timeout` has passed.
    pub(super) fn wait(&mut self, timeout: Duration) {
        let (entries, count) = (self.0.as_mut_ptr(), self.0.len() as libc::nfds_t);
        let timeout = TimeSpec::from(timeout);
        // SAFETY: the entries and the timeout outlive the call.
        if unsafe { libc::ppoll(entries, count, timeout.as_ref(), std::ptr::null()) } < 0 {
            let error = Error::last_os_error();
            let is_temporary = matches!(error.raw_os_error(), Some(libc::EINTR | libc::ENOMEM));
            assert!(is_temporary, "ppoll failed: {error}");
        }
    }
}
