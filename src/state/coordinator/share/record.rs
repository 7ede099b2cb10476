//! Kafka's record formats for `__share_group_state`: ShareSnapshot and ShareUpdate, version 0.

use ringlog_protocol::types::{ByteReader, Timestamp, TopicId, TopicIdPartition};

use super::request::SharePartitionKey;
use super::state::{ShareState, StateBatch};
use crate::coordinator::machine::{Record, Unreadable};
use crate::coordinator::wire::{Reader, Writer};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

/// The value of a ShareSnapshot record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Snapshot {
    pub(super) snapshot_epoch: i32,
    pub(super) created_at: Timestamp,
    pub(super) written_at: Timestamp,
    pub(super) state: ShareState,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Change {
    Snapshot(Snapshot),
    /// An update has no state epoch; it is -1 here.
    Update(ShareState),
    Tombstone,
}

fn record(record_type: i16, of: &SharePartitionKey, value: Option<Writer>) -> Record {
    let mut key = Writer::new(record_type, false);
    key.string(&of.group_id);
    key.raw(&of.partition.topic_id.0);
    key.i32(of.partition.partition);
    Record {
        key: key.finish(),
        value: value.map(Writer::finish),
    }
}

pub(super) fn snapshot(key: &SharePartitionKey, snapshot: &Snapshot) -> Record {
    let mut value = Writer::new(0, true);
    value.i32(snapshot.snapshot_epoch);
    value.i32(snapshot.state.state_epoch);
    value.i32(snapshot.state.leader_epoch);
    value.i64(snapshot.state.start_offset);
    value.i64(snapshot.created_at);
    value.i64(snapshot.written_at);
    write_batches(&mut value, &snapshot.state.batches);
    value.end();
    record(SNAPSHOT, key, Some(value))
}

/// Encodes the changed `batches`, with the leader epoch and the start offset of `current`.
pub(super) fn update(
    key: &SharePartitionKey,
    current: &Snapshot,
    batches: &[StateBatch],
) -> Record {
    let mut value = Writer::new(0, true);
    value.i32(current.snapshot_epoch);
    value.i32(current.state.leader_epoch);
    value.i64(current.state.start_offset);
    write_batches(&mut value, batches);
    value.end();
    record(UPDATE, key, Some(value))
}

pub(super) fn tombstone(key: &SharePartitionKey) -> Record {
    record(SNAPSHOT, key, None)
}

fn write_batches(value: &mut Writer, batches: &[StateBatch]) {
    value.length(batches.len());
    for batch in batches {
        value.i64(batch.first_offset);
        value.i64(batch.last_offset);
        value.raw(&batch.delivery_state.to_be_bytes());
        value.raw(&batch.delivery_count.to_be_bytes());
        value.end();
    }
}

pub(super) fn decode(
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<(SharePartitionKey, Change), Unreadable> {
    let (mut key, record_type) = Reader::key(key)?;
    let change = match (record_type, value) {
        (SNAPSHOT, None) => Change::Tombstone,
        (SNAPSHOT, Some(value)) => Change::Snapshot(decode_snapshot(value)?),
        (UPDATE, Some(value)) => Change::Update(decode_update(value)?),
        _ => return Err(Unreadable("the record type is not supported")),
    };
    let key = SharePartitionKey {
        group_id: key.string()?,
        partition: TopicIdPartition {
            topic_id: TopicId(key.raw()?),
            partition: key.i32()?,
        },
    };
    Ok((key, change))
}

fn decode_snapshot(bytes: &[u8]) -> Result<Snapshot, Unreadable> {
    let (mut value, _) = Reader::value(bytes, 0)?;
    let (snapshot_epoch, state_epoch) = (value.i32()?, value.i32()?);
    let (leader_epoch, start_offset) = (value.i32()?, value.i64()?);
    Ok(Snapshot {
        snapshot_epoch,
        created_at: value.i64()?,
        written_at: value.i64()?,
        state: ShareState {
            state_epoch,
            leader_epoch,
            start_offset,
            batches: read_batches(&mut value)?,
            finished_count: -1,
        },
    })
}

fn decode_update(bytes: &[u8]) -> Result<ShareState, Unreadable> {
    let (mut value, _) = Reader::value(bytes, 0)?;
    let _snapshot_epoch = value.i32()?;
    Ok(ShareState {
        state_epoch: -1,
        leader_epoch: value.i32()?,
        start_offset: value.i64()?,
        batches: read_batches(&mut value)?,
        finished_count: -1,
    })
}

/// Omits batches with an invalid range, which Kafka stores without checking them.
fn read_batches(value: &mut Reader<'_>) -> Result<Vec<StateBatch>, Unreadable> {
    let mut batches = value.array(|value| {
        let batch = StateBatch {
            first_offset: value.i64()?,
            last_offset: value.i64()?,
            delivery_state: i8::from_be_bytes(value.raw()?),
            delivery_count: i16::from_be_bytes(value.raw()?),
        };
        value.end()?;
        Ok(batch)
    })?;
    batches.retain(StateBatch::is_valid);
    Ok(batches)
}
