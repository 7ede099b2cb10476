//! Decides which partitions move to which shards. It has no clock, I/O or randomness.
//!
//! Each partition has a *home*, which is its shard in the wide layout. Folding takes it away from
//! there while its load is light, and only the relief of a busy shard changes its home.
//!
//! **Invariant:** a decision that was wrong or has failed is repeated only after a growing
//! back-off, so moves end under a steady load and become rare under a periodic one.

mod backoff;
mod folding;
mod relief;

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::types::{ShardId, TopicIdPartition};

use self::backoff::{Backoffs, Decision};
use self::folding::TopicKey;
use self::relief::Windows;

/// Millionths of a core.
pub(super) type Load = i64;
pub(super) const PERCENT: Load = 10_000;

/// Spreading costs each partition about three writes, so a shard takes more partitions than this
/// only if half of the shards could not take them all.
pub(super) const FOLDED_COUNT_GOAL: usize = 512;

/// With fewer shards, folding saves too little.
const FOLDING_SHARD_COUNT_MIN: usize = 4;
/// The samples in a row that must be in favour of folding a topic.
const FOLDING_SAMPLE_COUNT: u32 = 3;
/// A shard with this load over a whole sample counts as overloaded.
const FOLDED_LOAD_MAX: Load = 60 * PERCENT;

/// What the broker's settings allow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Off,
    ReliefOnly,
    Folding,
}

#[derive(Debug)]
pub(super) struct Sample {
    pub(super) mode: Mode,
    /// Otherwise it has only the overloaded shards, and no interval has passed.
    pub(super) is_periodic: bool,
    pub(super) overloaded: BTreeSet<ShardId>,
    /// `None` for a shard that was not asked, because it had no work.
    pub(super) shards: Vec<Option<ShardLoad>>,
}

/// One shard since its last sample.
#[derive(Clone, Default, Debug)]
pub(super) struct ShardLoad {
    pub(super) total: Load,
    /// Those that can move, in order.
    pub(super) partitions: Vec<PartitionLoad>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PartitionLoad {
    pub(super) partition: TopicIdPartition,
    pub(super) owner: ShardId,
    pub(super) home: ShardId,
    pub(super) log_dir: u16,
    /// It is a follower outside the ISR.
    pub(super) is_catching_up: bool,
    /// Its part of the shard's total.
    pub(super) load: Load,
    pub(super) batch_count: u64,
    pub(super) appended_size: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Move {
    pub(super) partition: TopicIdPartition,
    pub(super) from: ShardId,
    pub(super) to: ShardId,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Reason {
    Fold,
    /// Folded partitions return home at once, because their shard is overloaded.
    Spread,
    /// They return because their batches are large, or because folding was switched off.
    Unfold,
    /// Partitions of a busy shard get a new home.
    Relief,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) reason: Reason,
    /// At least one.
    pub(super) moves: Vec<Move>,
    /// The decision that backs off once a partition has moved.
    defers: Option<Decision>,
}

impl Sample {
    fn total(&self, shard: ShardId) -> Load {
        self.shards[shard.index()].as_ref().map_or(0, |it| it.total)
    }

    fn partitions_of(&self, shard: ShardId) -> &[PartitionLoad] {
        self.shards[shard.index()]
            .as_ref()
            .map_or(&[], |it| &it.partitions[..])
    }

    fn partitions(&self) -> impl Iterator<Item = &PartitionLoad> {
        self.shards.iter().flatten().flat_map(|it| &it.partitions)
    }

    fn shard_ids(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.shards.len() as u16).map(ShardId)
    }
}

impl PartitionLoad {
    fn is_folded(&self) -> bool {
        self.owner != self.home
    }

    fn move_to(&self, to: ShardId) -> Move {
        Move {
            partition: self.partition,
            from: self.owner,
            to,
        }
    }
}

/// Lives on shard 0.
pub(super) struct Policy {
    backoffs: Backoffs,
    windows: Windows,
    /// For each topic, the latest samples in a row that were in favour of folding it.
    streaks: BTreeMap<TopicKey, u32>,
    may_have_folded: bool,
}

impl Policy {
    pub(super) fn new(shard_count: usize) -> Policy {
        Policy {
            backoffs: Backoffs::default(),
            windows: Windows::new(shard_count),
            streaks: BTreeMap::new(),
            may_have_folded: false,
        }
    }

    /// Returns whether the next periodic sample also needs the shards that have had no work.
    pub(super) fn wants_all_shards(&self, mode: Mode) -> bool {
        (self.may_have_folded && mode != Mode::Folding)
            || (mode != Mode::Off && (!self.streaks.is_empty() || self.windows.has_source()))
    }

    /// Returns the next moves. The caller reports their results to [`Policy::finish`].
    pub(super) fn decide(&mut self, sample: &Sample) -> Option<Plan> {
        let spread = self.return_home(sample, Reason::Spread, |it| {
            sample.overloaded.contains(&it.owner) || sample.total(it.owner) >= FOLDED_LOAD_MAX
        });
        if !sample.is_periodic {
            return spread;
        }
        self.backoffs.advance();
        self.windows.add(sample);
        if sample.shards.iter().all(Option::is_some) {
            self.may_have_folded = sample.partitions().any(PartitionLoad::is_folded);
        }
        let streaks = std::mem::take(&mut self.streaks);
        spread
            .or_else(|| self.unfold(sample))
            .or_else(|| self.fold(sample, &streaks))
            .or_else(|| self.windows.relieve(sample, &self.backoffs))
    }

    /// Takes the results of a plan. Moves that are in neither list were cancelled.
    pub(super) fn finish(&mut self, plan: &Plan, moved: &[Move], failed: &[Move]) {
        for of in failed {
            self.backoffs
                .begin(Decision::Move(of.partition, plan.reason));
            self.windows.clear(of.from);
        }
        for of in moved {
            self.windows.clear(of.from);
            self.windows.clear(of.to);
        }
        if let Some(decision) = plan.defers.filter(|_| !moved.is_empty()) {
            self.backoffs.begin(decision);
        }
        self.may_have_folded |= plan.reason == Reason::Fold;
        self.streaks.clear();
    }

    fn return_home(
        &self,
        sample: &Sample,
        reason: Reason,
        is_chosen: impl Fn(&PartitionLoad) -> bool,
    ) -> Option<Plan> {
        let chosen = sample.partitions().filter(|it| {
            it.is_folded()
                && is_chosen(it)
                && self.backoffs.allow(Decision::Move(it.partition, reason))
        });
        let moves = Vec::from_iter(chosen.map(|it| it.move_to(it.home)));
        let defers = (sample.mode == Mode::Folding).then_some(Decision::Folding);
        (!moves.is_empty()).then_some(Plan {
            reason,
            moves,
            defers,
        })
    }

    fn unfold(&self, sample: &Sample) -> Option<Plan> {
        let bulk = folding::bulk_topics(sample);
        self.return_home(sample, Reason::Unfold, |it| {
            sample.mode != Mode::Folding || bulk.contains(&TopicKey::of(it))
        })
    }

    fn fold(&mut self, sample: &Sample, streaks: &BTreeMap<TopicKey, u32>) -> Option<Plan> {
        if sample.mode != Mode::Folding
            || sample.shards.len() < FOLDING_SHARD_COUNT_MIN
            || !self.backoffs.allow(Decision::Folding)
        {
            return None;
        }
        let (reason, mut moves) = (Reason::Fold, Vec::new());
        for (topic, of) in folding::moves(sample) {
            if self.backoffs.allow(Decision::Move(of.partition, reason)) {
                let streak = streaks.get(&topic).map_or(1, |it| it + 1);
                self.streaks.insert(topic, streak);
                moves.extend((streak >= FOLDING_SAMPLE_COUNT).then_some(of));
            }
        }
        (!moves.is_empty()).then_some(Plan {
            reason,
            moves,
            defers: None,
        })
    }
}

#[cfg(test)]
mod tests;
