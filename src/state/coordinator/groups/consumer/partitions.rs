//! Sets of partitions, by topic ID.

use ringlog_protocol::consumer_protocol::TopicPartitions;
use ringlog_protocol::types::TopicId;

use crate::metadata::MetadataImage;

pub(in crate::coordinator::groups) type Partition = (TopicId, i32);

/// Sorted, without duplicates.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(in crate::coordinator::groups) struct Partitions(Vec<Partition>);

impl FromIterator<Partition> for Partitions {
    fn from_iter<I: IntoIterator<Item = Partition>>(partitions: I) -> Partitions {
        let mut sorted: Vec<_> = partitions.into_iter().collect();
        sorted.sort_unstable();
        sorted.dedup();
        sorted.shrink_to_fit();
        Partitions(sorted)
    }
}

impl Partitions {
    pub(in crate::coordinator::groups) fn of_topics(
        topics: impl IntoIterator<Item = (TopicId, impl IntoIterator<Item = i32>)>,
    ) -> Partitions {
        let partitions = topics.into_iter().flat_map(|(topic_id, numbers)| {
            numbers.into_iter().map(move |number| (topic_id, number))
        });
        partitions.collect()
    }

    /// Converts from topic names, and omits partitions that do not exist.
    pub(in crate::coordinator::groups) fn of_names(
        image: &MetadataImage,
        topics: &TopicPartitions,
    ) -> Partitions {
        Partitions::of_topics(topics.iter().filter_map(|(name, numbers)| {
            let topic = image.topic_by_name(name)?;
            let existing = 0..topic.partitions.len() as i32;
            let numbers = numbers.iter().copied();
            Some((
                topic.topic_id,
                numbers.filter(move |number| existing.contains(number)),
            ))
        }))
    }

    /// Converts to topic names, and omits deleted topics.
    pub(in crate::coordinator::groups) fn by_name(&self, image: &MetadataImage) -> TopicPartitions {
        let named = |(id, numbers)| Some((image.topic(id)?.name.to_string(), numbers));
        self.by_topic().filter_map(named).collect()
    }

    pub(in crate::coordinator::groups) fn by_topic(
        &self,
    ) -> impl Iterator<Item = (TopicId, Vec<i32>)> {
        self.topic_slices().map(|topic| {
            (
                topic[0].0,
                topic.iter().map(|&(_, number)| number).collect(),
            )
        })
    }

    /// Returns the partitions of each topic. No slice is empty.
    pub(in crate::coordinator::groups) fn topic_slices(
        &self,
    ) -> impl Iterator<Item = &[Partition]> {
        self.0.chunk_by(|one, other| one.0 == other.0)
    }

    /// Keeps the existing topics whose names pass a test. Returns whether it removed a partition.
    pub(in crate::coordinator::groups) fn retain_topics(
        &mut self,
        image: &MetadataImage,
        is_kept: impl Fn(&str) -> bool,
    ) -> bool {
        let count = self.len();
        self.0
            .retain(|(id, _)| image.topic(*id).is_some_and(|topic| is_kept(&topic.name)));
        self.len() < count
    }

    pub(in crate::coordinator::groups) fn iter(&self) -> impl Iterator<Item = Partition> {
        self.0.iter().copied()
    }

    pub(in crate::coordinator::groups) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, partition: &Partition) -> bool {
        self.index_of(partition).is_some()
    }

    pub(super) fn index_of(&self, partition: &Partition) -> Option<usize> {
        self.0.binary_search(partition).ok()
    }

    pub(super) fn without(&self, other: &Partitions) -> Partitions {
        Partitions(self.iter().filter(|one| !other.contains(one)).collect())
    }
}
