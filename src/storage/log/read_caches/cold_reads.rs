//! Tracks one shard's disk reads in one log directory, and detects when they stall.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use ringlog_io::{Disk, Reactor, Semaphore, Task};
use ringlog_protocol::types::Monotonic;

use super::open_files::DirectFiles;
use crate::log::COLD_READ_SIZE;

/// Bytes being read from disk for clients at a time, per directory and shard. The device is given
/// less at a time (`ReactorOptions`).
const COLD_READS_SIZE_MAX: usize = 8 << 20;

/// Reads ahead of sequential readers that are kept, of at most 1 MiB each, per directory and shard.
const READS_AHEAD_MAX: usize = 32;

/// A reader gets more than one of them only while less than this is read ahead for all readers.
pub(in crate::log) const AHEAD_SIZE_MAX: usize = 24 << 20;

/// After this time, a read-ahead that its reader has not taken may be dropped for another one.
const READ_AHEAD_KEPT_TIME: Duration = Duration::from_secs(30);

pub(in crate::log) struct ColdReads {
    reactor: Reactor,
    /// Reports when the last disk read completed, which may be one part of a larger read.
    disk: Disk,
    permits: Semaphore,
    large_searches: Semaphore,
    direct_files: DirectFiles,
    /// Each read-ahead and its start, oldest first.
    ahead: RefCell<VecDeque<(Weak<AheadData>, Monotonic)>>,
    /// Reads that have begun and not ended.
    under_way: Cell<usize>,
    /// When the first of them began.
    began_at: Cell<Monotonic>,
    /// When a read was last admitted during a stall.
    tried_at: Cell<Monotonic>,
}

impl ColdReads {
    /// At most `files_max` files stay open for direct reads.
    pub(in crate::log) fn new(reactor: Reactor, disk: Disk, files_max: usize) -> ColdReads {
        ColdReads {
            reactor,
            disk,
            permits: Semaphore::new(COLD_READS_SIZE_MAX),
            large_searches: Semaphore::new(1),
            direct_files: DirectFiles::new(files_max),
            ahead: RefCell::default(),
            under_way: Cell::new(0),
            began_at: Cell::new(Monotonic(0)),
            tried_at: Cell::new(Monotonic(0)),
        }
    }

    /// Returns the budget of bytes in flight for clients' reads.
    pub(in crate::log) fn permits(&self) -> &Semaphore {
        &self.permits
    }

    /// Admits one search of a large batch at a time, which bounds their threads and memory.
    pub(in crate::log) fn large_searches(&self) -> &Semaphore {
        &self.large_searches
    }

    pub(in crate::log) fn direct_files(&self) -> &DirectFiles {
        &self.direct_files
    }

    /// Reserves an empty slot for a read-ahead, unless other readers still need all of them.
    pub(in crate::log) fn reserve_ahead(&self, is_first: bool) -> Option<Rc<AheadData>> {
        let (mut ahead, now) = (self.ahead.borrow_mut(), self.reactor.now());
        ahead.retain(|(data, _)| data.strong_count() > 0);
        if ahead.len() == READS_AHEAD_MAX
            || (!is_first && ahead.len() * COLD_READ_SIZE >= AHEAD_SIZE_MAX)
        {
            let (oldest, _) =
                ahead.pop_front_if(|(_, at)| now.since(*at) > READ_AHEAD_KEPT_TIME)?;
            oldest.upgrade().expect("it was retained").take();
        }
        let data = Rc::new(AheadData::default());
        ahead.push_back((Rc::downgrade(&data), now));
        Some(data)
    }

    /// Registers a read until the result is dropped. Reads may nest.
    pub(in crate::log) fn begin(&self) -> ColdRead<'_> {
        if self.under_way.get() == 0 {
            self.began_at.set(self.reactor.now());
        }
        self.under_way.set(self.under_way.get() + 1);
        ColdRead(self)
    }

    /// Returns whether reads are in flight and none has made progress for `time`.
    pub(in crate::log) fn are_stuck(&self, time: Duration) -> bool {
        let moved_at = self.began_at.get().max(self.disk.last_read_at());
        self.under_way.get() > 0 && self.reactor.now().since(moved_at) > time
    }

    /// Returns whether another read may begin. During a lasting stall, one is admitted per `time`,
    /// because the disk may hang only on the data that was requested earlier.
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

/// A read in flight.
pub(in crate::log) struct ColdRead<'a>(&'a ColdReads);

impl Drop for ColdRead<'_> {
    fn drop(&mut self) {
        self.0.under_way.set(self.0.under_way.get() - 1);
    }
}

/// A read that runs or has ended. It is empty once the memory has gone to another reader.
pub(in crate::log) type AheadData = RefCell<Option<Task<std::io::Result<Bytes>>>>;
