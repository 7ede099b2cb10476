//! Acquired records, and their extraction from a ShareFetch response.

use std::cell::Cell;
use std::fmt;
use std::ops::Deref;
use std::rc::Rc;

use ringlog_protocol::batch::{CrcCheck, Decompressor};
use ringlog_protocol::messages::share_fetch_response::PartitionData;
use ringlog_protocol::types::{Offset, TopicIdPartition, TopicPartition};

use super::acknowledgements::{AcknowledgeType, GAP, Run};
use super::session::Session;
use crate::consumer::record::{ConsumerRecord, Cursor};
use crate::error::ClientError;
use crate::fetcher::FetchedPartition;

/// A record that a [`ShareConsumer`](super::ShareConsumer) holds until it is acknowledged or its
/// lock expires. It dereferences to its [`ConsumerRecord`].
pub struct ShareRecord {
    pub record: ConsumerRecord,
    /// 1 for the first delivery.
    pub delivery_count: i16,
    pub(super) source: Rc<Source>,
    /// A copy that the application cannot change.
    pub(super) acquired_offset: Offset,
    pub(super) is_acknowledged: Cell<bool>,
}

impl Deref for ShareRecord {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

impl fmt::Debug for ShareRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareRecord")
            .field("record", &self.record)
            .field("delivery_count", &self.delivery_count)
            .finish_non_exhaustive()
    }
}

/// The partition and the share session in which records were acquired.
pub(super) struct Source {
    pub(super) session: Rc<Session>,
    /// The value of [`Session::generation`] at that time.
    pub(super) generation: u64,
    pub(super) key: TopicIdPartition,
    pub(super) partition: TopicPartition,
}

/// Appends the acquired records of one partition to `records`, and acknowledges the other acquired
/// offsets as gaps. After corrupt data it releases the remaining offsets instead, so that nothing
/// unread is finished before it reaches the delivery count limit.
pub(super) fn extract(
    source: &Rc<Source>,
    mut data: PartitionData,
    crc_check: CrcCheck,
    decompressor: &mut Decompressor,
    records: &mut Vec<ShareRecord>,
) -> Result<(), ClientError> {
    let bytes = data.records.unwrap_or_default();
    let size = bytes.len();
    let (fetched, mut error) = FetchedPartition::from_batches(&source.partition, bytes, crc_check);
    let mut cursor = Cursor::new(&fetched);
    let mut is_complete = fetched.records.len() == size;
    data.acquired_records
        .sort_by_key(|range| range.first_offset);
    for range in &data.acquired_records {
        let skip = |first: Offset, last: Offset, kind: i8| {
            if first <= last {
                source.acknowledge(Run { first, last, kind });
            }
        };
        let mut next = range.first_offset;
        loop {
            let record = match cursor.read(decompressor) {
                Ok(Some(record)) if record.offset < next => continue,
                Ok(Some(record)) => record,
                Ok(None) => break,
                Err(fault) => {
                    error = Some(ClientError::Corrupt {
                        subject: format!("{} at offset {next}", source.partition).into(),
                        reason: fault.to_string().into(),
                    });
                    is_complete = false;
                    cursor.skip_rest();
                    break;
                }
            };
            if record.offset > range.last_offset {
                cursor.held_back = Some(record);
                break;
            }
            skip(next, record.offset.saturating_sub(1), GAP);
            next = record.offset.saturating_add(1);
            records.push(ShareRecord {
                acquired_offset: record.offset,
                record,
                delivery_count: range.delivery_count,
                source: Rc::clone(source),
                is_acknowledged: Cell::new(false),
            });
        }
        let is_gap = is_complete || cursor.held_back.is_some();
        let kind = if is_gap {
            GAP
        } else {
            AcknowledgeType::Release as i8
        };
        skip(next, range.last_offset, kind);
    }
    error.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use ringlog_protocol::batch::{BatchBuilder, BatchOptions};
    use ringlog_protocol::messages::share_fetch_response::AcquiredRecords;
    use ringlog_protocol::types::TopicId;

    use super::*;

    const RELEASE: i8 = AcknowledgeType::Release as i8;

    /// The offsets of the records, the automatic acknowledgements, and whether the data was valid.
    type Extracted = (Vec<Offset>, Vec<(Offset, Offset, i8)>, bool);

    /// Returns batches with the offsets 0 to 2 and 6 to 8.
    fn batches() -> Vec<u8> {
        let batch = |base_offset| {
            let options = BatchOptions {
                base_offset,
                ..BatchOptions::default()
            };
            let mut builder = BatchBuilder::new(options, 0);
            for _ in 0..3 {
                builder.append(1000, None, Some(&b"value"[..]), &[]);
            }
            builder.close().to_vec()
        };
        [batch(0), batch(6)].concat()
    }

    /// Extracts a response that acquires the offsets 1 to 4 and 7 to 10.
    fn extracted(bytes: Vec<u8>) -> Extracted {
        let source = Rc::new(Source {
            session: Rc::default(),
            generation: 0,
            key: TopicIdPartition {
                topic_id: TopicId::ZERO,
                partition: 0,
            },
            partition: TopicPartition::new("t", 0),
        });
        let acquired = [(7, 10), (1, 4)].map(|(first, last)| {
            let range = AcquiredRecords::default().with_first_offset(first);
            range.with_last_offset(last)
        });
        let data = PartitionData::default()
            .with_records(Some(bytes.into()))
            .with_acquired_records(acquired.to_vec());
        let (mut decompressor, mut records) = (Decompressor::new(), Vec::new());
        let result = extract(
            &source,
            data,
            CrcCheck::Verify,
            &mut decompressor,
            &mut records,
        );
        let runs = source
            .session
            .pending
            .take()
            .into_values()
            .flat_map(|it| it.runs);
        let runs = runs.map(|run| (run.first, run.last, run.kind)).collect();
        (
            records.iter().map(|it| it.offset).collect(),
            runs,
            result.is_ok(),
        )
    }

    #[test]
    fn only_acquired_records_are_returned_and_missing_offsets_are_gaps() {
        let expected = (vec![1, 2, 7, 8], vec![(3, 4, GAP), (9, 10, GAP)], true);
        assert_eq!(extracted(batches()), expected);
    }

    #[test]
    fn offsets_after_corrupt_or_truncated_data_are_released() {
        let (mut corrupt, mut truncated) = (batches(), batches());
        *corrupt.last_mut().unwrap() ^= 1;
        truncated.pop();
        for (bytes, is_valid) in [(corrupt, false), (truncated, true)] {
            let released = vec![(3, 4, RELEASE), (7, 10, RELEASE)];
            assert_eq!(extracted(bytes), (vec![1, 2], released, is_valid));
        }
    }
}
