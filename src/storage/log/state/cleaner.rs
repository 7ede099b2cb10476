//! The cleaning state of an open log. Progress is persisted in the segments' manifests.

use std::cell::Cell;

use ringlog_io::{Permit, Semaphore};
use ringlog_protocol::types::{Offset, Timestamp};

pub(in crate::log) struct CleanerState {
    running: Semaphore,
    /// The offset that the last pass would have reached with a larger key map.
    pub(in crate::log) wanted_end: Cell<Offset>,
    /// A dirty offset and the timestamp of its batch, so that each round need not read it.
    pub(in crate::log) oldest_dirty: Cell<Option<(Offset, Timestamp)>>,
}

impl Default for CleanerState {
    fn default() -> CleanerState {
        CleanerState {
            running: Semaphore::new(1),
            wanted_end: Cell::new(0),
            oldest_dirty: Cell::new(None),
        }
    }
}

impl CleanerState {
    /// Forgets offsets whose batches a truncation or a restart may replace.
    pub(in crate::log) fn truncated(&self) {
        self.wanted_end.set(0);
        self.oldest_dirty.set(None);
    }

    /// Waits for a running pass and keeps others from starting. A pass ends early once the log is
    /// closed or being truncated.
    pub(in crate::log) async fn pause(&self) -> Permit {
        self.running.acquire(1).await
    }

    pub(in crate::log) fn is_running(&self) -> bool {
        self.running.available() == 0
    }
}
