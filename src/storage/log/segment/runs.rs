//! The verified ranges of one segment, as runs of whole batches.

use std::collections::BTreeMap;
use std::ops::Range;

use ringlog_protocol::types::Offset;

use crate::log::ReadRequest;

/// A run ends with the batch that crosses a multiple of this size. Readers that start at different
/// offsets therefore reach the same boundaries and share one verification.
const RUN_SIZE: u64 = 128 << 10;

/// A larger batch is read directly, which checks its length against the index first.
pub(in crate::log) const BATCH_SIZE_MAX: usize = 16 << 20;

/// Consecutive whole batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct Run {
    /// A read from this offset starts with the run's first batch.
    pub(in crate::log) offset: Offset,
    /// The offset after the last batch.
    pub(in crate::log) next_offset: Offset,
    pub(in crate::log) position: u64,
    pub(in crate::log) size: u64,
    pub(in crate::log) is_one_batch: bool,
    pub(in crate::log) has_records: bool,
}

impl Run {
    pub(in crate::log) fn end_position(&self) -> u64 {
        self.position + self.size
    }

    /// Returns whether it has only batches that compaction has emptied, although others follow. A
    /// direct read must then add those, which may be in the next segment.
    pub(in crate::log) fn is_only_empty(&self, request: &ReadRequest) -> bool {
        !self.has_records && self.next_offset < request.end_bound
    }

    pub(in crate::log) fn followed_by(self, next: &Run) -> Run {
        Run {
            next_offset: next.next_offset,
            size: self.size + next.size,
            is_one_batch: false,
            has_records: self.has_records || next.has_records,
            ..self
        }
    }
}

/// Joins the leading `runs` that end within the request's bound and size. The first one may exceed
/// the size.
pub(in crate::log) fn select(
    runs: impl IntoIterator<Item = Run>,
    request: &ReadRequest,
) -> Option<Run> {
    let runs = runs.into_iter();
    let mut runs = runs.take_while(|run| run.next_offset <= request.end_bound);
    let mut selected = runs.next()?;
    for run in runs {
        if selected.size + run.size > request.size_max as u64 {
            break;
        }
        selected = selected.followed_by(&run);
    }
    Some(selected)
}

/// Verified runs by their first offset. Runs of different readers may overlap.
#[derive(Default)]
pub(in crate::log) struct VerifiedRuns {
    runs: BTreeMap<Offset, Run>,
}

impl VerifiedRuns {
    /// Records consecutive verified batches. The last one ends a run.
    pub(in crate::log) fn insert(&mut self, batches: &[Run]) {
        let same_run =
            |batch: &Run, next: &Run| batch.position / RUN_SIZE == next.position / RUN_SIZE;
        for batches in batches.chunk_by(same_run) {
            let run = batches[1..].iter().fold(batches[0], Run::followed_by);
            self.runs.insert(run.offset, run);
        }
    }

    /// Returns verified batches for a request that starts at the boundary of a run. Returns `None`
    /// if the first run has several batches and exceeds the request's size.
    pub(in crate::log) fn find(&self, request: &ReadRequest) -> Option<Run> {
        let first = self.runs.get(&request.offset);
        let chain = std::iter::successors(first, |run| self.runs.get(&run.next_offset));
        select(chain.copied(), request)
            .filter(|run| run.is_one_batch || run.size <= request.size_max as u64)
    }

    pub(in crate::log) fn starts_at(&self, offset: Offset) -> bool {
        self.runs.contains_key(&offset)
    }

    /// Returns the position of the batch after a run that ends at `offset`.
    pub(in crate::log) fn position_after(&self, offset: Offset) -> Option<u64> {
        let (_, run) = self.runs.range(..offset).next_back()?;
        (run.next_offset == offset).then(|| run.end_position())
    }

    /// Returns the runs that have bytes in `range`. The batch at `offset` starts in that range or
    /// shortly after it.
    pub(in crate::log) fn overlapping(&self, offset: Offset, range: &Range<u64>) -> Vec<Run> {
        let position_min = range.start.saturating_sub(RUN_SIZE + BATCH_SIZE_MAX as u64);
        let before = self.runs.range(..offset).rev().map(|(_, run)| *run);
        let after = self.runs.range(offset..).map(|(_, run)| *run);
        before
            .take_while(|run| run.position >= position_min)
            .chain(after.take_while(|run| run.position < range.end))
            .filter(|run| run.position < range.end && run.end_position() > range.start)
            .collect()
    }

    /// Forgets the runs that start inside `run`, whose pages have left the cache.
    pub(in crate::log) fn forget(&mut self, run: &Run) {
        let inside = self
            .runs
            .extract_if(run.offset..run.next_offset, |_, _| true);
        inside.for_each(drop);
    }

    pub(in crate::log) fn count(&self) -> usize {
        self.runs.len()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    /// Batches of three records each, with these sizes.
    fn batches(sizes: &[u64]) -> Vec<Run> {
        let mut position = 0;
        let batch = |(index, &size): (Offset, &u64)| {
            position += size;
            Run {
                offset: 3 * index,
                next_offset: 3 * index + 3,
                position: position - size,
                size,
                is_one_batch: true,
                has_records: true,
            }
        };
        (0..).zip(sizes).map(batch).collect()
    }

    fn request(offset: Offset, size_max: usize, end_bound: Offset) -> ReadRequest {
        ReadRequest {
            offset,
            size_max,
            end_bound,
        }
    }

    #[test]
    fn readers_from_different_offsets_share_boundaries() {
        let batches = batches(&[50_000; 12]);
        let mut runs = VerifiedRuns::default();
        runs.insert(&batches);
        assert_eq!(runs.count(), 5);
        assert_eq!(runs.find(&request(3, 1 << 20, 36)), None);
        runs.insert(&batches[1..3]);
        let found = runs.find(&request(3, 1 << 20, 36)).unwrap();
        assert_eq!((found.position, found.size), (50_000, 550_000));
        runs.forget(&found);
        assert_eq!(runs.count(), 1);
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(31), ..Config::default() })]

        #[test]
        fn only_verified_whole_batches_within_the_limits_are_found(
            sizes in prop::collection::vec(61..200_000u64, 40),
            inserted in prop::collection::vec((0..40usize, 1..20usize), 1..8),
            size_max in 0..2_000_000usize,
            end_bound in 0..130i64,
        ) {
            let batches = batches(&sizes);
            let mut runs = VerifiedRuns::default();
            let mut is_verified = [false; 40];
            for (first, count) in inserted {
                let range = first..(first + count).min(40);
                runs.insert(&batches[range.clone()]);
                is_verified[range].fill(true);
            }
            for offset in 0..120 {
                let Some(found) = runs.find(&request(offset, size_max, end_bound)) else {
                    continue;
                };
                let range = offset as usize / 3..found.next_offset as usize / 3;
                prop_assert!(is_verified[range.clone()].iter().all(|&is| is));
                prop_assert_eq!(found.position, batches[range.start].position);
                prop_assert_eq!(found.size, sizes[range.clone()].iter().sum::<u64>());
                prop_assert!(found.size <= size_max as u64 || range.len() == 1);
                prop_assert!(found.next_offset <= end_bound);
            }
        }
    }
}
