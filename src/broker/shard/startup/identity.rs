//! Determines which partition a directory belongs to.
//!
//! `partition.metadata` has the topic ID, but Kafka's format has no checksum, so a flipped bit
//! yields another ID. An ID that the metadata lacks therefore proves nothing by itself. The ID of a
//! deleted topic was known once. An ID that was never known, under the name of an expected
//! partition, means corruption; Kafka would rename the directory and recreate the partition.
//!
//! A partition's directory is created only after the record that creates the partition is durable,
//! so a torn write cannot lose that record. A completely unknown partition thus means that the
//! metadata log is corrupt or was restored from an older copy, or that an operator has put the
//! directory there.

use std::collections::BTreeSet;

use ringlog_log_state::{decode_partition_metadata, encode_partition_metadata};
use ringlog_protocol::types::{PartitionIndex, TopicId, TopicIdPartition};
use ringlog_state::metadata::MetadataImage;

/// The most bits by which a corrupt file may differ from the original. Topic IDs are random, so the
/// files of two topics differ in dozens of bits.
const FLIPPED_BITS_MAX: u32 = 8;

/// The topics that are known at startup.
pub(in crate::shard) struct KnownTopics<'a> {
    pub(in crate::shard) image: &'a MetadataImage,
    /// The IDs of all topics that were ever deleted.
    pub(in crate::shard) deleted: &'a BTreeSet<TopicId>,
    pub(in crate::shard) is_cluster: bool,
}

/// The identity of a partition's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::shard) enum Identity {
    /// A partition that the metadata assigns to this node.
    Known(TopicIdPartition),
    /// Like `Known`, but `partition.metadata` has some flipped bits.
    Flipped(TopicIdPartition),
    /// The remains of a deleted topic, or a partition that was copied or renamed to another topic's
    /// name.
    Stray(TopicId),
    /// A partition that the metadata log has never had, or has lost.
    Unknown(TopicId),
    /// The directory has this partition's name, but its `partition.metadata` contradicts that and
    /// cannot be right.
    Unclear(TopicIdPartition),
}

impl KnownTopics<'_> {
    /// Identifies the directory of partition `index` of topic `name` from the text of its
    /// `partition.metadata`. Returns `None` if neither the name nor the text identifies anything.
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
        // The name must match too, because a log is opened by its topic's name.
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
                Some(if known.is_some_and(|topic| *topic.name != *name) {
                    Identity::Stray(topic_id)
                } else {
                    Identity::Unknown(topic_id)
                })
            }),
            Some(named) if is_nearly(text, named.topic_id) => Some(Identity::Flipped(named)),
            Some(named) => Some(left.map_or(Identity::Unclear(named), Identity::Stray)),
        }
    }
}

/// Returns whether `text` is this topic's `partition.metadata`, apart from a few flipped bits.
fn is_nearly(text: &[u8], topic_id: TopicId) -> bool {
    let written = encode_partition_metadata(topic_id).into_bytes();
    let flipped = text.iter().zip(&written).map(|(a, b)| (a ^ b).count_ones());
    text.len() == written.len() && flipped.sum::<u32>() <= FLIPPED_BITS_MAX
}

#[cfg(test)]
mod tests;
