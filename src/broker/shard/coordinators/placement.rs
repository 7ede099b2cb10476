//! Which partition of an internal topic coordinates a key, and which of them a shard leads.

use ringlog_protocol::coordinator_partition;
use ringlog_protocol::types::TopicIdPartition;

use crate::shard::kernel::core::{Core, Shard};

pub(in crate::shard) fn partitions_of(
    core: &Core,
    topic: &str,
) -> impl Iterator<Item = TopicIdPartition> + use<> {
    let topic = core.image().topic_by_name(topic).cloned();
    topic.into_iter().flat_map(|topic| {
        let topic_id = topic.topic_id;
        (0..topic.partitions.len() as i32).map(move |partition| TopicIdPartition {
            topic_id,
            partition,
        })
    })
}

impl Shard {
    /// Returns the partitions of a topic; none before it exists.
    pub(crate) fn partitions_of(
        &self,
        topic: &str,
    ) -> impl Iterator<Item = TopicIdPartition> + use<> {
        partitions_of(&self.core, topic)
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
