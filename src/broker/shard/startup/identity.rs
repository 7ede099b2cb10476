//! Whose a partition's directory is.
//!
//! `partition.metadata` says so, and Kafka's format of it has no checksum: a bit that flips makes
//! the id of another topic of it. So an id that the metadata does not know says by itself nothing.
//! That of a deleted topic was known once. One that never was, under the name of a partition that
//! should be there, is damage: Kafka would put the directory aside and make the partition anew.
//!
//! A partition gets its directory when the record that makes it is durable. So one that is unknown
//! altogether was made by a record that the metadata log has lost since, by damage or because an
//! older copy was restored, or somebody has put it there. No torn end takes such a record.

use std::collections::BTreeSet;

use ringlog_base::types::{PartitionIndex, TopicId, TopicIdPartition};
use ringlog_formats::log_state::{decode_partition_metadata, encode_partition_metadata};
use ringlog_machines::metadata::MetadataImage;

/// Bits by which a damaged text may differ from the one that was written. Those of two topics
/// differ in dozens, since ids are random.
const FLIPPED_BITS_MAX: u32 = 8;

/// What is known of topics at a start.
pub(in crate::shard) struct KnownTopics<'a> {
    pub(in crate::shard) image: &'a MetadataImage,
    /// The ids of all that were ever deleted.
    pub(in crate::shard) deleted: &'a BTreeSet<TopicId>,
    pub(in crate::shard) is_cluster: bool,
}

/// What a directory holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::shard) enum Identity {
    /// A partition that the metadata has here.
    Known(TopicIdPartition),
    /// The same, and the file that says so has some wrong bits.
    Flipped(TopicIdPartition),
    /// What is left of a deleted topic, or a partition under another topic's name: a copy, or one
    /// that somebody has renamed.
    Stray(TopicId),
    /// A partition that the metadata log has never had, or has lost.
    Unknown(TopicId),
    /// It has the name of this partition, and says something else that cannot be true.
    Unclear(TopicIdPartition),
}

impl KnownTopics<'_> {
    /// What the directory of partition `index` of the topic named `name` holds, by the text of its
    /// `partition.metadata`; `None` if neither of them says anything.
    pub(in crate::shard) fn identify(
        &self,
        (name, index): (&str, PartitionIndex),
        text: &[u8],
    ) -> Option<Identity> {
        let partition_of = |topic_id| TopicIdPartition {
            topic_id,
            partition: index,
        };
        let is_there = |partition: &TopicIdPartition| self.image.partition(*partition).is_some();
        let named = self.image.topic_by_name(name);
        let named = named.map(|topic| partition_of(topic.topic_id));
        let named = named.filter(is_there);
        let said = decode_partition_metadata(&String::from_utf8_lossy(text)).ok();
        // Under another name nobody would look for it: the log is opened by its topic's.
        if let Some(partition) = named.filter(|named| said == Some(named.topic_id)) {
            return Some(Identity::Known(partition));
        }
        let left = said.filter(|topic_id| self.deleted.contains(topic_id));
        let left = left.or_else(|| {
            let mut deleted = self.deleted.iter().copied();
            deleted.find(|&topic_id| is_nearly(text, topic_id))
        });
        match named {
            None => left.map(Identity::Stray).or_else(|| {
                let topic_id = said?;
                let known = self.image.topic(topic_id);
                Some(match known.is_some_and(|topic| *topic.name != *name) {
                    true => Identity::Stray(topic_id),
                    false => Identity::Unknown(topic_id),
                })
            }),
            Some(named) if is_nearly(text, named.topic_id) => Some(Identity::Flipped(named)),
            Some(named) => Some(left.map_or(Identity::Unclear(named), Identity::Stray)),
        }
    }
}

/// Whether this was the text of a topic's partitions, but for some flipped bits.
fn is_nearly(text: &[u8], topic_id: TopicId) -> bool {
    let written = encode_partition_metadata(topic_id).into_bytes();
    let flipped = text.iter().zip(&written).map(|(a, b)| (a ^ b).count_ones());
    text.len() == written.len() && flipped.sum::<u32>() <= FLIPPED_BITS_MAX
}

#[cfg(test)]
mod tests;
