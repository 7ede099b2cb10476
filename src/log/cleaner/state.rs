//! What an open log remembers about its cleaning. Progress is persisted in the segments' manifests.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;

use super::super::Log;
use super::super::log::LogInner;
use crate::io::{Permit, Semaphore};
use crate::types::{Offset, Timestamp};

/// Swaps whose offset ranges are remembered. A response older than these counts as changed.
const SWAP_COUNT_MAX: usize = 256;

pub(in crate::log) struct CleanerState {
    running: Semaphore,
    /// The offset that the last pass would have reached with a larger key map.
    pub(super) wanted_end: Cell<Offset>,
    /// A dirty offset and the timestamp of its batch, so that each round need not read it.
    pub(super) oldest_dirty: Cell<Option<(Offset, Timestamp)>>,
    /// The generation that each recent swap ended, and the offsets that it replaced.
    swaps: RefCell<VecDeque<(u64, Range<Offset>)>>,
}

impl Default for CleanerState {
    fn default() -> CleanerState {
        CleanerState {
            running: Semaphore::new(1),
            wanted_end: Cell::new(0),
            oldest_dirty: Cell::new(None),
            swaps: RefCell::default(),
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
}

/// Starts a new generation in which only the batches in `replaced` differ.
pub(super) fn next_generation(log: &LogInner, replaced: Range<Offset>) {
    let mut swaps = log.cleaner.swaps.borrow_mut();
    if swaps.len() == SWAP_COUNT_MAX {
        swaps.pop_front();
    }
    swaps.push_back((log.generation.get(), replaced));
    log.generation.update(|generation| generation + 1);
}

impl Log {
    /// Returns whether the batches in `offsets` are still those of `generation`, unless retention
    /// has deleted them.
    pub(crate) fn is_unchanged_since(&self, generation: u64, offsets: Range<Offset>) -> bool {
        let swaps = self.inner.cleaner.swaps.borrow();
        let later = swaps
            .iter()
            .rev()
            .take_while(|(ended, _)| *ended >= generation);
        let harmless =
            later.filter(|(_, range)| range.end <= offsets.start || offsets.end <= range.start);
        // Truncations also raise the generation, and are never harmless.
        self.generation().checked_sub(generation) == Some(harmless.count() as u64)
    }
}
