//! Applies a load, deleted topics and added partitions to groups lazily, because there can be very
//! many groups.
//!
//! **Invariant:** a group is brought up to date before each of its steps, so no request sees an
//! offset of a deleted topic. A sweep in the backlog reaches the groups that get no requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_protocol::StrBytes;

use super::context::Context;
use super::group::{Group, Membership};
use super::offsets::Committed;

/// The version of a group that has had no step since it was loaded.
pub(super) const LOADED: u64 = 0;

/// The changes that some groups of one coordinator have not seen yet.
pub(super) struct Cleanup {
    /// Increases whenever topics are deleted or partitions are added.
    version: u64,
    /// The version at which each topic was last deleted. It covers at most two sweeps.
    deleted_topics: BTreeMap<Arc<str>, u64>,
    /// The version at which the current sweep began.
    sweep_version: u64,
    /// The group at which the current sweep continues.
    pub(super) cursor: Option<StrBytes>,
}

impl Cleanup {
    /// Begins the sweep of the loaded groups.
    pub(super) fn after_load() -> Cleanup {
        Cleanup {
            version: LOADED + 1,
            deleted_topics: BTreeMap::new(),
            sweep_version: LOADED + 1,
            cursor: Some(StrBytes::new()),
        }
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Records a change of the topics, which has deleted those in `deleted`.
    pub(super) fn add_change(&mut self, deleted: impl Iterator<Item = Arc<str>>) {
        self.version += 1;
        self.deleted_topics
            .extend(deleted.map(|name| (name, self.version)));
        self.restart_if_needed();
    }

    /// Begins another sweep if none is running and topics have changed since the last one began.
    pub(super) fn restart_if_needed(&mut self) {
        if self.cursor.is_none() {
            self.deleted_topics
                .retain(|_, version| *version > self.sweep_version);
            self.cursor = (self.sweep_version < self.version).then(StrBytes::new);
            self.sweep_version = self.version;
        }
    }

    /// Applies the changes after `version` to a group, and advances `version`.
    pub(super) fn apply(&self, version: &mut u64, group: &mut Group, context: &mut Context<'_>) {
        let seen = std::mem::replace(version, self.version);
        if seen == self.version {
            return;
        }
        if seen == LOADED {
            group.membership.resume(context);
            group.delete_stale_offsets(context);
        }
        group.offsets.delete_where(context, |topic| {
            let is_deleted = self.deleted_topics.get(topic).is_some_and(|at| *at > seen);
            is_deleted.then_some(|_: &Committed| true)
        });
        if let Membership::Share(group) = &mut group.membership {
            group.follow_topics(context);
        }
    }
}
