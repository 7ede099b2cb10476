//! The state that results from replaying Kafka's metadata records.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::batch::{
    BatchIter, BatchView, ControlRecord, CrcCheck, Decompressor, Record as BatchRecord, RecordIter,
    ScanEnd,
};
use ringlog_protocol::types::{NodeId, Offset, PartitionIndex, ProducerId, TopicId};
use serde::Deserialize;

use super::record::{KraftError, Partition, PartitionChange, Record, decode_voters};
use super::security::KraftSecurity;
use crate::metadata::ConfigResourceType;

/// Largest payload of a batch when decompressed; Kafka does not compress these.
const RECORDS_SIZE_MAX: usize = 64 << 20;

/// `ControlRecordType.KRAFT_VOTERS`
const VOTERS: i16 = 6;

/// The relevant fields of Kafka's `quorum-state` file. Only its version 0 has the voters.
#[derive(Deserialize)]
struct QuorumState {
    #[serde(rename = "currentVoters")]
    current_voters: Option<Vec<StaticVoter>>,
}

#[derive(Deserialize)]
struct StaticVoter {
    #[serde(rename = "voterId")]
    voter_id: NodeId,
}

/// Kafka's metadata, built from a snapshot and the log records after it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KraftImage {
    pub(super) topics: BTreeMap<TopicId, Topic>,
    /// By resource type and name.
    pub(super) configs: BTreeMap<(i8, String), BTreeMap<String, String>>,
    pub(super) brokers: BTreeSet<NodeId>,
    /// The latest voters, from a leader change or a voters record (kraft.version 1, KIP-853).
    pub(super) voters: Vec<NodeId>,
    /// The snapshot has the voters, so those in the log before its end are outdated.
    snapshot_has_voters: bool,
    pub(super) security: KraftSecurity,
    pub(super) zk_migration: i8,
    pub(super) next_producer_id: ProducerId,
    /// The state to restore if the open metadata transaction is aborted.
    pub(super) before_transaction: Option<Box<KraftImage>>,
    /// The offset of the first log record that has not been replayed.
    next_offset: Offset,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) partitions: BTreeMap<PartitionIndex, Partition>,
}

impl KraftImage {
    /// Replays the whole batches at the start of `bytes`, the next part of a snapshot. Returns
    /// their size.
    pub fn replay_snapshot(&mut self, bytes: &[u8]) -> Result<usize, KraftError> {
        self.replay(bytes, |_, _| Ok(true))
    }

    /// Records that the snapshot covers all log records below this offset.
    pub fn end_snapshot(&mut self, end_offset: Offset) {
        self.next_offset = end_offset;
        self.snapshot_has_voters = !self.voters.is_empty();
    }

    /// Like [`KraftImage::replay_snapshot`], for the log. Skips the records that the snapshot
    /// covers, except for static voters (`controller.quorum.voters`), which a snapshot lacks.
    pub fn replay_log(&mut self, bytes: &[u8]) -> Result<usize, KraftError> {
        self.replay(bytes, |image, batch| {
            if batch.base_offset > image.next_offset {
                return Err(KraftError::Missing(image.next_offset));
            }
            let is_new = batch.last_offset() >= image.next_offset;
            Ok(is_new || batch.is_control() && !image.snapshot_has_voters)
        })
    }

    /// Applies the `quorum-state` file, after the log. It has the static voters even if the segment
    /// with the last election is gone.
    pub fn replay_quorum_state(&mut self, text: &str) -> Result<(), KraftError> {
        let state: QuorumState =
            serde_json::from_str(text).map_err(|_| KraftError::Invalid("quorum state"))?;
        if self.voters.is_empty() {
            let voters = state.current_voters.unwrap_or_default().into_iter();
            self.voters = voters.map(|voter| voter.voter_id).collect();
        }
        Ok(())
    }

    fn replay(
        &mut self,
        bytes: &[u8],
        is_wanted: impl Fn(&KraftImage, &BatchView<'_>) -> Result<bool, KraftError>,
    ) -> Result<usize, KraftError> {
        let mut decompressor = Decompressor::new();
        let mut batches = BatchIter::new(bytes, CrcCheck::Verify);
        for batch in batches.by_ref() {
            if is_wanted(self, &batch)? {
                self.replay_batch(&mut decompressor, &batch)?;
            }
        }
        match batches.end() {
            Some(ScanEnd::Corrupt(error)) => Err(KraftError::Batch(error)),
            _ => Ok(batches.position()),
        }
    }

    fn replay_batch(
        &mut self,
        decompressor: &mut Decompressor,
        batch: &BatchView<'_>,
    ) -> Result<(), KraftError> {
        let records = decompressor.records(batch, RECORDS_SIZE_MAX);
        let records = records.map_err(KraftError::Batch)?;
        // If a snapshot ends inside a batch, the records that it covers are not replayed again.
        let first = if batch.base_offset < self.next_offset {
            self.next_offset
        } else {
            batch.base_offset
        };
        for record in RecordIter::new(batch.header(), &records) {
            let record = record.map_err(KraftError::Batch)?;
            if batch.is_control() {
                self.apply_control(&record)?;
                continue;
            }
            if record.offset < first {
                continue;
            }
            let value = record.value.ok_or(KraftError::Invalid("null value"))?;
            self.apply(Record::decode(value)?)?;
        }
        self.next_offset = self.next_offset.max(batch.last_offset() + 1);
        Ok(())
    }

    fn apply_control(&mut self, record: &BatchRecord<'_>) -> Result<(), KraftError> {
        match ControlRecord::parse(record).map_err(KraftError::Batch)? {
            ControlRecord::LeaderChange(change) => self.voters = change.voters,
            ControlRecord::Other(VOTERS) => {
                self.voters = decode_voters(record.value.unwrap_or_default())?;
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, record: Record) -> Result<(), KraftError> {
        match record {
            Record::RegisterBroker(node_id) => drop(self.brokers.insert(node_id)),
            Record::UnregisterBroker(node_id) => drop(self.brokers.remove(&node_id)),
            Record::Topic { topic_id, name } => {
                let partitions = BTreeMap::new();
                self.topics.insert(topic_id, Topic { name, partitions });
            }
            Record::Partition {
                topic_id,
                partition,
                state,
            } => {
                let topic = self.topics.get_mut(&topic_id);
                let topic = topic.ok_or(KraftError::UnknownTopic(topic_id))?;
                topic.partitions.insert(partition, state);
            }
            Record::PartitionChange {
                topic_id,
                partition,
                change,
            } => {
                let topic = self.topics.get_mut(&topic_id);
                let state = topic.and_then(|topic| topic.partitions.get_mut(&partition));
                let unknown = KraftError::UnknownPartition {
                    topic_id,
                    partition,
                };
                state.ok_or(unknown)?.change(change);
            }
            Record::RemoveTopic(topic_id) => {
                let topic = self.topics.remove(&topic_id);
                let topic = topic.ok_or(KraftError::UnknownTopic(topic_id))?;
                self.configs
                    .remove(&(ConfigResourceType::Topic as i8, topic.name));
            }
            Record::Config {
                resource_type,
                resource,
                key,
                value,
            } => self.configure((resource_type, resource), key, value),
            Record::ProducerIds(next) => {
                self.next_producer_id = self.next_producer_id.max(next);
            }
            Record::Security(change) => self.security.apply(change),
            Record::ZkMigration(state) => self.zk_migration = state,
            Record::BeginTransaction | Record::EndTransaction | Record::AbortTransaction => {
                self.transaction(&record)?;
            }
            Record::Passing => {}
        }
        Ok(())
    }

    fn configure(&mut self, resource: (i8, String), key: String, value: Option<String>) {
        let values = self.configs.entry(resource.clone()).or_default();
        match value {
            Some(value) => values.insert(key, value),
            None => values.remove(&key),
        };
        if values.is_empty() {
            self.configs.remove(&resource);
        }
    }

    fn transaction(&mut self, record: &Record) -> Result<(), KraftError> {
        let before = self.before_transaction.take();
        match (record, before) {
            (Record::BeginTransaction, None) => {
                self.before_transaction = Some(Box::new(self.clone()));
            }
            (Record::EndTransaction, Some(_)) => {}
            (Record::AbortTransaction, Some(before)) => {
                *self = KraftImage {
                    next_offset: self.next_offset,
                    voters: std::mem::take(&mut self.voters),
                    ..*before
                };
            }
            _ => return Err(KraftError::Transaction),
        }
        Ok(())
    }
}

impl Partition {
    /// Kafka's `PartitionRegistration.merge`.
    fn change(&mut self, change: PartitionChange) {
        if let Some(leader) = change.leader {
            self.leader = leader;
            self.leader_epoch = self.leader_epoch.saturating_add(1);
        }
        self.partition_epoch = self.partition_epoch.saturating_add(1);
        for (own, new) in [
            (&mut self.replicas, change.replicas),
            (&mut self.removing_replicas, change.removing_replicas),
            (&mut self.adding_replicas, change.adding_replicas),
        ] {
            if let Some(new) = new {
                *own = new;
            }
        }
    }
}
