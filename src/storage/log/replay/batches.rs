//! Recovery's scan, which rebuilds a log's state from the batches on disk.

use std::cell::RefCell;
use std::path::Path;

use ringlog_io::{File, IoClass};
use ringlog_log_state::{AbortedTransaction, LogState, ProducerBatch, ProducerReset};
use ringlog_protocol::batch::{
    BatchHeader, BatchIter, BatchView, ControlRecord, CrcCheck, DECOMPRESSED_SIZE_MAX,
    Decompressor, RecordIter, ScanEnd,
};
use ringlog_protocol::types::{Offset, Timestamp};

use super::mixed::{MixedCheck, Origin, StoredHeader};
use crate::log::LogError;
use crate::log::index::entries::SegmentIndex;
use crate::log::log::LogInner;
use crate::log::segment::Segment;

/// A longer batch has a corrupt length.
pub(in crate::log) const BATCH_SIZE_MAX: usize = 1 << 30;

/// The size of one read of the scan.
const SCAN_READ_SIZE: u64 = 1 << 20;

/// Where the valid batches of a segment end.
pub struct ScanStop {
    pub position: u64,
    /// Why the next bytes are not a batch of this log; empty if no bytes follow.
    pub fault: String,
    /// The next batch is valid, except that offsets are missing before it.
    pub is_gap: bool,
}

impl ScanStop {
    pub fn new(position: u64, fault: impl Into<String>) -> ScanStop {
        ScanStop {
            position,
            fault: fault.into(),
            is_gap: false,
        }
    }
}

/// A scan of one segment.
pub(in crate::log) struct SegmentScan<'a> {
    pub(in crate::log) file: &'a File,
    pub(in crate::log) path: &'a Path,
    /// Bytes of the file.
    pub(in crate::log) size: u64,
    /// The end in the file's write mark. It never limits the scan, because it may be a value.
    pub(in crate::log) written_at_most: Option<u64>,
    /// Set where a crash may have torn the file.
    pub(in crate::log) mixed: Option<&'a MixedCheck>,
    /// The scan ends before the batch that contains this offset.
    pub(in crate::log) end_offset: Offset,
    pub(in crate::log) index_interval_bytes: u64,
    /// Below this offset others may be missing (`RecoveryCheckpoint::gaps_end`).
    pub(in crate::log) gaps_end: Offset,
    pub(in crate::log) producer_reset: Option<ProducerReset>,
    /// Receives the transactions that the replayed markers abort.
    pub(in crate::log) aborted: RefCell<Vec<AbortedTransaction>>,
}

impl<'a> SegmentScan<'a> {
    /// Creates a scan up to `end_offset` of a completely written segment of an open log.
    pub(in crate::log) fn of(
        log: &'a LogInner,
        segment: &Segment,
        (file, path): (&'a File, &'a Path),
        end_offset: Offset,
    ) -> SegmentScan<'a> {
        SegmentScan {
            file,
            path,
            size: segment.size.get(),
            written_at_most: None,
            mixed: None,
            end_offset,
            index_interval_bytes: log.config.borrow().index_interval_bytes,
            gaps_end: log.checkpoint.gaps_end(),
            producer_reset: log.replication.producer_reset.get(),
            aborted: RefCell::default(),
        }
    }

    /// Replays the batches from `position` on into `state` and `index`, as long as each is valid
    /// and continues the one before: offsets without a gap (except below `gaps_end`), leader epochs
    /// that do not decrease (rule 7). Batches before `state_from` only go into the index.
    pub(in crate::log) async fn replay(
        &self,
        state: &mut LogState,
        index: &mut SegmentIndex,
        position: u64,
        state_from: u64,
        first_offset: Offset,
    ) -> Result<ScanStop, LogError> {
        let mut decompressor = Decompressor::new();
        let mut at = position;
        let mut expected = first_offset;
        let mut read_size = SCAN_READ_SIZE;
        while at < self.size {
            let chunk = self.read(at, read_size).await?;
            let mut batches = BatchIter::new(&chunk, CrcCheck::Verify);
            let mut start = at;
            for batch in batches.by_ref() {
                if batch.base_offset < self.gaps_end {
                    expected = expected.max(batch.base_offset);
                }
                let fault = discontinuity(&batch, expected, state);
                if let Some(fault) = fault.or_else(|| index.misfit(&batch, start)) {
                    return Ok(ScanStop {
                        is_gap: batch.base_offset > expected,
                        ..ScanStop::new(start, fault)
                    });
                }
                if let Some(fault) = self.mixed_fault(&batch, start, index.base_offset).await? {
                    return Ok(ScanStop::new(start, fault));
                }
                if batch.last_offset() >= self.end_offset {
                    return Ok(ScanStop::new(start, ""));
                }
                let size = batch.size_in_bytes() as u64;
                let (last, time) = (batch.last_offset(), batch.max_timestamp);
                index.add_batch(last, time, start, size, self.index_interval_bytes);
                expected = last + 1;
                start += size;
                if start - size >= state_from {
                    if let Some(reset) = self.producer_reset {
                        reset.apply(state, batch.partition_leader_epoch);
                    }
                    let aborted = replay_with_aborts(&mut decompressor, &batch, state);
                    self.aborted.borrow_mut().extend(aborted);
                    state.log_end_offset = expected;
                }
            }
            at += batches.position() as u64;
            read_size = SCAN_READ_SIZE;
            let fault = match batches.end() {
                Some(ScanEnd::Complete) | None => continue,
                Some(ScanEnd::Truncated { needed }) => {
                    if needed <= BATCH_SIZE_MAX && at + needed as u64 <= self.size {
                        read_size = read_size.max(needed as u64);
                        continue;
                    }
                    "the file ends inside a batch".to_owned()
                }
                Some(ScanEnd::Zeros) => String::new(),
                Some(ScanEnd::Corrupt(error)) => error.to_string(),
            };
            return Ok(ScanStop::new(at, fault));
        }
        Ok(ScanStop::new(at, ""))
    }

    /// Returns why a batch that continues the log is not the one that was appended, and logs it.
    async fn mixed_fault(
        &self,
        header: &BatchHeader,
        position: u64,
        segment_base_offset: Offset,
    ) -> Result<Option<&'static str>, LogError> {
        let Some(check) = self.mixed else {
            return Ok(None);
        };
        let stored = StoredHeader {
            header,
            position,
            segment_base_offset,
            is_recycled: self.written_at_most.is_some(),
        };
        let evidence = match stored.evidence_position() {
            Some(at) => self.read(at, size_of::<Offset>() as u64).await?,
            None => bytes::Bytes::new(),
        };
        let origin = check.origin(&stored, &evidence);
        let action = match origin {
            Origin::Appended => return Ok(None),
            Origin::Unknown => "keeping a batch that it cannot verify",
            Origin::DiffersFromJournal => "replacing a batch that differs from the journal's",
            Origin::EndsInOldSector => "dropping a batch that was never completely written",
        };
        logging::warn!(path = %self.path.display(), position, offset = header.base_offset,
            "recovery is {action}. A crash of release 0.5.0 or earlier can leave deleted records \
             under a new offset; `ringlog cluster verify` compares the replicas");
        Ok(origin.fault())
    }

    /// Returns `size` bytes, or those up to the end of the file.
    pub(in crate::log) async fn read(
        &self,
        position: u64,
        size: u64,
    ) -> Result<bytes::Bytes, LogError> {
        let size = size.min(self.size - position) as usize;
        let read = self.file.read_at(position, size, IoClass::Background).await;
        let bytes = read.map_err(|error| LogError::io(self.path, error))?;
        if bytes.len() < size {
            return Err(LogError::corrupt(
                self.path,
                position,
                "the file shrank while it was being read",
            ));
        }
        Ok(bytes)
    }
}

/// Why a valid batch does not continue the log.
pub fn discontinuity(batch: &BatchHeader, expected: Offset, state: &LogState) -> Option<String> {
    if batch.base_offset != expected {
        return Some(format!(
            "found base offset {}, expected {expected}",
            batch.base_offset
        ));
    }
    if batch.last_offset_delta < 0 {
        return Some(format!(
            "invalid last offset delta {}",
            batch.last_offset_delta
        ));
    }
    if batch.next_offset() <= batch.base_offset {
        return Some("the batch's offsets exceed the maximum offset".to_owned());
    }
    let epoch = batch.partition_leader_epoch;
    let latest = state.epochs.epoch_for_offset(expected).unwrap_or(-1);
    (epoch >= 0 && epoch < latest)
        .then(|| format!("leader epoch {epoch} follows the higher epoch {latest}"))
}

/// Applies a batch to the state, as if it were appended now.
pub fn replay_batch(decompressor: &mut Decompressor, batch: &BatchView<'_>, state: &mut LogState) {
    replay_with_aborts(decompressor, batch, state);
}

/// As [`replay_batch`]. Returns the transaction that the batch aborts, if any.
pub(crate) fn replay_with_aborts(
    decompressor: &mut Decompressor,
    batch: &BatchView<'_>,
    state: &mut LogState,
) -> Option<AbortedTransaction> {
    state
        .epochs
        .assign(batch.partition_leader_epoch, batch.base_offset);
    if batch.is_control() {
        return replay_marker(decompressor, batch, state);
    }
    replay_data(batch, state);
    None
}

pub(in crate::log) fn replay_data(batch: &BatchHeader, state: &mut LogState) {
    let Some(producer) = batch.producer() else {
        return;
    };
    let producer_batch = ProducerBatch {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        base_sequence: producer.base_sequence,
        last_offset_delta: batch.last_offset_delta,
        is_transactional: batch.is_transactional(),
    };
    let (offset, timestamp) = (batch.base_offset, batch.max_timestamp);
    // The cache may have later epochs, and its first entry moves with the log start offset.
    let mut starts = state
        .epochs
        .entries()
        .iter()
        .skip(1)
        .map(|it| it.start_offset);
    let epoch_start = starts.rfind(|start| *start <= offset).unwrap_or(0);
    state
        .producers
        .apply(&producer_batch, offset, timestamp, epoch_start);
}

/// Applies a control batch. Returns the transaction that it aborts, if any.
pub(in crate::log) fn replay_marker(
    decompressor: &mut Decompressor,
    batch: &BatchView<'_>,
    state: &mut LogState,
) -> Option<AbortedTransaction> {
    let producers = &mut state.producers;
    let Some(producer) = batch.producer() else {
        if control_record(decompressor, batch)?.0 == ControlRecord::PRODUCER_RESET {
            producers.reset();
        }
        return None;
    };
    let (owner, offset) = ((producer.id, producer.epoch), batch.base_offset);
    if batch.record_count == 0 {
        // Kafka's cleaner empties a marker only after it has removed the transaction's records.
        let epoch = producers
            .get(producer.id)
            .map_or(-1, |it| it.coordinator_epoch);
        producers.end_transaction(owner, epoch, offset, batch.max_timestamp);
        return None;
    }
    let (record, timestamp) = control_record(decompressor, batch)?;
    let ControlRecord::EndTransaction {
        is_commit,
        coordinator_epoch,
    } = record
    else {
        return None;
    };
    let ended = producers.end_transaction(owner, coordinator_epoch, offset, timestamp);
    ended.filter(|_| !is_commit)
}

fn control_record(
    decompressor: &mut Decompressor,
    batch: &BatchView<'_>,
) -> Option<(ControlRecord, Timestamp)> {
    let records = decompressor.records(batch, DECOMPRESSED_SIZE_MAX).ok()?;
    let record = RecordIter::new(batch.header(), &records).next()?.ok()?;
    Some((ControlRecord::parse(&record).ok()?, record.timestamp))
}
