//! The difference between two images.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_protocol::types::{PartitionIndex, TopicIdPartition};

use super::MetadataImage;
use crate::metadata::{ConfigResource, ConfigResourceType, MetadataDelta};

impl MetadataDelta {
    /// Returns what changed from `old` to `new`, without comparing the parts that they share. A
    /// changed `PartitionExtra` or broker state counts; the settings of groups do not.
    pub fn between(old: &MetadataImage, new: &MetadataImage) -> MetadataDelta {
        let mut delta = MetadataDelta {
            features_changed: old.features != new.features,
            producer_ids_changed: old.next_producer_id != new.next_producer_id,
            ..MetadataDelta::default()
        };
        delta.compare_topics(old, new);
        delta.compare_extras(old, new);
        for resource in old.configs.changed_keys(&new.configs, is_same) {
            let went_with_topic = resource.resource_type == ConfigResourceType::Topic
                && new.topic_by_name(&resource.name).is_none();
            if !went_with_topic {
                delta.configs_changed.insert(resource);
            }
        }
        for topic_id in changed_keys(&old.mirrors.topics, &new.mirrors.topics, |_, _| true) {
            let name = new.topic(topic_id).map(|topic| Arc::clone(&topic.name));
            delta
                .configs_changed
                .extend(name.map(ConfigResource::topic));
        }
        let brokers = changed_keys(&old.brokers, &new.brokers, is_same);
        let statuses = changed_keys(&old.statuses, &new.statuses, PartialEq::eq);
        delta.brokers_changed = brokers.into_iter().chain(statuses).collect();
        delta
    }

    fn compare_topics(&mut self, old: &MetadataImage, new: &MetadataImage) {
        for topic_id in old.topics.changed_keys(&new.topics, Arc::ptr_eq) {
            let before = old.topic(topic_id);
            let Some(after) = new.topic(topic_id) else {
                let deleted = before.map(|topic| (topic_id, Arc::clone(topic)));
                self.topics_deleted.extend(deleted);
                continue;
            };
            if before.is_none() {
                self.topics_created.insert(topic_id);
            }
            for (index, partition) in after.partitions.iter().enumerate() {
                if before.and_then(|topic| topic.partitions.get(index)) != Some(partition) {
                    self.partitions_changed.insert(TopicIdPartition {
                        topic_id,
                        partition: index as PartitionIndex,
                    });
                }
            }
        }
    }

    fn compare_extras(&mut self, old: &MetadataImage, new: &MetadataImage) {
        for topic_id in old.extras.changed_keys(&new.extras, Arc::ptr_eq) {
            if new.topic(topic_id).is_none() {
                continue;
            }
            let [before, after] =
                [old, new].map(|image| image.extras.get(&topic_id).cloned().unwrap_or_default());
            for partition in changed_keys(&before, &after, PartialEq::eq) {
                self.partitions_changed.insert(TopicIdPartition {
                    topic_id,
                    partition,
                });
            }
        }
    }
}

fn is_same<T: PartialEq>(a: &Arc<T>, b: &Arc<T>) -> bool {
    Arc::ptr_eq(a, b) || a == b
}

/// Returns the keys that only one map has, or whose values differ.
fn changed_keys<K: Ord + Clone, V>(
    old: &Arc<BTreeMap<K, V>>,
    new: &Arc<BTreeMap<K, V>>,
    is_equal: impl Fn(&V, &V) -> bool,
) -> Vec<K> {
    if Arc::ptr_eq(old, new) {
        return Vec::new();
    }
    let changed = new
        .iter()
        .filter(|&(key, value)| !old.get(key).is_some_and(|before| is_equal(before, value)));
    let removed = old.keys().filter(|key| !new.contains_key(*key));
    changed
        .map(|(key, _)| key)
        .chain(removed)
        .cloned()
        .collect()
}
