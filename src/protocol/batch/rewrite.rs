//! Rewrites a stored batch with fewer records, for compaction.
//!
//! The offset range, leader epoch, producer and sequence stay as they were, so that consumers and
//! producer state see the same batch boundaries.

use std::ops::Range;

use super::compression::{Codec, Compression, DECOMPRESSED_SIZE_MAX};
use super::error::BatchError;
use super::header::{
    BatchHeader, HEADER_SIZE, LOG_OVERHEAD, NO_SEQUENCE, NO_TIMESTAMP, TimestampType,
};
use super::record::{Record, RecordParts};
use crate::types::{LeaderEpoch, Offset, Timestamp};

/// The largest batch that recovery reads.
const BATCH_SIZE_MAX: usize = 1 << 30;

/// Appends a batch with the header of `original` and only `records`, in the original's codec.
/// Without records the result is an uncompressed header.
///
/// A `delete_horizon` replaces the base timestamp (KIP-534). This lengthens the timestamp deltas,
/// so a batch at a size limit can exceed it, which is an error.
pub fn write_retained<'a>(
    original: &BatchHeader,
    records: impl Iterator<Item = Record<'a>>,
    delete_horizon: Option<Timestamp>,
    out: &mut Vec<u8>,
) -> Result<(), BatchError> {
    let (mut payload, mut headers) = (Vec::new(), Vec::new());
    let (mut base_timestamp, mut max_timestamp) = (delete_horizon, None);
    let mut header = BatchHeader {
        record_count: 0,
        ..*original
    };
    for record in records {
        let base = *base_timestamp.get_or_insert(record.timestamp);
        headers.clear();
        headers.extend(record.headers);
        let parts = RecordParts {
            offset_delta: (record.offset - original.base_offset) as i32,
            timestamp_delta: record.timestamp.wrapping_sub(base),
            key: record.key,
            value: record.value,
            headers: &headers,
        };
        parts.write(&mut payload);
        max_timestamp = max_timestamp.max(Some(record.timestamp));
        header.record_count += 1;
    }
    let codec = match header.record_count {
        0 => Codec::None,
        _ => original.codec()?,
    };
    if codec != Codec::None && payload.len() > DECOMPRESSED_SIZE_MAX {
        return Err(BatchError::DecompressedTooLarge(DECOMPRESSED_SIZE_MAX));
    }
    header.attributes = BatchHeader::attributes_of(
        codec,
        original.timestamp_type(),
        original.is_transactional(),
        original.is_control(),
    );
    header.base_timestamp = base_timestamp.unwrap_or(NO_TIMESTAMP);
    header.max_timestamp = max_timestamp.unwrap_or(original.max_timestamp);
    if delete_horizon.is_some() {
        header.mark_delete_horizon();
    }
    let start = out.len();
    out.resize(start + HEADER_SIZE, 0);
    Compression::from(codec).compress(&payload, out);
    let size = out.len() - start;
    if size > BATCH_SIZE_MAX {
        let max = BATCH_SIZE_MAX;
        return Err(BatchError::TooLarge { size, max });
    }
    header.batch_length = (size - LOG_OVERHEAD) as i32;
    header.seal(&mut out[start..]);
    Ok(())
}

/// Appends a batch without records or producer that has the offsets and leader epoch of `original`.
pub fn write_placeholder(original: &BatchHeader, out: &mut Vec<u8>) -> Result<(), BatchError> {
    let header = BatchHeader {
        attributes: 0,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: NO_SEQUENCE,
        ..*original
    };
    write_retained(&header, std::iter::empty(), None, out)
}

/// Returns a batch without records or producer that occupies one offset.
pub fn empty_batch(
    offset: Offset,
    leader_epoch: LeaderEpoch,
    max_timestamp: Timestamp,
) -> [u8; HEADER_SIZE] {
    let mut header = BatchHeader {
        base_offset: offset,
        batch_length: (HEADER_SIZE - LOG_OVERHEAD) as i32,
        partition_leader_epoch: leader_epoch,
        crc: 0,
        attributes: BatchHeader::attributes_of(
            Codec::None,
            TimestampType::CreateTime,
            false,
            false,
        ),
        last_offset_delta: 0,
        base_timestamp: NO_TIMESTAMP,
        max_timestamp,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: NO_SEQUENCE,
        record_count: 0,
    };
    let mut bytes = [0; HEADER_SIZE];
    header.seal(&mut bytes);
    bytes
}

/// Like [`empty_batch`], for up to 2^31 offsets.
pub fn gap_batch(offsets: Range<Offset>, leader_epoch: LeaderEpoch) -> [u8; HEADER_SIZE] {
    let mut bytes = empty_batch(offsets.start, leader_epoch, NO_TIMESTAMP);
    let mut header = BatchHeader::parse(&bytes).expect("it is a batch");
    let delta = i32::try_from(offsets.end - 1 - offsets.start);
    header.last_offset_delta = delta.expect("the offsets fit in a batch");
    header.seal(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;
    use crate::batch::{
        BatchBuilder, BatchOptions, BatchView, Decompressor, Header, Producer, RecordIter,
    };

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(34), ..Config::default() })]

        #[test]
        fn retained_records_and_the_batch_identity_do_not_change(
            specs in prop::collection::vec((-1..1i64 << 50, any::<bool>(), any::<bool>()), 1..12),
            codec in prop::sample::select(Codec::ALL.to_vec()),
            log_append_time in prop::option::of(0..1i64 << 50),
            horizon in prop::option::of(prop_oneof![0..1i64 << 50, Just(i64::MAX)]),
        ) {
            let producer = Some(Producer { id: 7, epoch: 2, base_sequence: 40 });
            let options = BatchOptions {
                base_offset: 100,
                partition_leader_epoch: 3,
                compression: codec.into(),
                log_append_time,
                producer,
                ..BatchOptions::default()
            };
            let mut builder = BatchBuilder::new(options, 0);
            for &(timestamp, has_value, _) in &specs {
                let value = has_value.then_some(&b"value"[..]);
                builder.append(timestamp, Some(b"key"), value, &[Header { key: b"h", value }]);
            }
            let (bytes, mut decompressor) = (builder.close(), Decompressor::new());
            let before = BatchView::parse(&bytes).unwrap();
            let payload = decompressor.records(&before, usize::MAX).unwrap();
            let all = RecordIter::new(&before, &payload).map(Result::unwrap).zip(&specs);
            let kept: Vec<_> = all.filter(|(_, spec)| spec.2).map(|(record, _)| record).collect();
            let mut out = vec![1, 2, 3];
            write_retained(&before, kept.iter().copied(), horizon, &mut out).unwrap();

            let after = BatchView::parse(&out[3..]).unwrap();
            after.check_crc().unwrap();
            let payload = decompressor.records(&after, usize::MAX).unwrap();
            let found: Vec<_> = RecordIter::new(&after, &payload).map(Result::unwrap).collect();
            prop_assert_eq!(&found, &kept);
            let offsets = |batch: &BatchHeader| batch.base_offset..batch.next_offset();
            prop_assert_eq!(offsets(&after), offsets(&before));
            prop_assert_eq!((after.producer(), after.partition_leader_epoch), (producer, 3));
            prop_assert_eq!(after.delete_horizon_ms(), horizon);
            prop_assert_eq!(after.codec(), Ok(if kept.is_empty() { Codec::None } else { codec }));
            let latest = kept.iter().map(|record| record.timestamp).max();
            prop_assert_eq!(after.max_timestamp, latest.unwrap_or(before.max_timestamp));
        }
    }
}
