//! What an open log remembers about its cleaning. Progress is persisted in the segments' manifests.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::{Rc, Weak};

use ringlog_base::types::{Offset, Timestamp};
use ringlog_runtime::io::{Permit, Semaphore};

use super::replaced::Replaced;
use crate::log::Log;
use crate::log::detach::SegmentTable;
use crate::log::log::LogInner;
use crate::log::segment::Segment;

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
struct Swap<S = Weak<Segment>> {
    /// The generation that it ended.
    generation: u64,
    offsets: Range<Offset>,
    inputs: Vec<Replaced<S>>,
}

impl<S> Swap<S> {
    fn map<T>(self, mut convert: impl FnMut(S) -> Option<T>) -> Swap<T> {
        let inputs = self.inputs.into_iter();
        Swap {
            generation: self.generation,
            offsets: self.offsets,
            inputs: inputs.filter_map(|it| it.map(&mut convert)).collect(),
        }
    }
}

/// A [`CleanerState`] between two shards.
pub(in crate::log) struct DetachedCleaner {
    wanted_end: Offset,
    swaps: Vec<Swap<usize>>,
}

impl DetachedCleaner {
    pub(in crate::log) fn take(state: &CleanerState, segments: &mut SegmentTable) -> Self {
        let detach = |swap: Swap| swap.map(|it| Some(segments.add(&it.upgrade()?)));
        DetachedCleaner {
            wanted_end: state.wanted_end.get(),
            swaps: state.swaps.take().into_iter().map(detach).collect(),
        }
    }

    pub(in crate::log) fn attach(self, state: &CleanerState, segments: &[Rc<Segment>]) {
        let attach = |swap: Swap<usize>| swap.map(|it| Some(Rc::downgrade(&segments[it])));
        state.wanted_end.set(self.wanted_end);
        state
            .swaps
            .replace(self.swaps.into_iter().map(attach).collect());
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
pub(super) fn next_generation(log: &LogInner, offsets: Range<Offset>, inputs: Vec<Replaced>) {
    let mut swaps = log.cleaner.swaps.borrow_mut();
    if swaps.len() == SWAP_COUNT_MAX {
        swaps.pop_front();
    }
    for swap in swaps.iter_mut() {
        swap.inputs.retain(|input| !input.is_removed());
    }
    swaps.push_back(Swap {
        generation: log.generation.get(),
        offsets,
        inputs,
    });
    log.generation.update(|generation| generation + 1);
}

/// Returns the replaced segment that held `offset` in `generation`, unless the log was truncated.
pub(super) fn replaced_since(log: &LogInner, generation: u64, offset: Offset) -> Option<Replaced> {
    let swaps = log.cleaner.swaps.borrow();
    let mut later = swaps.iter().filter(|swap| swap.generation >= generation);
    if log.generation.get().checked_sub(generation)? != later.clone().count() as u64 {
        return None;
    }
    let first = later.find(|swap| swap.offsets.contains(&offset))?;
    first.inputs.iter().find(|it| it.contains(offset)).cloned()
}

impl Log {
    pub(crate) fn is_being_cleaned(&self) -> bool {
        self.inner.cleaner.running.available() == 0
    }

    /// Returns whether the batches in `offsets` are still those of `generation`, unless retention
    /// has deleted them.
    #[doc(hidden)]
    pub fn is_unchanged_since(&self, generation: u64, offsets: Range<Offset>) -> bool {
        let swaps = self.inner.cleaner.swaps.borrow();
        let later = swaps
            .iter()
            .rev()
            .take_while(|swap| swap.generation >= generation)
            .map(|swap| &swap.offsets);
        let harmless =
            later.filter(|range| range.end <= offsets.start || offsets.end <= range.start);
        // Truncations also raise the generation, and are never harmless.
        self.generation().checked_sub(generation) == Some(harmless.count() as u64)
    }
}
