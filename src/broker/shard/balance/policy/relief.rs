//! Gives partitions of a busy shard a new home: one busy partition, or many small ones.
//!
//! A move must have been worthwhile in nearly every sample of a window, so bursts and short periods
//! cause none. Shards with folded partitions take no part, because spreading relieves them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use ringlog_protocol::types::{ShardId, TopicIdPartition};

use super::backoff::{Backoffs, Decision};
use super::{Load, Mode, Move, PERCENT, PartitionLoad, Plan, Reason, Sample};

pub(super) const WINDOW_SIZE: usize = 10;
/// The samples of a window in which a move must have been worthwhile.
const AGREEING_COUNT_MIN: usize = 8;

/// The load of a shard that gives up one of several busy partitions, small ones, and its only one.
const BUSY_MIN: Load = 25 * PERCENT;
const SHEDDING_MIN: Load = 50 * PERCENT;
const SATURATED_MIN: Load = 80 * PERCENT;
/// How much busier than the target it must be.
const GAP_MIN: Load = 15 * PERCENT;
/// How much a move must relieve the busier of its two shards. A partition with less load is small.
const GAIN_MIN: Load = 4 * PERCENT;
/// Fewer small partitions are not the cause of a shard's load.
const SMALL_COUNT_MIN: usize = 16;

/// The load of each partition that had any.
type Loads = BTreeMap<TopicIdPartition, Load>;

#[derive(Clone)]
struct Measured {
    total: Load,
    /// Empty unless the shard was busy and had no folded partitions.
    partitions: Loads,
}

/// For each shard, the latest samples since a partition came or left.
pub(super) struct Windows(Vec<VecDeque<Measured>>);

fn has_folded(sample: &Sample, shard: ShardId) -> bool {
    sample
        .partitions_of(shard)
        .iter()
        .any(PartitionLoad::is_folded)
}

impl Windows {
    pub(super) fn new(shard_count: usize) -> Windows {
        Windows(vec![VecDeque::new(); shard_count])
    }

    pub(super) fn add(&mut self, sample: &Sample) {
        assert_eq!(sample.shards.len(), self.0.len());
        for (window, shard) in self.0.iter_mut().zip(sample.shard_ids()) {
            if window.len() == WINDOW_SIZE {
                window.pop_front();
            }
            let total = sample.total(shard);
            let is_source = total >= BUSY_MIN && !has_folded(sample, shard);
            let working = sample
                .partitions_of(shard)
                .iter()
                .filter(|it| is_source && it.load > 0);
            let partitions = working.map(|it| (it.partition, it.load)).collect();
            window.push_back(Measured { total, partitions });
        }
    }

    pub(super) fn clear(&mut self, shard: ShardId) {
        self.0[shard.index()].clear();
    }

    /// Returns whether a shard was busy enough in the latest sample to need a target.
    pub(super) fn has_source(&self) -> bool {
        let mut latest = self.0.iter().filter_map(VecDeque::back);
        latest.any(|it| !it.partitions.is_empty())
    }

    fn sum(&self, shard: ShardId) -> Load {
        self.0[shard.index()].iter().map(|it| it.total).sum()
    }

    pub(super) fn relieve(&self, sample: &Sample, backoffs: &Backoffs) -> Option<Plan> {
        if sample.mode == Mode::Off {
            return None;
        }
        let is_ready =
            |it: &ShardId| self.0[it.index()].len() == WINDOW_SIZE && !has_folded(sample, *it);
        let mut shards = Vec::from_iter(sample.shard_ids().filter(is_ready));
        shards.sort_by_cached_key(|it| Reverse(self.sum(*it)));
        let lowest = self.sum(*shards.last()?);
        let margin = GAIN_MIN * WINDOW_SIZE as Load;
        let (sources, targets) =
            shards.split_at(shards.partition_point(|it| self.sum(*it) > lowest + margin));
        sources.iter().find_map(|&from| {
            let log_dir = sample
                .partitions_of(from)
                .iter()
                .max_by_key(|it| it.load)?
                .log_dir;
            // Another directory would cost the target another journal and its flushes.
            let to = targets.iter().copied().min_by_key(|&to| {
                let has_directory = sample
                    .partitions_of(to)
                    .iter()
                    .any(|it| it.log_dir == log_dir);
                (!has_directory, to.0 == 0, to.0)
            })?;
            Pair {
                windows: self,
                backoffs,
                from,
                to,
            }
            .plan()
        })
    }
}

/// A busy shard and its target.
struct Pair<'a> {
    windows: &'a Windows,
    backoffs: &'a Backoffs,
    from: ShardId,
    to: ShardId,
}

impl Pair<'_> {
    fn plan(&self) -> Option<Plan> {
        let (from, to, mut sums) = (self.from, self.to, Loads::new());
        for (&of, load) in self.windows.0[from.index()]
            .iter()
            .flat_map(|it| &it.partitions)
        {
            *sums.entry(of).or_default() += load;
        }
        let (busy, small): (Loads, Loads) = sums
            .into_iter()
            .partition(|it| it.1 >= GAIN_MIN * AGREEING_COUNT_MIN as Load);
        let (partitions, decision) = self.separate(&busy).or_else(|| self.shed(&small))?;
        Some(Plan {
            reason: Reason::Relief,
            moves: partitions
                .into_iter()
                .map(|partition| Move {
                    partition,
                    from,
                    to,
                })
                .collect(),
            defers: Some(decision),
        })
    }

    fn may_move(&self, partition: TopicIdPartition) -> bool {
        self.backoffs
            .allow(Decision::Move(partition, Reason::Relief))
    }

    /// Chooses the busy partition whose move helps most.
    fn separate(&self, sums: &Loads) -> Option<(Vec<TopicIdPartition>, Decision)> {
        let choices = sums.keys().filter_map(|&partition| {
            let others = sums.iter().filter(|it| *it.0 != partition);
            let (rival, load_min) = match others.max_by_key(|it| it.1) {
                Some((&rival, _)) => (rival, BUSY_MIN),
                None => (partition, SATURATED_MIN),
            };
            let gain = self.gain(&[partition], load_min)?;
            let decision = Decision::Separation([partition.min(rival), partition.max(rival)]);
            let is_allowed = self.may_move(partition) && self.backoffs.allow(decision);
            is_allowed.then_some((gain, partition, decision))
        });
        let (_, partition, decision) = choices.max_by_key(|it| it.0)?;
        Some((vec![partition], decision))
    }

    /// Chooses small partitions that even out the two shards, one topic after the other.
    fn shed(&self, sums: &Loads) -> Option<(Vec<TopicIdPartition>, Decision)> {
        let decision = Decision::Shedding([self.from, self.to]);
        if sums.len() < SMALL_COUNT_MIN || !self.backoffs.allow(decision) {
            return None;
        }
        let mut excess = (self.windows.sum(self.from) - self.windows.sum(self.to)) / 2;
        let movable = sums.iter().filter(|it| self.may_move(*it.0));
        let chosen = Vec::from_iter(movable.map_while(|(&partition, sum)| {
            excess -= sum;
            (excess >= 0).then_some(partition)
        }));
        self.gain(&chosen, SHEDDING_MIN)?;
        Some((chosen, decision))
    }

    /// Returns how much a move would have relieved the busier shard, if enough samples agree.
    fn gain(&self, partitions: &[TopicIdPartition], load_min: Load) -> Option<Load> {
        let (windows, mut sum, mut agreeing_count) = (&self.windows.0, 0, 0);
        for (from, to) in windows[self.from.index()]
            .iter()
            .zip(&windows[self.to.index()])
        {
            let load: Load = partitions
                .iter()
                .filter_map(|it| from.partitions.get(it))
                .sum();
            let gain = from.total.max(to.total) - (from.total - load).max(to.total + load);
            let is_uneven = from.total >= load_min.max(to.total + GAP_MIN);
            agreeing_count += usize::from(is_uneven && gain >= GAIN_MIN);
            sum += gain;
        }
        (agreeing_count >= AGREEING_COUNT_MIN && sum > 0).then_some(sum)
    }
}
