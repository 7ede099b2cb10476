//! One log directory's part of a shard's io_uring workers, on a node with several directories.
//!
//! The kernel has one pool of workers for each thread, and gives it every operation that would
//! block. So an operation either holds a permit of its directory, or may not use a worker.
//!
//! **Invariant:** the holder of a permit waits only for the kernel. A sync releases its permit
//! before it waits for overlapping syncs (rule 10), which may still need one.
//!
//! # Non-obvious
//! - ext4 and XFS wait for a slot in the device's request queue even under `RWF_NOWAIT`, and the
//!   queue of a hung disk fills up. A shard therefore submits transfers from its own thread only
//!   while the disk keeps completing them.
//! - Before Linux 6.4, and on other file systems, workers run one write at a time for each of 64
//!   hash values of the inode. A stuck write then blocks some files of other directories too.

use std::cell::Cell;
use std::time::Duration;

use ringlog_protocol::types::Monotonic;

use crate::{Permit, Semaphore};

/// A disk counts as responsive for this long after it has completed a transfer.
const RESPONSIVE_TIME: Duration = Duration::from_millis(10);

pub(super) struct WorkerShare {
    permits: Semaphore,
    responsive_until: Cell<Monotonic>,
}

/// Where a read or write may run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Route {
    /// On the shard, or on a worker if it would block.
    Any,
    /// It fails with `EAGAIN` if it would block.
    Shard,
    Worker,
}

impl WorkerShare {
    /// Returns `None` for a sole directory, which may use all workers.
    pub(super) fn new(worker_count: u32, directory_count: usize) -> Option<WorkerShare> {
        (directory_count > 1).then(|| WorkerShare {
            permits: Semaphore::new((worker_count as usize / directory_count).max(1)),
            responsive_until: Cell::default(),
        })
    }

    pub(super) async fn permit(&self) -> Permit {
        self.permits.acquire(1).await
    }

    /// Admits a transfer. Those that need no worker are not limited by the permits.
    pub(super) async fn admit(&self, now: Monotonic, would_block: bool) -> (Route, Option<Permit>) {
        if would_block || now >= self.responsive_until.get() {
            return (Route::Worker, Some(self.permit().await));
        }
        match self.permits.try_acquire(1) {
            None => (Route::Shard, None),
            permit => (Route::Any, permit),
        }
    }

    pub(super) fn transfer_completed(&self, now: Monotonic) {
        self.responsive_until.set(now + RESPONSIVE_TIME);
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn several_directories_divide_the_workers_and_each_gets_one() {
        let share = |(workers, count)| Some(WorkerShare::new(workers, count)?.permits.capacity());
        let shares = [(32, 1), (64, 2), (32, 3), (2, 12)].map(share);
        assert_eq!(shares, [None, Some(32), Some(10), Some(1)]);
    }

    #[test]
    fn only_a_responsive_disk_gets_transfers_from_the_shard_and_beyond_its_share() {
        let (share, now) = (WorkerShare::new(4, 2).unwrap(), Monotonic(1));
        let mut held = Vec::new();
        let mut route = |now, would_block| {
            let (route, permit) = block_on(poll_once(share.admit(now, would_block)))?;
            held.push(permit);
            Some(route)
        };
        assert_eq!(route(now, false), Some(Route::Worker));
        share.transfer_completed(now);
        assert_eq!(route(now, false), Some(Route::Any));
        assert_eq!(route(now, false), Some(Route::Shard));
        assert_eq!(route(now, true), None);
        assert_eq!(route(now + RESPONSIVE_TIME, false), None);
    }
}
