//! Delays the repetition of decisions. Times are numbers of periodic samples.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ringlog_protocol::types::{ShardId, TopicIdPartition};

use super::Reason;

/// Each wait is this many times as long as the last.
const GROWTH_FACTOR: u64 = 4;

/// A decision is forgotten if it is not repeated for this long and for the length of its last wait.
/// That also bounds the memory by the moves of that time.
const REMEMBERED_MIN: u64 = 900;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Decision {
    /// Any fold, after one was undone.
    Folding,
    /// A move that has failed.
    Move(TopicIdPartition, Reason),
    /// A partition and the busiest other one on its shard, in order; or the partition twice.
    Separation([TopicIdPartition; 2]),
    /// Moving small partitions from one shard to another.
    Shedding([ShardId; 2]),
}

impl Decision {
    /// Returns the first and the longest wait.
    fn waits(self) -> RangeInclusive<u64> {
        match self {
            Decision::Folding => 2..=1800,
            Decision::Move(_, Reason::Spread) => 1..=16,
            Decision::Move(_, Reason::Fold | Reason::Unfold) => 1..=1800,
            Decision::Move(_, Reason::Relief) => 150..=1800,
            Decision::Separation(_) | Decision::Shedding(_) => 1800..=43_200,
        }
    }
}

#[derive(Default)]
pub(super) struct Backoffs {
    now: u64,
    waits: BTreeMap<Decision, Wait>,
}

struct Wait {
    length: u64,
    end: u64,
}

impl Backoffs {
    pub(super) fn advance(&mut self) {
        self.now += 1;
        self.waits
            .retain(|_, it| self.now < it.end + it.length.max(REMEMBERED_MIN));
    }

    pub(super) fn allow(&self, decision: Decision) -> bool {
        self.waits
            .get(&decision)
            .is_none_or(|it| self.now >= it.end)
    }

    /// Begins the next wait, unless one is running: one burst can overload several shards.
    pub(super) fn begin(&mut self, decision: Decision) {
        if self.allow(decision) {
            let (first, longest) = decision.waits().into_inner();
            let last = self.waits.get(&decision).map_or(0, |it| it.length);
            let length = (last * GROWTH_FACTOR).clamp(first, longest);
            self.waits.insert(
                decision,
                Wait {
                    length,
                    end: self.now + length,
                },
            );
        }
    }
}
