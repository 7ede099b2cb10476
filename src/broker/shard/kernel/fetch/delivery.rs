//! Small amounts of newly committed records, which an owner hands to the consumers that watch the
//! end of a partition. Their shards can then respond without a round trip to the owner.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use ringlog_protocol::batch::{BatchIter, CrcCheck};
use ringlog_protocol::types::{KafkaErrorCode, Offset};
use ringlog_storage::log::{ReadOutcome, ReadRequest};

use super::query::PartitionRead;
use super::ranges::copied;
use crate::shard::kernel::replicas::replica::Replica;

/// The most delivered bytes that wait for one connection, and that one response takes.
pub(crate) const DELIVERED_SIZE_MAX: usize = 32 << 10;
/// More records than this are not worth their copy.
const RECORDS_SIZE_MAX: usize = 16 << 10;
/// Fewer bytes are copied. This bounds the chunks of the tail cache that one response keeps.
const SHARED_SIZE_MIN: usize = 512;

/// The batches from `from` to the high watermark. Both isolation levels get the same result.
#[derive(Clone)]
pub(super) struct Delivery {
    pub(super) from: Offset,
    pub(super) high_watermark: Offset,
    log_start_offset: Offset,
    pub(super) records: Bytes,
    /// `records` keeps a chunk of the tail cache in memory.
    is_shared: bool,
    fetched: FetchedDeliveries,
}

/// The bytes of a replica's deliveries that responses have taken.
#[derive(Clone, Default)]
pub(in crate::shard) struct FetchedDeliveries(Arc<AtomicUsize>);

impl FetchedDeliveries {
    pub(in crate::shard) fn take_size(&self) -> usize {
        self.0.swap(0, Ordering::Relaxed)
    }
}

impl Delivery {
    /// Returns `None` if a fetch at `from` needs more than a small read of the leader's tail cache,
    /// or more than `size_max` bytes.
    pub(super) fn of(replica: &Replica, from: Offset, size_max: usize) -> Option<Delivery> {
        let size_max = size_max.min(RECORDS_SIZE_MAX);
        let (log, high_watermark) = (replica.log(), replica.high_watermark());
        if from >= high_watermark || log.state().last_stable_offset(high_watermark) < high_watermark
        {
            return None;
        }
        let request = ReadRequest {
            offset: from,
            size_max,
            end_bound: high_watermark,
        };
        let Ok(ReadOutcome::Batches(batches)) = log.read(request) else {
            return None;
        };
        if batches.next_offset != high_watermark || batches.size > size_max {
            return None;
        }
        let (records, is_shared) = shared_or_copied(batches.chunks, batches.size);
        // No transaction is open, so an aborted one that overlaps the records has its marker here.
        if BatchIter::new(&records, CrcCheck::Skip).any(|it| it.is_transactional()) {
            return None;
        }
        Some(Delivery {
            from,
            high_watermark,
            log_start_offset: replica.readable_start()?,
            records,
            is_shared,
            fetched: replica.state.fetched_deliveries.clone(),
        })
    }

    /// Copies the records if they keep other memory.
    pub(super) fn unshare(&mut self) {
        if std::mem::take(&mut self.is_shared) {
            self.records = Bytes::copy_from_slice(&self.records);
        }
    }

    /// What it counts against [`DELIVERED_SIZE_MAX`] while it waits.
    pub(super) fn memory_size(&self) -> usize {
        self.records.len() + size_of::<Delivery>()
    }
}

/// Returns `chunks` as one buffer, and whether it shares their memory.
fn shared_or_copied(mut chunks: Vec<Bytes>, size: usize) -> (Bytes, bool) {
    if chunks.len() == 1 && size >= SHARED_SIZE_MIN {
        (chunks.remove(0), true)
    } else {
        (copied(&chunks, 0, size), false)
    }
}

/// Joins consecutive deliveries into the result of a fetch, unless they exceed `size_max`.
pub(super) fn joined(deliveries: Vec<Delivery>, size_max: usize) -> Option<PartitionRead> {
    let size: usize = deliveries.iter().map(|it| it.records.len()).sum();
    let last = deliveries.last().filter(|_| size <= size_max)?;
    last.fetched.0.fetch_add(size, Ordering::Relaxed);
    Some(PartitionRead {
        high_watermark: last.high_watermark,
        last_stable_offset: last.high_watermark,
        log_start_offset: last.log_start_offset,
        quiet_from: Some(last.high_watermark),
        records: deliveries.into_iter().map(|it| it.records).collect(),
        ..PartitionRead::failed(KafkaErrorCode::NONE)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_records_keep_no_chunk_and_large_ones_are_not_copied() {
        for (size, should_share) in [(70, false), (511, false), (512, true)] {
            let chunk = Bytes::from(vec![7; 64 << 10]);
            let (records, is_shared) = shared_or_copied(vec![chunk.slice(..size)], size);
            assert_eq!([is_shared, !chunk.is_unique()], [should_share; 2], "{size}");
            assert_eq!(records, chunk[..size]);
        }
    }

    #[test]
    fn an_unshared_delivery_keeps_its_records_and_no_chunk() {
        let chunk = Bytes::from(b"other records".to_vec());
        let mut delivery = Delivery {
            from: 0,
            high_watermark: 1,
            log_start_offset: 0,
            records: chunk.slice(6..),
            is_shared: true,
            fetched: FetchedDeliveries::default(),
        };
        delivery.unshare();
        assert!(chunk.is_unique());
        assert_eq!(delivery.records, "records");
    }
}
