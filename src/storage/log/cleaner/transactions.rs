//! Finds the outcome of the transactions in the dirty part of a log.
//!
//! The markers in the log decide, so this does not depend on a transaction index.

use std::collections::BTreeMap;

use ringlog_protocol::batch::{
    BatchError, BatchHeader, BatchIter, BatchView, ControlRecord, CrcCheck, Decompressor,
    RecordIter,
};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{Offset, ProducerId};

use super::job::Job;
use crate::log::read::reader;
use crate::log::{COLD_READ_SIZE_MIN, LogError, ReadRequest, extension, segment_path};

/// Aborted transactions that one pass tracks. Later ones are left to the next pass.
const ABORTED_COUNT_MAX: usize = 100_000;

/// The largest decompressed control batch that is read.
const MARKER_SIZE_MAX: usize = 64 << 10;

pub(super) struct Transactions {
    /// The offset of the abort marker, by producer and first offset.
    aborted: BTreeMap<(ProducerId, Offset), Offset>,
    /// The outcome of every transactional batch below this offset is known.
    pub(super) decided_end: Offset,
}

impl Transactions {
    /// Reads from `start` until every transaction that begins below `end` is decided, or up to the
    /// last stable offset.
    pub(super) async fn scan(job: &Job<'_>, start: Offset, end: Offset) -> Result<Self, LogError> {
        let (mut aborted, mut open) = (BTreeMap::new(), BTreeMap::new());
        let (mut offset, end_bound) = (start, job.request.stable_end);
        while offset < end_bound
            && (offset < end || !open.is_empty())
            && (aborted.len() < ABORTED_COUNT_MAX || open.values().any(|&first| first <= start))
        {
            let request = ReadRequest {
                offset,
                size_max: COLD_READ_SIZE_MIN,
                end_bound,
            };
            let read = reader::read_cold(job.log, request).await?;
            if read.size == 0 {
                break;
            }
            let bytes = read.chunks.concat();
            for batch in BatchIter::new(&bytes, CrcCheck::Skip) {
                let id = batch.producer_id;
                if batch.is_control() {
                    let is_commit =
                        is_commit(&batch).map_err(|error| corrupt(job, &batch, error))?;
                    if let Some(is_commit) = is_commit
                        && let Some(first) = open.remove(&id)
                        && !is_commit
                    {
                        aborted.insert((id, first), batch.base_offset);
                    }
                } else if batch.is_transactional() && batch.base_offset < end {
                    open.entry(id).or_insert(batch.base_offset);
                }
            }
            offset = read.next_offset;
            job.throttle(Counter::CleanerReadBytes, read.size).await?;
            job.log.reactor.yield_now().await;
        }
        Ok(Transactions {
            aborted,
            decided_end: open.into_values().fold(offset, Offset::min),
        })
    }

    pub(super) fn is_aborted(&self, batch: &BatchHeader) -> bool {
        let (id, offset) = (batch.producer_id, batch.base_offset);
        let mut begun = self.aborted.range((id, 0)..=(id, offset));
        batch.is_transactional() && begun.next_back().is_some_and(|(_, &end)| offset < end)
    }
}

/// Returns whether a control batch commits its transaction, or `None` if it ends none.
fn is_commit(batch: &BatchView<'_>) -> Result<Option<bool>, BatchError> {
    if batch.record_count == 0 {
        // Kafka empties a marker only after it has removed the transaction's records.
        return Ok(Some(true));
    }
    let records = Decompressor::new().records(batch, MARKER_SIZE_MAX)?;
    let Some(record) = RecordIter::new(batch, &records).next() else {
        return Ok(None);
    };
    Ok(match ControlRecord::parse(&record?)? {
        ControlRecord::EndTransaction { is_commit, .. } => Some(is_commit),
        _ => None,
    })
}

fn corrupt(job: &Job<'_>, batch: &BatchHeader, error: BatchError) -> LogError {
    let segment = job.log.core.borrow().segment_of(batch.base_offset);
    let base_offset = segment.map_or(0, |segment| segment.base_offset);
    let path = segment_path(&job.log.path, base_offset, extension::LOG);
    let fault = format!("control batch at offset {}: {error}", batch.base_offset);
    LogError::corrupt(&path, 0, fault)
}
