//! One record of Kafka's metadata.

use ringlog_protocol::types::{
    ByteReader, LeaderEpoch, NodeId, PartitionIndex, ProducerId, TopicId,
};

use super::reader::Reader;
use super::security::SecurityChange;

const FRAME_VERSION: u32 = 1;

/// The tagged fields of a PartitionChangeRecord that matter.
const CHANGED_LEADER: u32 = 1;
const CHANGED_REPLICAS: u32 = 2;
const CHANGED_REMOVING: u32 = 3;
const CHANGED_ADDING: u32 = 4;

/// Why bytes are not a supported Kafka metadata record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KraftError {
    #[error("a record ends in the middle of a field")]
    Truncated,
    #[error("a record has {0} bytes after its last field")]
    TrailingBytes(usize),
    #[error("unknown record frame version {0}, possibly from a newer Kafka release")]
    UnknownFrame(u32),
    #[error("unknown record type {0}, possibly from a newer Kafka release")]
    UnknownType(u32),
    #[error("unknown version {version} of record type {kind}, possibly from a newer Kafka release")]
    UnknownVersion { kind: u32, version: u32 },
    #[error("invalid {0} in a record")]
    Invalid(&'static str),
    #[error("a record refers to unknown topic id {0}")]
    UnknownTopic(TopicId),
    #[error("a record changes partition {partition} of topic id {topic_id}, which does not exist")]
    UnknownPartition {
        topic_id: TopicId,
        partition: PartitionIndex,
    },
    #[error("records are missing starting at offset {0}")]
    Missing(i64),
    #[error("corrupt batch: {0}")]
    Batch(ringlog_protocol::batch::BatchError),
    #[error("a metadata transaction begins or ends out of order")]
    Transaction,
}

/// A partition's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Partition {
    pub(super) replicas: Vec<NodeId>,
    pub(super) removing_replicas: Vec<NodeId>,
    pub(super) adding_replicas: Vec<NodeId>,
    pub(super) leader: NodeId,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) partition_epoch: i32,
}

/// A change to a partition. Each one increments the partition epoch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct PartitionChange {
    /// A new leader, the same one or none: in each case a new leader epoch.
    pub(super) leader: Option<NodeId>,
    pub(super) replicas: Option<Vec<NodeId>>,
    pub(super) removing_replicas: Option<Vec<NodeId>>,
    pub(super) adding_replicas: Option<Vec<NodeId>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Record {
    RegisterBroker(NodeId),
    UnregisterBroker(NodeId),
    Topic {
        topic_id: TopicId,
        name: String,
    },
    Partition {
        topic_id: TopicId,
        partition: PartitionIndex,
        state: Partition,
    },
    PartitionChange {
        topic_id: TopicId,
        partition: PartitionIndex,
        change: PartitionChange,
    },
    RemoveTopic(TopicId),
    Config {
        resource_type: i8,
        resource: String,
        key: String,
        value: Option<String>,
    },
    ProducerIds(ProducerId),
    Security(SecurityChange),
    ZkMigration(i8),
    BeginTransaction,
    EndTransaction,
    AbortTransaction,
    /// A record about the lifecycle of nodes or Kafka's features, which does not affect the
    /// directory's state.
    Passing,
}

impl Record {
    /// The record in `bytes`, which must hold it and nothing else.
    pub(super) fn decode(bytes: &[u8]) -> Result<Record, KraftError> {
        let mut input = Reader(bytes);
        let frame = input.unsigned()? as u32;
        if frame != FRAME_VERSION {
            return Err(KraftError::UnknownFrame(frame));
        }
        let kind = input.unsigned()? as u32;
        let version = input.unsigned()? as u32;
        let known = match kind {
            0 => 4,
            17 => 3,
            3 | 5 => 2,
            1 | 2 | 4 | 7..=12 | 14 | 15 | 18..=29 => 0,
            _ => return Err(KraftError::UnknownType(kind)),
        };
        if version > known {
            return Err(KraftError::UnknownVersion { kind, version });
        }
        let record = input.record(kind, version)?;
        match (&record, input.0.len()) {
            (Record::Passing | Record::RegisterBroker(_), _) | (_, 0) => Ok(record),
            (_, left) => Err(KraftError::TrailingBytes(left)),
        }
    }
}

/// The ids in a VotersRecord, a control record that has no frame.
pub(super) fn decode_voters(bytes: &[u8]) -> Result<Vec<NodeId>, KraftError> {
    let mut input = Reader(bytes);
    input.i16()?; // The version of the record, which is that of its fields, too.
    let voters = input.list(|voter| {
        let node_id = voter.i32()?;
        voter.id()?; // Of its directory.
        voter.list(|endpoint| {
            endpoint.string()?;
            endpoint.string()?;
            endpoint.i16()?;
            endpoint.tagged(|_, _| Ok(()))
        })?;
        voter.take(2 * size_of::<i16>())?; // The versions that it supports.
        voter.tagged(|_, _| Ok(()))?;
        voter.tagged(|_, _| Ok(()))?;
        Ok(node_id)
    })?;
    input.end()?;
    Ok(voters)
}

impl Reader<'_> {
    fn record(&mut self, kind: u32, version: u32) -> Result<Record, KraftError> {
        let record = match kind {
            // The fields after the ID, such as the endpoints, are not needed.
            0 => return Ok(Record::RegisterBroker(self.i32()?)),
            1 => {
                let node_id = self.i32()?;
                self.i64()?;
                Record::UnregisterBroker(node_id)
            }
            2 => {
                let name = self.string()?.to_owned();
                let topic_id = TopicId(self.id()?);
                Record::Topic { topic_id, name }
            }
            3 => return self.partition(version),
            4 => Record::Config {
                resource_type: self.i8()?,
                resource: self.string()?.to_owned(),
                key: self.string()?.to_owned(),
                value: self.optional_string()?.map(str::to_owned),
            },
            5 => return self.partition_change(),
            9 => Record::RemoveTopic(TopicId(self.id()?)),
            10 | 11 | 14 | 18 | 19 | 22 | 26 => Record::Security(self.security_change(kind)?),
            15 => {
                self.i32()?;
                self.i64()?;
                Record::ProducerIds(self.i64()?)
            }
            21 => Record::ZkMigration(self.i8()?),
            23 => Record::BeginTransaction,
            24 => Record::EndTransaction,
            25 => Record::AbortTransaction,
            _ => return Ok(Record::Passing),
        };
        self.end()?;
        Ok(record)
    }

    fn partition(&mut self, version: u32) -> Result<Record, KraftError> {
        let partition = self.i32()?;
        let topic_id = TopicId(self.id()?);
        let replicas = self.list(Reader::i32)?;
        self.list(Reader::i32)?; // The ISR: of one replica.
        let removing_replicas = self.list(Reader::i32)?;
        let adding_replicas = self.list(Reader::i32)?;
        let state = Partition {
            replicas,
            removing_replicas,
            adding_replicas,
            leader: self.i32()?,
            leader_epoch: self.i32()?,
            partition_epoch: self.i32()?,
        };
        if version >= 1 {
            self.list(Reader::id)?;
        }
        self.end()?;
        Ok(Record::Partition {
            topic_id,
            partition,
            state,
        })
    }

    fn partition_change(&mut self) -> Result<Record, KraftError> {
        let partition = self.i32()?;
        let topic_id = TopicId(self.id()?);
        let mut change = PartitionChange::default();
        self.tagged(|tag, mut field| {
            match tag {
                CHANGED_LEADER => change.leader = Some(field.i32()?),
                CHANGED_REPLICAS => change.replicas = field.optional_list(Reader::i32)?,
                CHANGED_REMOVING => change.removing_replicas = field.optional_list(Reader::i32)?,
                CHANGED_ADDING => change.adding_replicas = field.optional_list(Reader::i32)?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(Record::PartitionChange {
            topic_id,
            partition,
            change,
        })
    }
}
