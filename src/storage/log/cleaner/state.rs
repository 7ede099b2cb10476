//! What an open log remembers about its cleaning. Progress is persisted in the segments' manifests.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use ringlog_base::types::{Offset, Timestamp};
use ringlog_runtime::io::{Permit, Semaphore};

use crate::log::Log;
use crate::log::log::LogInner;

/// Swaps whose offset ranges are remembered. A response older than these counts as changed.
const SWAP_COUNT_MAX: usize = 256;

pub(in crate::log) struct CleanerState {
    running: Semaphore,
    /// The offset that the last pass would have reached with a larger key map.
    pub(super) wanted_end: Cell<Offset>,
    /// A dirty offset and the timestamp of its batch, so that each round need not read it.
    pub(super) oldest_dirty: Cell<Option<(Offset, Timestamp)>>,
    swaps: RefCell<VecDeque<Swap>>,
}

/// A recent swap.
struct Swap {
    /// The generation that it ended.
    generation: u64,
    offsets: Range<Offset>,
}

/// A [`CleanerState`] between two shards.
pub(in crate::log) struct DetachedCleaner {
    wanted_end: Offset,
    swaps: VecDeque<Swap>,
}

impl DetachedCleaner {
    pub(in crate::log) fn take(state: &CleanerState) -> Self {
        DetachedCleaner {
            wanted_end: state.wanted_end.get(),
            swaps: state.swaps.take(),
        }
    }

    pub(in crate::log) fn attach(self, state: &CleanerState) {
        state.wanted_end.set(self.wanted_end);
        state.swaps.replace(self.swaps);
    }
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

/// Starts a new generation in which only the batches in `offsets` differ.
pub(super) fn next_generation(log: &LogInner, offsets: Range<Offset>) {
    let mut swaps = log.cleaner.swaps.borrow_mut();
    if swaps.len() == SWAP_COUNT_MAX {
        swaps.pop_front();
    }
    swaps.push_back(Swap {
        generation: log.generation.get(),
        offsets,
    });
    log.generation.update(|generation| generation + 1);
}

impl LogInner {
    /// Returns the generations from `generation` on that have its batches in `offsets`, or `None` if
    /// the log was truncated since.
    pub(in crate::log) fn generations_with(
        &self,
        generation: u64,
        offsets: Range<Offset>,
    ) -> Option<RangeInclusive<u64>> {
        let (first, current) = (
            self.retired.own_generation(generation),
            self.generation.get(),
        );
        let swaps = self.cleaner.swaps.borrow();
        let later = swaps.range(swaps.partition_point(|it| it.generation < first)..);
        // Truncations also raise the generation.
        if current.checked_sub(first)? != later.len() as u64 {
            return None;
        }
        let mut changes =
            later.filter(|it| it.offsets.start < offsets.end && offsets.start < it.offsets.end);
        Some(first..=changes.next().map_or(current, |it| it.generation))
    }

    /// See [`Log::is_unchanged_since`].
    pub(in crate::log) fn is_unchanged_since(
        &self,
        generation: u64,
        offsets: Range<Offset>,
    ) -> bool {
        let generations = self.generations_with(generation, offsets);
        generations.is_some_and(|it| it.contains(&self.generation.get()))
    }
}

impl Log {
    pub(crate) fn is_being_cleaned(&self) -> bool {
        self.inner.cleaner.running.available() == 0
    }

    /// Returns whether the batches in `offsets` are still those of `generation`, unless retention
    /// has deleted them.
    #[doc(hidden)]
    pub fn is_unchanged_since(&self, generation: u64, offsets: Range<Offset>) -> bool {
        self.inner.is_unchanged_since(generation, offsets)
    }
}
