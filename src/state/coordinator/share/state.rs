//! The stored state of a share partition, and how changes merge into it.

use ringlog_protocol::types::{LeaderEpoch, Offset};

/// Consecutive records with the same delivery state and delivery count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateBatch {
    pub first_offset: Offset,
    pub last_offset: Offset,
    pub delivery_state: i8,
    pub delivery_count: i16,
}

impl StateBatch {
    pub const AVAILABLE: i8 = 0;
    pub const ACKNOWLEDGED: i8 = 2;
    pub const ARCHIVING: i8 = 3;
    pub const ARCHIVED: i8 = 4;

    pub(super) fn is_valid(&self) -> bool {
        (0..=self.last_offset).contains(&self.first_offset) && self.last_offset < Offset::MAX
    }

    fn is_finished(&self) -> bool {
        matches!(self.delivery_state, Self::ACKNOWLEDGED | Self::ARCHIVED)
    }

    /// Orders the states of one record. The greater one is the later one.
    pub(super) fn progress(&self) -> (bool, bool, i16, i8) {
        let is_archiving = self.delivery_state == Self::ARCHIVING;
        (
            self.is_finished(),
            is_archiving,
            self.delivery_count,
            self.delivery_state,
        )
    }
}

/// The state of a share partition, or the changes that a write makes to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareState {
    pub state_epoch: i32,
    pub leader_epoch: LeaderEpoch,
    /// Every earlier record is finished. It is -1 until the partition's leader chooses it.
    pub start_offset: Offset,
    /// In a stored state they are sorted, disjoint and not below the start offset.
    pub batches: Vec<StateBatch>,
    /// In a summary, the finished offsets from the start offset on (KIP-1226). Otherwise -1.
    pub finished_count: i32,
}

impl ShareState {
    /// Replaces the batches with a count. Deriving it keeps writes commutative, and covers state
    /// that was stored without one.
    pub(super) fn summary(&self) -> ShareState {
        let finished = self.batches.iter().filter(|batch| batch.is_finished());
        let count: i64 = finished
            .map(|it| it.last_offset - it.first_offset + 1)
            .sum();
        let count = i32::try_from(count).ok().filter(|_| self.start_offset >= 0);
        ShareState {
            batches: Vec::new(),
            finished_count: count.unwrap_or(-1),
            ..*self
        }
    }

    /// Returns the unfinished offsets of a summary below `end_offset`, if they are known.
    pub fn lag(&self, end_offset: Offset) -> Option<i64> {
        let count = || (end_offset - self.start_offset).saturating_sub(self.finished_count.into());
        (self.finished_count >= 0).then(|| count().max(0))
    }
}

impl Default for ShareState {
    fn default() -> ShareState {
        ShareState {
            state_epoch: 0,
            leader_epoch: 0,
            start_offset: -1,
            finished_count: -1,
            batches: Vec::new(),
        }
    }
}

/// Merges valid batches, in any order, into sorted and disjoint ones. Each record from
/// `start_offset` on gets its latest state.
pub(super) fn merge(
    stored: &[StateBatch],
    changes: &[StateBatch],
    start_offset: Offset,
) -> Vec<StateBatch> {
    if changes.is_sorted_by(|one, next| one.last_offset < next.first_offset) {
        return merge_sorted([stored, changes], start_offset);
    }
    let (left, right) = changes.split_at(changes.len() / 2);
    let sorted = merge(&merge(&[], left, start_offset), right, start_offset);
    merge_sorted([stored, &sorted], start_offset)
}

fn merge_sorted(mut lists: [&[StateBatch]; 2], mut offset: Offset) -> Vec<StateBatch> {
    let mut merged: Vec<StateBatch> = Vec::new();
    loop {
        for list in &mut lists {
            while list.first().is_some_and(|batch| batch.last_offset < offset) {
                *list = &list[1..];
            }
        }
        let heads = lists.iter().filter_map(|list| list.first());
        let Some(lowest) = heads.clone().map(|batch| batch.first_offset).min() else {
            return merged;
        };
        let first_offset = lowest.max(offset);
        let (mut latest, mut last_offset) = (None::<StateBatch>, Offset::MAX);
        for batch in heads {
            if batch.first_offset > first_offset {
                last_offset = last_offset.min(batch.first_offset - 1);
                continue;
            }
            last_offset = last_offset.min(batch.last_offset);
            if latest.is_none_or(|other| other.progress() < batch.progress()) {
                latest = Some(*batch);
            }
        }
        let latest = latest.expect("the lowest batch covers the first offset");
        match merged.last_mut() {
            Some(last)
                if last.last_offset + 1 == first_offset && last.progress() == latest.progress() =>
            {
                last.last_offset = last_offset;
            }
            _ => merged.push(StateBatch {
                first_offset,
                last_offset,
                ..latest
            }),
        }
        offset = last_offset + 1;
    }
}
