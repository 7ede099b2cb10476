//! The workload's records. A header holds the record's ID, which determines its value.

use bytes::Bytes;
use ringlog_protocol::batch::{BatchBuilder, BatchOptions, Header, Record};
use ringlog_protocol::types::Timestamp;

use crate::cluster::checker::{PartitionRecords, RecordId, SentRecord};

fn value_of(id: RecordId, sent: SentRecord) -> Option<Vec<u8>> {
    (!sent.is_tombstone).then(|| id.to_be_bytes().repeat(id as usize * 7 % 40))
}

pub(super) fn encode(
    options: BatchOptions,
    now: Timestamp,
    records: &[(RecordId, SentRecord)],
) -> Bytes {
    let mut builder = BatchBuilder::new(options, 1 << 10);
    for &(id, sent) in records {
        let header = Header {
            key: b"id",
            value: Some(&id.to_be_bytes()),
        };
        let (key, value) = (sent.key.to_be_bytes(), value_of(id, sent));
        builder.append(now, Some(&key), value.as_deref(), &[header]);
    }
    builder.close()
}

/// Returns `None` unless a producer sent exactly this record to the partition.
pub(super) fn identify(record: &Record<'_>, records: &PartitionRecords) -> Option<RecordId> {
    let mut headers = record.headers;
    let id = RecordId::from_be_bytes(headers.next()?.value?.try_into().ok()?);
    let sent = records.sent(id)?;
    let has_key = record.key? == sent.key.to_be_bytes();
    (has_key && record.value == value_of(id, sent).as_deref()).then_some(id)
}
