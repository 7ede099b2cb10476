//! The changes made by a group of records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_protocol::types::{NodeId, TopicId, TopicIdPartition};

use super::image::TopicImage;
use super::record::ConfigResource;

/// The changes since the delta was empty, which a shard needs in order to open, close and
/// reconfigure its partitions. The image has the new state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MetadataDelta {
    pub topics_created: BTreeSet<TopicId>,
    /// Deleted topics in their last state. A topic that was created and deleted within the delta is
    /// in neither.
    pub topics_deleted: BTreeMap<TopicId, Arc<TopicImage>>,
    /// New and changed partitions of topics that exist in the image.
    pub partitions_changed: BTreeSet<TopicIdPartition>,
    /// Excludes the configurations of deleted topics.
    pub configs_changed: BTreeSet<ConfigResource>,
    pub brokers_changed: BTreeSet<NodeId>,
    pub features_changed: bool,
    pub producer_ids_changed: bool,
}

impl MetadataDelta {
    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        *self == MetadataDelta::default()
    }

    pub(super) fn topic_deleted(&mut self, topic: Arc<TopicImage>) {
        let topic_id = topic.topic_id;
        let of_topic = TopicIdPartition {
            topic_id,
            partition: 0,
        }..=TopicIdPartition {
            topic_id,
            partition: i32::MAX,
        };
        let gone: Vec<_> = self.partitions_changed.range(of_topic).copied().collect();
        for partition in gone {
            self.partitions_changed.remove(&partition);
        }
        self.configs_changed
            .remove(&ConfigResource::topic(topic.name.clone()));
        if !self.topics_created.remove(&topic_id) {
            self.topics_deleted.insert(topic_id, topic);
        }
    }
}
