//! The generations of an open log, and the segments that it no longer has.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use ringlog_log_state::SegmentManifest;
use ringlog_protocol::types::{Monotonic, Offset};

/// Swaps whose offset ranges are remembered. A response older than these counts as changed.
const SWAP_COUNT_MAX: usize = 256;

/// Belongs to an open log, and follows it to another shard.
#[derive(Default)]
pub(in crate::log) struct History {
    /// The generation that each recent swap ended, and the offsets that it changed.
    swaps: VecDeque<(u64, Range<Offset>)>,
    /// Oldest first.
    retired: Vec<Retired>,
    /// After a move between log directories: the source's last generation, and this log's first.
    moved: Option<(u64, u64)>,
}

/// A segment that the log no longer has.
#[derive(Clone)]
pub(in crate::log) struct Retired {
    /// The last generation in which the log had it.
    pub(in crate::log) generation: u64,
    pub(in crate::log) offsets: Range<Offset>,
    pub(in crate::log) size: u64,
    pub(in crate::log) manifest: Option<SegmentManifest>,
    /// The suffix that was added to the names of its files.
    pub(in crate::log) suffix: String,
    /// When their removal is due.
    pub(in crate::log) removed_at: Monotonic,
}

impl History {
    /// Adds segments, and forgets those whose removal is due.
    pub(in crate::log) fn retire(
        &mut self,
        segments: impl Iterator<Item = Retired>,
        now: Monotonic,
    ) {
        self.retired.retain(|it| now < it.removed_at);
        self.retired.extend(segments);
    }

    /// Returns the retired segment that held `offset` in one of `generations`.
    pub(in crate::log) fn find(
        &self,
        offset: Offset,
        generations: RangeInclusive<u64>,
    ) -> Option<Retired> {
        let is_it =
            |it: &&Retired| it.offsets.contains(&offset) && generations.contains(&it.generation);
        self.retired.iter().find(is_it).cloned()
    }

    /// Records that a swap of the batches in `offsets` ends `generation`.
    pub(in crate::log) fn swapped(&mut self, generation: u64, offsets: Range<Offset>) {
        if self.swaps.len() == SWAP_COUNT_MAX {
            self.swaps.pop_front();
        }
        self.swaps.push_back((generation, offsets));
    }

    /// Records that `generation` has the batches of `source_generation` in another log directory.
    pub(in crate::log) fn moved(&mut self, source_generation: u64, generation: u64) {
        self.moved = Some((source_generation, generation));
    }

    /// Returns the generations from `first` to `current` that have the former's batches in
    /// `offsets`, or `None` if the log was truncated since.
    pub(in crate::log) fn same_since(
        &self,
        first: u64,
        current: u64,
        offsets: Range<Offset>,
    ) -> Option<RangeInclusive<u64>> {
        let moved = self.moved.filter(|it| it.0 == first);
        let first = moved.map_or(first, |it| it.1);
        let later = self
            .swaps
            .range(self.swaps.partition_point(|it| it.0 < first)..);
        // Truncations also raise the generation.
        if current.checked_sub(first)? != later.len() as u64 {
            return None;
        }
        let mut changes = later.filter(|(_, it)| it.start < offsets.end && offsets.start < it.end);
        Some(first..=changes.next().map_or(current, |it| it.0))
    }
}
