//! Control records, which brokers write into a log between the data. Key: version i16, type i16. A
//! control batch holds one of them (KIP-98, KIP-595).

use bytes::{BufMut, Bytes};

use super::builder::{BatchBuilder, BatchOptions};
use super::error::BatchError;
use super::header::{NO_SEQUENCE, Producer};
use super::record::Record;
use super::validate::ValidatedBatch;
use crate::types::{ByteReader, NodeId, ProducerEpoch, ProducerId, ReadFault, Timestamp};

const KEY_VERSION: i16 = 0;
const END_TRANSACTION_VERSION: i16 = 0;

/// Most voters that a leader change is read with: far above any quorum, far below memory.
const VOTERS_MAX: usize = 1024;

const ABORT: i16 = 0;
const COMMIT: i16 = 1;
const LEADER_CHANGE: i16 = 2;

/// Ringlog's own type, "RL": the partition forgets its producers. Clients skip it.
const PRODUCER_RESET: i16 = 0x524c;

/// The contents of a control record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ControlRecord {
    /// The transaction of the batch's producer ended (Kafka's EndTransactionMarker).
    EndTransaction {
        is_commit: bool,
        coordinator_epoch: i32,
    },
    LeaderChange(LeaderChange),
    /// A type that this version does not read: snapshot headers and footers, KRaft's voters.
    Other(i16),
}

/// Ends a producer's transaction on a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionMarker {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// The leader epoch of the coordinator's partition, or -1 from an administrator.
    pub coordinator_epoch: i32,
    pub is_commit: bool,
    /// `producer_epoch` is above that of the transaction's batches, as it always is with
    /// `transaction.version=2`. This is not stored in the log.
    pub is_epoch_bumped: bool,
}

impl TransactionMarker {
    /// Returns the control batch that stores this marker.
    pub fn batch(&self, now: Timestamp) -> ValidatedBatch {
        self.builder(now).close_validated()
    }

    /// Returns the bytes of [`TransactionMarker::batch`].
    pub fn bytes(&self, now: Timestamp) -> Bytes {
        self.builder(now).close()
    }

    fn builder(&self, now: Timestamp) -> BatchBuilder {
        let record = ControlRecord::EndTransaction {
            is_commit: self.is_commit,
            coordinator_epoch: self.coordinator_epoch,
        };
        let options = BatchOptions {
            producer: Some(Producer {
                id: self.producer_id,
                epoch: self.producer_epoch,
                base_sequence: NO_SEQUENCE,
            }),
            is_transactional: true,
            ..BatchOptions::default()
        };
        control_builder(&record, now.max(0), options)
    }
}

/// A quorum's leader and its election (Kafka's LeaderChangeMessage; of version 1 the directory ids
/// are left out).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LeaderChange {
    pub leader_id: NodeId,
    pub voters: Vec<NodeId>,
    pub granting_voters: Vec<NodeId>,
}

impl ControlRecord {
    #[doc(hidden)]
    pub const PRODUCER_RESET: ControlRecord = ControlRecord::Other(PRODUCER_RESET);

    /// Reads the only record of a control batch; [`BatchError::ControlRecord`].
    pub fn parse(record: &Record<'_>) -> Result<ControlRecord, BatchError> {
        let mut key = Reader(record.key.unwrap_or_default());
        if key.i16()? < 0 {
            return Err(BatchError::ControlRecord("negative key version"));
        }
        let control_type = key.i16()?;
        let mut value = Reader(record.value.unwrap_or_default());
        match control_type {
            ABORT | COMMIT => {
                if value.i16()? < 0 {
                    return Err(BatchError::ControlRecord("negative marker version"));
                }
                Ok(ControlRecord::EndTransaction {
                    is_commit: control_type == COMMIT,
                    coordinator_epoch: value.i32()?,
                })
            }
            LEADER_CHANGE => value.leader_change().map(ControlRecord::LeaderChange),
            other => Ok(ControlRecord::Other(other)),
        }
    }

    fn key(&self) -> [u8; 4] {
        let control_type = match self {
            ControlRecord::EndTransaction { is_commit, .. } => i16::from(*is_commit),
            ControlRecord::LeaderChange(_) => LEADER_CHANGE,
            ControlRecord::Other(control_type) => *control_type,
        };
        let mut key = [0; 4];
        key[..2].copy_from_slice(&KEY_VERSION.to_be_bytes());
        key[2..].copy_from_slice(&control_type.to_be_bytes());
        key
    }

    fn value(&self) -> Vec<u8> {
        let mut value = Vec::new();
        match self {
            ControlRecord::EndTransaction {
                coordinator_epoch, ..
            } => {
                value.put_i16(END_TRANSACTION_VERSION);
                value.put_i32(*coordinator_epoch);
            }
            ControlRecord::LeaderChange(change) => {
                value.put_i16(0);
                value.put_i32(change.leader_id);
                for voters in [&change.voters, &change.granting_voters] {
                    put_unsigned(&mut value, voters.len() as u32 + 1);
                    for &voter in voters {
                        value.put_i32(voter);
                        value.put_u8(0);
                    }
                }
                value.put_u8(0);
            }
            ControlRecord::Other(PRODUCER_RESET) => value.put_i16(0),
            ControlRecord::Other(_) => panic!("a control record that is not understood"),
        }
        value
    }
}

/// Builds a batch with this one control record. For a transaction marker, `options` must have the
/// producer without a sequence, and `is_transactional`.
pub fn control_batch(record: &ControlRecord, timestamp: Timestamp, options: BatchOptions) -> Bytes {
    control_builder(record, timestamp, options).close()
}

/// Returns the batch that ends a mirrored log at its promotion.
pub fn producer_reset_batch(now: Timestamp) -> Bytes {
    control_batch(
        &ControlRecord::PRODUCER_RESET,
        now.max(0),
        BatchOptions::default(),
    )
}

fn control_builder(
    record: &ControlRecord,
    timestamp: Timestamp,
    options: BatchOptions,
) -> BatchBuilder {
    let options = BatchOptions {
        is_control: true,
        ..options
    };
    let mut builder = BatchBuilder::new(options, 128);
    builder.append(timestamp, Some(&record.key()), Some(&record.value()), &[]);
    builder
}

struct Reader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> for Reader<'a> {
    type Error = BatchError;

    fn rest(&mut self) -> &mut &'a [u8] {
        &mut self.0
    }

    fn error(&self, fault: ReadFault) -> BatchError {
        match fault {
            ReadFault::Truncated => BatchError::ControlRecord("truncated record"),
            ReadFault::LongVarint => BatchError::ControlRecord("varint is too long"),
        }
    }
}

impl Reader<'_> {
    fn leader_change(&mut self) -> Result<LeaderChange, BatchError> {
        let version = self.i16()?;
        if !(0..=1).contains(&version) {
            return Err(BatchError::ControlRecord(
                "unknown leader change message version",
            ));
        }
        let leader_id = self.i32()?;
        let voters = self.voters(version)?;
        let granting_voters = self.voters(version)?;
        self.tagged_fields(|_, _| Ok(()))?;
        Ok(LeaderChange {
            leader_id,
            voters,
            granting_voters,
        })
    }

    fn voters(&mut self, version: i16) -> Result<Vec<NodeId>, BatchError> {
        let count = (self.unsigned()? as usize).saturating_sub(1);
        if count > VOTERS_MAX {
            return Err(BatchError::ControlRecord("too many voters"));
        }
        let mut voters = Vec::with_capacity(count);
        for _ in 0..count {
            voters.push(self.i32()?);
            if version >= 1 {
                self.take(16)?;
            }
            self.tagged_fields(|_, _| Ok(()))?;
        }
        Ok(voters)
    }
}

fn put_unsigned(out: &mut Vec<u8>, mut value: u32) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[cfg(test)]
mod tests;
