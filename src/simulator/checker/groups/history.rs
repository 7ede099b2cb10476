//! The checkers of all groups and the logical clock that orders their facts.

use super::epochs::Epochs;
use super::offsets::Offsets;
use super::owners::Owners;

/// A point on the logical clock. No two events have the same tick.
pub(crate) type Tick = u64;

/// The broker handled a request at some point between these ticks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub(crate) sent: Tick,
    pub(crate) received: Tick,
}

/// What a client learned about a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    Acknowledged,
    /// The write must have no effect.
    Rejected,
    /// The write may take effect until the broker restarts.
    Unknown,
}

/// The checkers of one group.
#[derive(Debug, Default)]
pub(crate) struct GroupChecker {
    pub(crate) offsets: Offsets,
    pub(crate) owners: Owners,
    pub(crate) epochs: Epochs,
    /// The number of the last broker that is known to have loaded the group's coordinator.
    pub(crate) loaded_in_incarnation: u64,
}

/// The checkers of all groups, in the order of the scenario's groups.
#[derive(Debug, Default)]
pub(crate) struct GroupHistory {
    clock: Tick,
    rollback_count: u64,
    groups: Vec<GroupChecker>,
}

impl GroupHistory {
    pub(crate) fn tick(&mut self) -> Tick {
        self.clock += 1;
        self.clock
    }

    pub(crate) fn group(&mut self, index: usize) -> &mut GroupChecker {
        if self.groups.len() <= index {
            self.groups.resize_with(index + 1, GroupChecker::default);
        }
        &mut self.groups[index]
    }

    /// Records that a new broker starts: requests that clients gave up on can no longer run.
    pub(crate) fn broker_starts(&mut self) {
        let now = self.tick();
        for group in &mut self.groups {
            group.offsets.broker_starts(now);
            group.epochs.broker_starts(now);
        }
    }

    /// Records that the coordinator may have lost acknowledged writes, as kill-safe mode allows
    /// after a power loss. Members that started earlier must report nothing more.
    pub(crate) fn may_roll_back(&mut self) {
        self.rollback_count += 1;
        for group in &mut self.groups {
            group.offsets.may_roll_back();
            group.epochs.may_roll_back();
            group.owners = Owners::default();
        }
    }

    pub(crate) fn rollback_count(&self) -> u64 {
        self.rollback_count
    }
}
