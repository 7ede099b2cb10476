//! Passes a partition's share partitions to another shard, with the locks of their members.

use std::mem::take;
use std::rc::Rc;

use ringlog_protocol::types::{LeaderEpoch, TopicIdPartition};
use ringlog_state::coordinator::share::SharePartitionKey;
use ringlog_state::share_partition::SharePartition;

use super::{Groups, Hosted, HostedState, Shares, insert, unload};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::share::dead_letters::WriterState;

pub(in crate::shard::share) struct DetachedShares(Vec<DetachedShare>);

struct DetachedShare {
    key: SharePartitionKey,
    leader_epoch: LeaderEpoch,
    machine: Option<SharePartition>,
    state_epoch: i32,
    is_verified: bool,
    is_read_committed: bool,
    dead_letter_writer: WriterState,
}

impl Shares {
    fn groups_of(&self, partition: &TopicIdPartition) -> Vec<Rc<Hosted>> {
        let hosted = self.hosted.borrow();
        let groups = hosted.get(partition).into_iter();
        groups.flat_map(Groups::values).cloned().collect()
    }

    /// Returns whether no task works for a share partition of `partition`.
    pub(in crate::shard::share) fn can_detach(&self, partition: &TopicIdPartition) -> bool {
        let is_working = |it: &mut HostedState| {
            it.is_busy
                || it.reader.is_loading
                || it.dead_letter_writer.is_running
                || !it.confirmations.is_empty()
        };
        !self
            .groups_of(partition)
            .iter()
            .any(|it| it.with(is_working))
    }
}

impl DetachedShares {
    /// Unloads the share partitions. That wakes their fetches, which then learn the new owner.
    pub(in crate::shard::share) fn take(
        core: &Core,
        partition: &TopicIdPartition,
    ) -> DetachedShares {
        let detach = |hosted: Rc<Hosted>| {
            let detached = hosted.with(|state| DetachedShare {
                key: hosted.key.clone(),
                leader_epoch: hosted.leader_epoch,
                machine: state.machine.take(),
                state_epoch: state.state_epoch,
                is_verified: state.is_verified,
                is_read_committed: state.is_read_committed,
                dead_letter_writer: take(&mut state.dead_letter_writer),
            });
            unload(core, &hosted);
            detached
        };
        let mut all = Vec::from_iter(
            Shares::of(core)
                .groups_of(partition)
                .into_iter()
                .map(detach),
        );
        // This shard's counters must not decrease.
        let mut counts = Shares::of(core).unloaded_counts.get();
        for machine in all.iter_mut().filter_map(|it| it.machine.as_mut()) {
            counts += take(&mut machine.counts);
        }
        Shares::of(core).unloaded_counts.set(counts);
        DetachedShares(all)
    }

    pub(in crate::shard::share) fn attach(self, core: &Rc<Core>) {
        for share in self.0 {
            let state = HostedState {
                machine: share.machine,
                state_epoch: share.state_epoch,
                is_verified: share.is_verified,
                wants_read: !share.is_verified,
                is_read_committed: share.is_read_committed,
                dead_letter_writer: share.dead_letter_writer,
                fetched_at: core.reactor().now(),
                ..HostedState::default()
            };
            insert(core, share.key, share.leader_epoch, state);
        }
    }
}
