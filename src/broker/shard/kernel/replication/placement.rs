//! Makes a shard's replicas match the cluster's metadata: their roles and settings.

use std::rc::Rc;

use ringlog_config::TopicConfig;
use ringlog_protocol::types::TopicIdPartition;

use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::Replica;

impl Core {
    /// Gives one replica its role, and loads its coordinator if it has become a leader.
    pub(in crate::shard) fn assign_role(self: &Rc<Core>, replica: &Rc<Replica>) {
        if replica.take_role(self) {
            self.features.notify(|it| it.leadership_gained(self));
        }
    }

    /// Gives the open replicas among `partitions` their roles by the shard's image. The caller
    /// loads the coordinators.
    pub(in crate::shard) fn assign_roles(
        self: &Rc<Core>,
        partitions: impl IntoIterator<Item = TopicIdPartition>,
    ) {
        for replica in partitions.into_iter().filter_map(|it| self.replica(&it)) {
            if self.is_cluster() {
                replica.take_role(self);
            } else if let Some(state) = self.image().partition(replica.partition()) {
                replica.raise_leader_epoch(self, state);
            }
        }
    }

    /// Applies a topic's `*.replication.throttled.replicas` to one of its replicas.
    pub(in crate::shard) fn set_throttled(&self, replica: &Replica, config: &TopicConfig) {
        let (partition, node_id) = (replica.partition().partition, self.config.node_id);
        let throttled = config.throttled_replicas.get(partition, node_id);
        replica.state.role.set_throttled(throttled);
    }

    /// Forgets the faults of a replica that is being deleted.
    pub(in crate::shard) fn forget_repairs(&self, partition: &TopicIdPartition) {
        self.replication.repairs.forget(partition);
    }
}
