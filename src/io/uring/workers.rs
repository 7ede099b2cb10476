//! The kernel's worker threads, which run the ring operations that would block: file syncs, and
//! writes that extend a file.
//!
//! # Non-obvious
//! - A thread's first ring determines its worker limit. That is a small ring of glommio's, which
//!   gives two (`io_init_wq_offload` in Linux's `io_uring/tctx.c`: the ring's entries, at most four
//!   per processor). Further syncs and writes would then queue in the kernel, invisible to the
//!   broker.

use std::fs;
use std::os::fd::RawFd;

use nix::libc;

use super::ring::Ring;

/// A shard's workers of each kind: enough for a directory's concurrent file syncs, and as many
/// writes.
pub(super) const WORKERS_MAX: u32 = 32;

/// `IORING_REGISTER_IOWQ_MAX_WORKERS`, since Linux 5.15.
const REGISTER_MAX_WORKERS: libc::c_uint = 19;

/// Sets the limit of every thread in this process that uses a ring. A kernel that lacks the call
/// keeps its own limit.
pub fn set_worker_limit(limit: u32) {
    for ring in rings() {
        register(ring, limit);
    }
}

/// Sets the limit of the thread that owns `ring`. A client that starts in a broker's process must
/// not lower the limit that the broker's directories have divided.
pub(super) fn set_own_worker_limit(ring: &Ring, limit: u32) {
    if let Some(ring) = ring.descriptor() {
        register(ring, limit);
    }
}

/// The rings of this process; those of other threads get the same limit.
pub(super) fn rings() -> Vec<RawFd> {
    let entries = fs::read_dir("/proc/self/fd")
        .into_iter()
        .flatten()
        .flatten();
    let is_ring = |entry: &fs::DirEntry| {
        let target = fs::read_link(entry.path());
        target.is_ok_and(|target| target.as_os_str() == "anon_inode:[io_uring]")
    };
    let names = entries.filter(is_ring).map(|entry| entry.file_name());
    names
        .filter_map(|name| name.to_str()?.parse().ok())
        .collect()
}

/// Sets the limit for bounded workers, or only queries it if `limit` is 0. Returns the previous
/// limit.
fn register(ring: RawFd, limit: u32) -> Option<u32> {
    let mut limits = [limit, 0];
    let (call, count) = (libc::SYS_io_uring_register, limits.len());
    // SAFETY: the kernel reads and writes two numbers of 32 bits. If the descriptor is not a ring,
    // or no longer one, the call fails without effect.
    let result =
        unsafe { libc::syscall(call, ring, REGISTER_MAX_WORKERS, limits.as_mut_ptr(), count) };
    (result == 0).then_some(limits[0])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ReactorOptions, start};

    #[test]
    fn a_shard_has_more_workers_than_its_first_ring_allows() {
        if !super::super::tests::has_io_uring() {
            return;
        }
        let options = ReactorOptions {
            shard_count: 2,
            ..ReactorOptions::default()
        };
        let limits = |_| async {
            let asked = rings().into_iter().map(|ring| register(ring, 0));
            asked.collect::<Vec<_>>()
        };
        for limits in start(options, limits).unwrap().join() {
            let limits = limits.unwrap();
            assert!(limits.len() > 1, "each shard has rings");
            // Before Linux 5.15 the limit cannot be queried.
            let is_raised = |limit: &Option<u32>| limit.is_none_or(|limit| limit == WORKERS_MAX);
            assert!(limits.iter().all(is_raised), "{limits:?}");
        }
    }
}
