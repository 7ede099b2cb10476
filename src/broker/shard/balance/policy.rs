//! Decides which partition moves to which shard. It has no clock, I/O or randomness.
//!
//! A move must have been worthwhile in nearly every sample of a window, so bursts and short periods
//! cause none. Estimates can be wrong and periods long, so each cause also counts only once.
//!
//! **Invariant:** two partitions are separated at most once, and a partition leaves a shard without
//! another busy partition at most once. Any repeating load therefore ends in no further moves.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use crate::types::{ShardId, TopicIdPartition};

/// Thousandths of a core.
pub(super) type Load = i32;
pub(super) const CORE: Load = 1000;

const WINDOW_SIZE: usize = 10;
/// The samples of a window in which a move must have been worthwhile.
const AGREEING_COUNT_MIN: usize = 8;

/// The load of a shard that gives up one of several busy partitions, and its only one.
const BUSY_MIN: Load = 250;
const SATURATED_MIN: Load = 800;
/// How much busier than the target it must be.
const GAP_MIN: Load = 150;
/// How much a move must relieve the busier of its two shards.
const GAIN_MIN: Load = 40;

/// The oldest cause is forgotten beyond this many.
const CAUSE_COUNT_MAX: usize = 4096;
/// The samples for which a partition is passed over after it has failed to move.
const DEFERRED_SAMPLE_COUNT: u32 = 150;

/// One shard during one interval.
#[derive(Clone, Default, Debug)]
pub(in crate::shard) struct ShardLoad {
    pub(super) total: Load,
    /// The parts of `total` that the busiest movable partitions cause.
    pub(super) partitions: BTreeMap<TopicIdPartition, Load>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Move {
    pub(super) partition: TopicIdPartition,
    pub(super) from: ShardId,
    pub(super) to: ShardId,
}

/// A partition and the busiest other one on its shard, in order; or the partition twice.
type Cause = [TopicIdPartition; 2];

#[derive(Clone, Copy, Debug)]
pub(super) struct Proposal {
    pub(super) chosen: Move,
    cause: Cause,
}

/// Lives on shard 0.
pub(super) struct Policy {
    /// For each shard, the latest samples since a partition came or left.
    windows: Vec<VecDeque<ShardLoad>>,
    causes: VecDeque<Cause>,
    /// The samples that each partition still waits for.
    deferred: BTreeMap<TopicIdPartition, u32>,
}

impl Policy {
    pub(super) fn new(shard_count: usize) -> Policy {
        Policy {
            windows: vec![VecDeque::new(); shard_count],
            causes: VecDeque::new(),
            deferred: BTreeMap::new(),
        }
    }

    /// Returns whether the next sample needs a shard's partitions. An even load costs no visit to
    /// each of them.
    pub(super) fn wants_partitions(&self, shard: ShardId) -> bool {
        self.windows.iter().any(|other| {
            let mut both = self.windows[shard.index()]
                .iter()
                .rev()
                .zip(other.iter().rev());
            both.any(|(own, other)| own.total >= BUSY_MIN.max(other.total + GAP_MIN))
        })
    }

    /// Takes a sample of every shard. The caller reports the result of a proposal to
    /// [`Policy::finish`] before the next one.
    pub(super) fn observe(&mut self, loads: Vec<ShardLoad>) -> Option<Proposal> {
        assert_eq!(loads.len(), self.windows.len());
        for (window, load) in self.windows.iter_mut().zip(loads) {
            if window.len() == WINDOW_SIZE {
                window.pop_front();
            }
            window.push_back(load);
        }
        self.deferred.values_mut().for_each(|left| *left -= 1);
        self.deferred.retain(|_, left| *left > 0);

        let window = |shard: &ShardId| &self.windows[shard.index()];
        let all = (0..self.windows.len() as u16).map(ShardId);
        let mut shards = Vec::from_iter(all.filter(|it| window(it).len() == WINDOW_SIZE));
        // Among equals, shard 0 is the last to get a partition.
        shards.sort_by_key(|shard| Reverse(window(shard).iter().map(|it| it.total).sum::<Load>()));
        let to = shards.pop()?;
        shards.into_iter().find_map(|from| self.best_move(from, to))
    }

    fn best_move(&self, from: ShardId, to: ShardId) -> Option<Proposal> {
        let mut sums = BTreeMap::<_, Load>::new();
        for (&of, load) in self.windows[from.index()]
            .iter()
            .flat_map(|it| &it.partitions)
        {
            *sums.entry(of).or_default() += load;
        }
        sums.retain(|_, sum| *sum >= GAIN_MIN * AGREEING_COUNT_MIN as Load);
        let proposals = sums.keys().filter_map(|&partition| {
            let others = sums.iter().filter(|it| *it.0 != partition);
            let (rival, load_min) = match others.max_by_key(|it| it.1) {
                Some((&rival, _)) => (rival, BUSY_MIN),
                None => (partition, SATURATED_MIN),
            };
            let chosen = Move {
                partition,
                from,
                to,
            };
            let gain = self.gain(chosen, load_min)?;
            let cause = [partition.min(rival), partition.max(rival)];
            let is_new = !self.deferred.contains_key(&partition) && !self.causes.contains(&cause);
            is_new.then_some((gain, Proposal { chosen, cause }))
        });
        proposals.max_by_key(|it| it.0).map(|it| it.1)
    }

    /// Returns how much a move would have relieved the busier shard, if enough samples agree.
    fn gain(&self, of: Move, load_min: Load) -> Option<Load> {
        let (mut sum, mut agreeing_count) = (0, 0);
        for (from, to) in self.windows[of.from.index()]
            .iter()
            .zip(&self.windows[of.to.index()])
        {
            let load = from.partitions.get(&of.partition).copied().unwrap_or(0);
            let gain = from.total.max(to.total) - (from.total - load).max(to.total + load);
            let is_uneven = from.total >= load_min.max(to.total + GAP_MIN);
            agreeing_count += usize::from(is_uneven && gain >= GAIN_MIN);
            sum += gain;
        }
        (agreeing_count >= AGREEING_COUNT_MIN && sum > 0).then_some(sum)
    }

    pub(super) fn finish(&mut self, Proposal { chosen, cause }: Proposal, has_moved: bool) {
        self.windows[chosen.from.index()].clear();
        if !has_moved {
            self.deferred
                .insert(chosen.partition, DEFERRED_SAMPLE_COUNT);
            return;
        }
        self.windows[chosen.to.index()].clear();
        if self.causes.len() == CAUSE_COUNT_MAX {
            self.causes.pop_front();
        }
        self.causes.push_back(cause);
    }
}

#[cfg(test)]
mod tests;
