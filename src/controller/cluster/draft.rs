//! The entry that a decision is building.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ringlog_protocol::types::{KafkaErrorCode, Monotonic, PartitionIndex, TopicIdPartition};
use ringlog_state::metadata::{MetadataDelta, MetadataImage, MetadataRecord, PartitionImage};

use super::partition_change::PartitionChange;
use super::request::{ClusterDecision, ClusterReply, Rejection};

/// Collects changes, so that later steps of a decision see the earlier ones and each partition gets
/// at most one record.
pub(super) struct Draft {
    pub(super) now: Monotonic,
    /// The index that the entry will have.
    pub(super) index: u64,
    /// Includes the draft's changes to brokers and settings, but not those to partitions.
    pub(super) image: MetadataImage,
    pub(super) notices: Vec<String>,
    records: Vec<MetadataRecord>,
    partitions: BTreeMap<TopicIdPartition, PartitionChange>,
}

impl Draft {
    pub(super) fn new(image: &MetadataImage, now: Monotonic, index: u64) -> Draft {
        Draft {
            now,
            index,
            image: image.clone(),
            notices: Vec::new(),
            records: Vec::new(),
            partitions: BTreeMap::new(),
        }
    }

    /// Adds a record about a broker or a setting, and applies it to the draft's image.
    pub(super) fn apply(&mut self, record: MetadataRecord) -> Result<(), Rejection> {
        self.image
            .apply(&record, &mut MetadataDelta::default())
            .map_err(|error| Rejection::invalid(error.to_string()))?;
        self.records.push(record);
        Ok(())
    }

    /// Adds records that no later step depends on.
    pub(super) fn append(&mut self, records: Vec<MetadataRecord>) {
        self.records.extend(records);
    }

    pub(super) fn has_touched(&self, of: TopicIdPartition) -> bool {
        self.partitions.contains_key(&of)
    }

    /// Edits a partition and restores its invariants. Returns `None` if it does not exist.
    pub(super) fn change<T>(
        &mut self,
        of: TopicIdPartition,
        edit: impl FnOnce(&mut PartitionChange, &MetadataImage) -> T,
    ) -> Option<T> {
        let change = match self.partitions.entry(of) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(PartitionChange::new(&self.image, of)?),
        };
        let result = edit(change, &self.image);
        change.settle(&self.image);
        Some(result)
    }

    pub(super) fn finish(mut self, reply: ClusterReply) -> Result<ClusterDecision, Rejection> {
        for (of, change) in self.partitions {
            let written = change.write_records(&self.image, &mut self.records);
            written.ok_or_else(|| {
                let name = partition_name(&self.image, of);
                let message = format!("An epoch of partition {name} has reached its maximum.");
                Rejection::of(KafkaErrorCode::UNKNOWN_SERVER_ERROR, message)
            })?;
        }
        Ok(ClusterDecision {
            records: self.records,
            reply,
            notices: self.notices,
        })
    }
}

/// Returns all partitions, by topic name and number.
pub(super) fn all_partitions(
    image: &MetadataImage,
) -> impl Iterator<Item = (TopicIdPartition, &PartitionImage)> {
    image.topics().flat_map(|topic| {
        let numbered = topic.partitions.iter().zip(0 as PartitionIndex..);
        numbered.map(move |(state, partition)| {
            let of = TopicIdPartition {
                topic_id: topic.topic_id,
                partition,
            };
            (of, state)
        })
    })
}

/// Formats a partition as `topic-0`.
pub(super) fn partition_name(image: &MetadataImage, of: TopicIdPartition) -> String {
    match image.topic(of.topic_id) {
        Some(topic) => format!("{}-{}", topic.name, of.partition),
        None => format!("{}-{}", of.topic_id, of.partition),
    }
}
