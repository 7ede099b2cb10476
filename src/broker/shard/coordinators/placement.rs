//! Which partition of an internal topic coordinates a key, and which of them a shard leads.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::protocol::coordinator_partition;
use crate::shard::core::{Core, Shard};
use crate::shard::replicas::replica::Replica;
use crate::types::TopicIdPartition;

impl Core {
    fn partitions_of(&self, topic: &str) -> impl Iterator<Item = TopicIdPartition> + use<> {
        let topic = self.image().topic_by_name(topic).cloned();
        topic.into_iter().flat_map(|topic| {
            let topic_id = topic.topic_id;
            (0..topic.partitions.len() as i32).map(move |partition| TopicIdPartition {
                topic_id,
                partition,
            })
        })
    }

    /// Returns the replicas of a topic that this shard leads and that have no coordinator yet.
    pub(in crate::shard) fn newly_led<H>(
        &self,
        topic: &str,
        hosts: &RefCell<BTreeMap<TopicIdPartition, H>>,
    ) -> Vec<Rc<Replica>> {
        let hosts = hosts.borrow();
        let unloaded = self
            .partitions_of(topic)
            .filter(|it| !hosts.contains_key(it));
        let replicas = unloaded.filter_map(|partition| self.replica(&partition));
        replicas.filter(|replica| replica.is_leader()).collect()
    }
}

impl Shard {
    /// Returns the partitions of a topic; none before it exists.
    pub(crate) fn partitions_of(
        &self,
        topic: &str,
    ) -> impl Iterator<Item = TopicIdPartition> + use<> {
        self.core.partitions_of(topic)
    }

    /// Returns the partition of an internal topic whose leader coordinates a key.
    pub(crate) fn partition_of_key(&self, topic: &str, key: &str) -> Option<TopicIdPartition> {
        let topic = self.topic_by_name(topic)?;
        Some(TopicIdPartition {
            topic_id: topic.topic_id,
            partition: coordinator_partition(key, topic.partition_count),
        })
    }
}
