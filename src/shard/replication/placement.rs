//! Makes a shard's replicas match the cluster's metadata: their roles, and those that a
//! reassignment takes away.

use std::rc::Rc;

use crate::config::TopicSettings;
use crate::io::Task;
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::shard::core::Core;
use crate::shard::replicas::replica::Replica;
use crate::types::TopicIdPartition;

impl Core {
    /// Gives one replica its role, and loads its coordinator if it has become a leader.
    pub(in crate::shard) fn assign_role(self: &Rc<Core>, replica: &Rc<Replica>) {
        if replica.take_role(self) {
            self.load_coordinators();
        }
    }

    /// Gives the open replicas among `partitions` their roles by the shard's image. The caller
    /// loads the coordinators.
    pub(in crate::shard) fn assign_roles(
        self: &Rc<Core>,
        partitions: impl IntoIterator<Item = TopicIdPartition>,
    ) {
        if self.is_cluster() {
            for replica in partitions.into_iter().filter_map(|it| self.replica(&it)) {
                replica.take_role(self);
            }
        }
    }

    /// Applies a topic's `*.replication.throttled.replicas` to one of its replicas.
    pub(in crate::shard) fn set_throttled(&self, replica: &Replica, config: &TopicSettings) {
        let (partition, node_id) = (replica.partition().partition, self.config.node_id);
        let throttled = config.throttled_replicas.get(partition, node_id);
        replica.role.set_throttled(throttled);
    }

    /// Starts to delete the replicas that the shard's image assigns to this node and `next` does
    /// not, although their topic remains.
    pub(in crate::shard) fn delete_reassigned(
        self: &Rc<Core>,
        next: &MetadataImage,
        delta: &MetadataDelta,
    ) -> Task<()> {
        let image = self.image();
        let changed = delta.partitions_changed.iter().copied();
        let removed = changed.filter(|&it| self.serves(&image, it) && !self.serves(next, it));
        let (core, removed) = (Rc::clone(self), removed.collect::<Vec<_>>());
        self.reactor.spawn(async move {
            for partition in removed {
                if let Some(topic) = image.topic(partition.topic_id) {
                    tracing::info!(topic = %topic.name, partition = partition.partition,
                        "deleting a replica that was reassigned to another broker");
                    core.delete_partition(topic, partition).await;
                }
            }
        })
    }

    /// Forgets the faults of a replica that is being deleted.
    pub(in crate::shard) fn forget_repairs(&self, partition: &TopicIdPartition) {
        self.replication.repairs.forget(partition);
    }
}
