//! Imitates a source with an old message format, which a simulated Ringlog cannot store.

use bytes::Bytes;
use ringlog_protocol::batch::{BatchIter, CrcCheck, HEAD_SIZE, NO_TIMESTAMP};

/// Gives magic 0 to the batches without timestamps.
pub(super) fn imitate_old_format(records: &[u8]) -> Bytes {
    let (mut changed, mut position) = (records.to_vec(), 0);
    for batch in BatchIter::new(records, CrcCheck::Skip) {
        if batch.record_count > 0 && batch.max_timestamp == NO_TIMESTAMP {
            changed[position + HEAD_SIZE] = 0;
        }
        position += batch.size_in_bytes();
    }
    changed.into()
}
