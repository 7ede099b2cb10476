//! Chooses the shard for a stream's socket, without I/O.
//!
//! The owner of the most appends is best. While there are few, the owner of the most lanes is.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, ShardId};

/// Fewer appends do not show where the load is.
const APPEND_COUNT_MIN: usize = 32;
/// The time between two attempts to move.
const MOVE_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The destination must have this many times the share of the current shard.
const GAIN_FACTOR_MIN: usize = 2;

#[derive(Default)]
pub(super) struct Affinity {
    appends: BTreeMap<ShardId, usize>,
    have_lanes_changed: bool,
    next_move_at: Monotonic,
}

impl Affinity {
    pub(super) fn count_appends(&mut self, owner: ShardId, count: usize) {
        *self.appends.entry(owner).or_default() += count;
    }

    /// Records that a lane has opened or has a new owner.
    pub(super) fn lanes_changed(&mut self) {
        self.have_lanes_changed = true;
    }

    /// Returns the shard to move to. `owners` has one element for each lane.
    pub(super) fn choose(
        &mut self,
        now: Monotonic,
        here: ShardId,
        owners: impl Iterator<Item = ShardId>,
    ) -> Option<ShardId> {
        let is_busy = self.appends.values().sum::<usize>() >= APPEND_COUNT_MIN;
        if now < self.next_move_at || !(is_busy || self.have_lanes_changed) {
            return None;
        }
        if !is_busy {
            self.appends.clear();
            owners.for_each(|it| self.count_appends(it, 1));
        }
        self.have_lanes_changed = false;
        let counts = std::mem::take(&mut self.appends);
        let own_count = counts.get(&here).copied().unwrap_or(0);
        let (best, count) = counts.into_iter().max_by_key(|it| it.1)?;
        if count < GAIN_FACTOR_MIN * own_count {
            return None;
        }
        self.next_move_at = now + MOVE_INTERVAL_MIN;
        Some(best)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_follows_its_appends_or_else_its_lanes_but_only_for_a_clear_gain() {
        let mut affinity = Affinity::default();
        affinity.lanes_changed();
        for (second, appends, expected) in [
            (0, [0, 0, 3], Some(1)),
            (1, [0, 0, 90], None),
            (2, [0, 0, 0], Some(2)),
            (4, [40, 79, 0], None),
            (5, [0, 31, 0], None),
            (6, [0, 1, 0], Some(1)),
        ] {
            for (shard, count) in (0..).zip(appends) {
                affinity.count_appends(ShardId(shard), count);
            }
            let now = Monotonic(0) + Duration::from_secs(second);
            let chosen = affinity.choose(now, ShardId(0), [1, 1, 2].into_iter().map(ShardId));
            assert_eq!(chosen, expected.map(ShardId), "second {second}");
        }
    }
}
