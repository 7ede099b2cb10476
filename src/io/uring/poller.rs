//! The epoll set of a shard without io_uring: its sockets, its timer and its eventfd.
//!
//! # Non-obvious
//! - All events are edge-triggered, so the timer and the eventfd are never read, and a reader that
//!   has drained its socket waits without a system call. Any other wait modifies the registration,
//!   which makes the kernel report a readiness that already exists.
//! - A short read does not drain the end of a stream, and its edge comes only once.
//! - epoll registers the open file, not the number. A socket that moves to another shard stays
//!   open, so it must be removed before its descriptor is closed.

use std::collections::BTreeMap;
use std::io::Result;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::libc;
use nix::poll::PollFlags;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::time::TimeSpec;

/// The data of events that only end a sleep.
const ALARM: u64 = u64::MAX;

/// Events of one system call.
const EVENT_COUNT_MAX: usize = 256;

/// An interrupted sleep that ends this long after its timer means that the process was paused.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The disk threads were paused too. They get this long to report before any timeout fires.
const RESUME_TIME: Duration = Duration::from_millis(20);

const FAILED: EpollFlags = EpollFlags::EPOLLERR.union(EpollFlags::EPOLLHUP);

/// Belongs to one shard's [`Ring`](super::ring::Ring).
pub(super) struct Poller {
    epoll: Epoll,
    /// A timerfd, because the timeout of epoll_wait(2) is in milliseconds.
    timer: OwnedFd,
    timer_at: Option<Instant>,
    sources: BTreeMap<RawFd, Source>,
    events: Vec<EpollEvent>,
}

#[derive(Default)]
struct Source {
    /// The ring's slots, and the events that they wait for.
    waits: Vec<(u32, EpollFlags)>,
    /// No event was collected since a read took all bytes.
    is_drained: bool,
    has_ended: bool,
}

impl Poller {
    /// Creates a set in which each write to the eventfd `wake_event` ends a sleep.
    pub(super) fn new(wake_event: BorrowedFd<'_>) -> Result<Poller> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        // SAFETY: the call takes only numbers, and its descriptor has no other owner.
        let timer = unsafe {
            let created = libc::timerfd_create(libc::CLOCK_MONOTONIC, libc::TFD_CLOEXEC);
            OwnedFd::from_raw_fd(Errno::result(created)?)
        };
        let alarm = EpollEvent::new(EpollFlags::EPOLLIN | EpollFlags::EPOLLET, ALARM);
        epoll.add(timer.as_fd(), alarm)?;
        epoll.add(wake_event, alarm)?;
        Ok(Poller {
            epoll,
            timer,
            timer_at: None,
            sources: BTreeMap::new(),
            events: vec![EpollEvent::empty(); EVENT_COUNT_MAX],
        })
    }

    /// Ends a sleep at `deadline` or earlier. An earlier timer stays, which saves setting one for
    /// each sleep.
    pub(super) fn wake_by(&mut self, now: Instant, deadline: Instant) {
        assert!(now < deadline, "a duration of zero would stop the timer");
        if self.timer_at.is_some_and(|at| now < at && at <= deadline) {
            return;
        }
        let time = libc::itimerspec {
            it_interval: *TimeSpec::from(Duration::ZERO).as_ref(),
            it_value: *TimeSpec::from(deadline - now).as_ref(),
        };
        let timer = self.timer.as_raw_fd();
        // SAFETY: the kernel only reads `time`.
        let result = unsafe { libc::timerfd_settime(timer, 0, &time, std::ptr::null_mut()) };
        Errno::result(result).expect("the timer and its time are valid");
        self.timer_at = Some(deadline);
    }

    /// Makes [`Poller::collect`] complete `slot` when `fd` has one of `events`.
    pub(super) fn add_wait(&mut self, fd: RawFd, events: PollFlags, slot: u32) -> nix::Result<()> {
        // poll(2) and epoll use the same bits.
        let events = EpollFlags::from_bits_retain(events.bits().into());
        match self.sources.get(&fd) {
            Some(source) if source.is_drained && events == EpollFlags::EPOLLIN => {}
            Some(source) => {
                let all = source.waits.iter().fold(events, |all, it| all | it.1);
                self.control(libc::EPOLL_CTL_MOD, fd, all)?;
            }
            None => self.control(libc::EPOLL_CTL_ADD, fd, events)?,
        }
        self.sources
            .entry(fd)
            .or_default()
            .waits
            .push((slot, events));
        Ok(())
    }

    pub(super) fn cancel_wait(&mut self, fd: RawFd, slot: u32) {
        if let Some(source) = self.sources.get_mut(&fd) {
            source.waits.retain(|it| it.0 != slot);
        }
    }

    pub(super) fn mark_drained(&mut self, fd: RawFd) {
        if let Some(source) = self.sources.get_mut(&fd) {
            source.is_drained = !source.has_ended;
        }
    }

    /// Removes a descriptor that is still open. Its remaining waits never complete.
    pub(super) fn remove(&mut self, fd: RawFd) {
        if self.sources.remove(&fd).is_some() {
            let removed = self.control(libc::EPOLL_CTL_DEL, fd, EpollFlags::empty());
            removed.expect("a descriptor is removed before it is closed");
        }
    }

    fn control(&self, operation: libc::c_int, fd: RawFd, events: EpollFlags) -> nix::Result<()> {
        let events = events | EpollFlags::EPOLLIN | EpollFlags::EPOLLRDHUP | EpollFlags::EPOLLET;
        let mut event = libc::epoll_event {
            events: events.bits() as u32,
            u64: fd as u64,
        };
        // SAFETY: the kernel only reads `event`.
        let result =
            unsafe { libc::epoll_ctl(self.epoll.0.as_raw_fd(), operation, fd, &mut event) };
        Errno::result(result).map(drop)
    }

    /// Waits for an event if `may_sleep`, and calls `complete` with the slot and the events of each
    /// wait that has ended.
    pub(super) fn collect(&mut self, mut may_sleep: bool, mut complete: impl FnMut(u32, i32)) {
        // Enough calls to see each descriptor once, so that no timeout overtakes a response.
        for _ in 0..=self.sources.len().div_ceil(EVENT_COUNT_MAX) {
            let count = self.wait(std::mem::take(&mut may_sleep));
            for event in self.events[..count].iter().filter(|it| it.data() != ALARM) {
                let source = self.sources.get_mut(&(event.data() as RawFd));
                let source = source.expect("only registered descriptors have events");
                let mut found = event.events();
                if found.intersects(FAILED | EpollFlags::EPOLLRDHUP) {
                    source.has_ended = true;
                    found |= EpollFlags::EPOLLIN;
                }
                source.is_drained &= !found.contains(EpollFlags::EPOLLIN);
                source.waits.retain(|&(slot, awaited)| {
                    let relevant = found & (awaited | FAILED);
                    if !relevant.is_empty() {
                        complete(slot, relevant.bits());
                    }
                    relevant.is_empty()
                });
            }
            if count < EVENT_COUNT_MAX {
                return;
            }
        }
    }

    /// Fills the start of `events`, and returns their number.
    fn wait(&mut self, sleeps: bool) -> usize {
        let timeout = if sleeps {
            EpollTimeout::NONE
        } else {
            EpollTimeout::ZERO
        };
        match self.epoll.wait(&mut self.events, timeout) {
            Ok(count) => count,
            Err(Errno::EINTR) if sleeps => {
                if self
                    .timer_at
                    .take()
                    .is_some_and(|it| it.elapsed() >= PAUSE_MIN)
                {
                    std::thread::sleep(RESUME_TIME);
                }
                self.wait(false)
            }
            Err(Errno::EINTR) => 0,
            Err(errno) => panic!("epoll_wait failed: {errno}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    use nix::sys::eventfd::EventFd;

    use super::*;

    fn fixture() -> (Poller, UnixStream, UnixStream) {
        let (socket, peer) = UnixStream::pair().unwrap();
        (
            Poller::new(EventFd::new().unwrap().as_fd()).unwrap(),
            socket,
            peer,
        )
    }

    fn completed(poller: &mut Poller) -> Vec<u32> {
        let mut slots = Vec::new();
        poller.collect(false, |slot, _| slots.push(slot));
        slots
    }

    fn is_readable(poller: &mut Poller, socket: &UnixStream) -> bool {
        poller
            .add_wait(socket.as_raw_fd(), PollFlags::POLLIN, 0)
            .unwrap();
        let slots = completed(poller);
        poller.cancel_wait(socket.as_raw_fd(), 0);
        slots == [0]
    }

    #[test]
    fn a_reader_and_a_writer_get_their_own_events() {
        let (mut poller, socket, mut peer) = fixture();
        poller
            .add_wait(socket.as_raw_fd(), PollFlags::POLLOUT, 1)
            .unwrap();
        poller
            .add_wait(socket.as_raw_fd(), PollFlags::POLLIN, 2)
            .unwrap();
        assert_eq!(completed(&mut poller), [1]);
        peer.write_all(b"x").unwrap();
        assert_eq!(completed(&mut poller), [2]);
    }

    #[test]
    fn bytes_that_arrive_without_a_wait_are_reported_until_they_are_read() {
        let (mut poller, socket, mut peer) = fixture();
        assert!(!is_readable(&mut poller, &socket));
        poller.mark_drained(socket.as_raw_fd());
        peer.write_all(b"x").unwrap();
        assert!(completed(&mut poller).is_empty());
        for _ in 0..2 {
            assert!(is_readable(&mut poller, &socket));
        }
    }

    #[test]
    fn the_end_of_a_stream_is_reported_after_a_short_read() {
        let (mut poller, mut socket, mut peer) = fixture();
        peer.write_all(b"x").unwrap();
        peer.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(is_readable(&mut poller, &socket));
        assert_eq!(socket.read(&mut [0; 2]).unwrap(), 1);
        poller.mark_drained(socket.as_raw_fd());
        assert!(is_readable(&mut poller, &socket));
    }

    #[test]
    fn a_socket_that_has_moved_causes_no_events() {
        let (mut poller, socket, mut peer) = fixture();
        assert!(!is_readable(&mut poller, &socket));
        let _moved = socket.try_clone().unwrap();
        poller.remove(socket.as_raw_fd());
        drop(socket);
        peer.write_all(b"x").unwrap();
        assert_eq!(poller.wait(false), 0);
    }
}
