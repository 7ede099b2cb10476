//! A map from partitions to values, in which a lookup touches few cache lines.

use std::collections::BTreeMap;

use ringlog_protocol::types::{TopicId, TopicIdPartition};

/// Each topic has a vector that is indexed by partition and ends with a value.
pub(super) struct PartitionMap<T>(BTreeMap<TopicId, Vec<Option<T>>>);

impl<T> Default for PartitionMap<T> {
    fn default() -> Self {
        PartitionMap(BTreeMap::new())
    }
}

impl<T> PartitionMap<T> {
    pub(super) fn get(&self, key: &TopicIdPartition) -> Option<&T> {
        self.0
            .get(&key.topic_id)?
            .get(key.partition as usize)?
            .as_ref()
    }

    pub(super) fn insert(&mut self, key: TopicIdPartition, value: T) {
        let index = usize::try_from(key.partition).expect("the partition exists");
        let topic = self.0.entry(key.topic_id).or_default();
        topic.resize_with(topic.len().max(index + 1), || None);
        topic[index] = Some(value);
    }

    pub(super) fn remove(&mut self, key: &TopicIdPartition) -> Option<T> {
        let topic = self.0.get_mut(&key.topic_id)?;
        let removed = topic.get_mut(key.partition as usize)?.take();
        while topic.pop_if(|it| it.is_none()).is_some() {}
        if topic.is_empty() {
            self.0.remove(&key.topic_id);
        }
        removed
    }

    /// In the order of their keys.
    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.values().flatten().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_agrees_with_an_ordered_map_and_keeps_no_empty_topic() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut map, mut model) = (PartitionMap::default(), BTreeMap::new());
        for value in 0..2000 {
            let key = TopicIdPartition {
                topic_id: TopicId([random.u8(..3); 16]),
                partition: random.i32(-1..4),
            };
            assert_eq!(map.get(&key), model.get(&key));
            if key.partition >= 0 && random.bool() {
                map.insert(key, value);
                model.insert(key, value);
            } else {
                assert_eq!(map.remove(&key), model.remove(&key));
            }
            assert!(map.values().eq(model.values()));
            assert!(map.0.values().all(|it| matches!(it.last(), Some(Some(_)))));
        }
    }
}
