//! What a shard reads from the disk of one log directory, and whether anything comes.

use std::cell::Cell;
use std::time::Duration;

use crate::io::{Disk, Reactor, Semaphore};
use crate::log::zero_copy::CachedFiles;
use crate::types::Monotonic;

/// Bytes being read from disk for clients at a time, per directory and shard. The device is given
/// less at a time (`ReactorOptions`).
const COLD_READS_SIZE_MAX: usize = 8 << 20;

pub(in crate::log) struct ColdReads {
    reactor: Reactor,
    /// Says when it last gave something, which may be a part of a read.
    disk: Disk,
    turns: Semaphore,
    large_searches: Semaphore,
    cached_files: CachedFiles,
    /// Reads that have begun and not ended.
    under_way: Cell<usize>,
    /// When the first of them began.
    began_at: Cell<Monotonic>,
    /// When one last began though they were stuck.
    tried_at: Cell<Monotonic>,
}

impl ColdReads {
    /// At most `files_max` files stay open for zero-copy reads.
    pub(in crate::log) fn new(reactor: Reactor, disk: Disk, files_max: usize) -> ColdReads {
        ColdReads {
            reactor,
            disk,
            turns: Semaphore::new(COLD_READS_SIZE_MAX),
            large_searches: Semaphore::new(1),
            cached_files: CachedFiles::new(files_max),
            under_way: Cell::new(0),
            began_at: Cell::new(Monotonic(0)),
            tried_at: Cell::new(Monotonic(0)),
        }
    }

    /// The bytes that may still be read for clients.
    pub(in crate::log) fn turns(&self) -> &Semaphore {
        &self.turns
    }

    /// Admits one search of a large batch at a time, which bounds their threads and memory.
    pub(in crate::log) fn large_searches(&self) -> &Semaphore {
        &self.large_searches
    }

    pub(in crate::log) fn cached_files(&self) -> &CachedFiles {
        &self.cached_files
    }

    /// A read begins. It ends when this is dropped; one may be part of another.
    pub(in crate::log) fn begin(&self) -> ColdRead<'_> {
        if self.under_way.get() == 0 {
            self.began_at.set(self.reactor.now());
        }
        self.under_way.set(self.under_way.get() + 1);
        ColdRead(self)
    }

    /// Whether reads are under way, and nothing has come for so long.
    pub(in crate::log) fn are_stuck(&self, time: Duration) -> bool {
        let moved_at = self.began_at.get().max(self.disk.last_read_at());
        self.under_way.get() > 0 && self.reactor.now().since(moved_at) > time
    }

    /// Whether one more read may begin. Where they stay stuck one may in each such time: the disk
    /// may give all but what somebody has asked for.
    pub(in crate::log) fn may_begin(&self, time: Duration) -> bool {
        if !self.are_stuck(time) {
            return true;
        }
        let now = self.reactor.now();
        let is_time = self.are_stuck(2 * time) && now.since(self.tried_at.get()) > time;
        if is_time {
            self.tried_at.set(now);
        }
        is_time
    }
}

/// A read that is under way.
pub(in crate::log) struct ColdRead<'a>(&'a ColdReads);

impl Drop for ColdRead<'_> {
    fn drop(&mut self) {
        self.0.under_way.set(self.0.under_way.get() - 1);
    }
}
