//! Appends batches whose offsets another log has assigned: a follower's, a mirror's or a moving
//! replica's.
//!
//! A segment always begins where the one before it ends, so a gap from a compacted leader lies
//! inside a segment or at its start. Recovery accepts a gap only below the checkpoint's `gaps_end`,
//! and a leader epoch only if the checkpoint has no higher one. Both checkpoint slots are therefore
//! updated before such a batch is written.

use std::rc::Rc;

use bytes::Bytes;
use ringlog_log_state::ProducerReset;
use ringlog_protocol::batch::{
    BatchError, BatchIter, BatchView, CrcCheck, Decompressor, HEAD_SIZE, NO_LEADER_EPOCH,
    NO_TIMESTAMP, ScanEnd, empty_batch, gap_batch,
};
use ringlog_protocol::types::{LeaderEpoch, Offset, Timestamp};

use crate::log::log::LogInner;
use crate::log::replay::mixed::can_tear_into_gap;
use crate::log::write::roll::{self, RELATIVE_OFFSET_MAX};
use crate::log::write::transactional;
use crate::log::{AppendPlan, BatchToAppend, Log, LogError, checkpoint, replay_with_aborts};

/// The most offsets that one call may advance. Each 2^31 of a gap cost a segment.
const SPAN_MAX: i64 = 1 << 41;

/// Why replicated batches were not appended. None of them was.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplicateError {
    #[error("the batch after offset {offset} is corrupt: {error}")]
    Corrupt { offset: Offset, error: BatchError },
    #[error("a batch with offsets {first} to {last} cannot follow the log end offset {end}")]
    Offsets {
        first: Offset,
        last: Offset,
        end: Offset,
    },
    #[error("leader epoch {epoch} at offset {offset} follows the higher epoch {latest}")]
    Epochs {
        offset: Offset,
        epoch: LeaderEpoch,
        latest: LeaderEpoch,
    },
    #[error("the log was truncated or appended to during the append")]
    Changed,
    #[error(transparent)]
    Log(#[from] LogError),
}

/// The whole batches of a response, after validation.
struct Checked {
    size: usize,
    first_offset: Offset,
    first_epoch: LeaderEpoch,
    /// Above the base offset of every batch that follows a gap; 0 without gaps.
    gaps_end: Offset,
}

impl Log {
    /// Makes the profile show the writes of the next `size` bytes as the copy of a replica.
    pub fn will_catch_up(&self, size: usize) {
        let end = self.inner.ends().appended.bytes + size as u64;
        self.inner.replication.catch_up_bytes.set(end);
    }

    /// Appends the whole batches in `records` byte for byte, and returns their size. It waits only
    /// before a gap, before a replaced epoch and for a restart, and returns 0 if `is_wanted` is
    /// false after that. If this empty log must restart at a lower offset, `will_restart` is
    /// called with that offset first. The caller has called [`Log::admit`].
    ///
    /// **Invariant:** one call at a time, awaited to its end.
    pub async fn append_replicated(
        &self,
        records: Bytes,
        now: Timestamp,
        is_wanted: impl Fn() -> bool,
        will_restart: impl FnOnce(Offset),
    ) -> Result<usize, ReplicateError> {
        let log = &self.inner;
        let end = log.state.borrow().log_end_offset;
        self.check_ends_at(end)?;
        let Some(checked) = self.check_batches(&records, None)? else {
            return Ok(0);
        };
        // The leader's log start offset lies inside its first batch.
        let is_restart = checked.first_offset < end;
        if is_restart {
            will_restart(checked.first_offset);
            Box::pin(self.restart_at(checked.first_offset)).await?;
            if !is_wanted() {
                return Ok(0);
            }
        }
        let from = end.min(checked.first_offset);
        let had_higher_epoch = {
            let epochs = &mut log.state.borrow_mut().epochs;
            let latest = epochs.latest_epoch();
            epochs.truncate_from_end(from);
            latest != epochs.latest_epoch() && latest > Some(checked.first_epoch)
        };
        if had_higher_epoch || checked.gaps_end > log.checkpoint.allowed_gaps_end() {
            Box::pin(checkpoint::allow_gaps(log, checked.gaps_end)).await?;
            if !is_wanted() {
                return Ok(0);
            }
            if checked.gaps_end > log.checkpoint.allowed_gaps_end() {
                return Err(ReplicateError::Changed);
            }
        }
        self.check_ends_at(from)?;
        append_batches(log, &records.slice(..checked.size), None, now);
        log.check_open()?;
        if is_restart {
            Box::pin(self.raise_log_start(end)).await?;
        }
        Ok(checked.size)
    }

    /// Appends another cluster's batches to a leader's log that ends at `end`, and gives them the
    /// leader's `epoch`. It waits only before a gap, and fails if `is_wanted` is false after that.
    pub async fn append_mirrored(
        &self,
        records: Bytes,
        (end, epoch): (Offset, LeaderEpoch),
        now: Timestamp,
        is_wanted: impl Fn() -> bool,
    ) -> Result<(), ReplicateError> {
        let log = &self.inner;
        self.check_ends_at(end)?;
        let checked = self.check_batches(&records, Some(epoch))?;
        let checked = checked.filter(|it| it.size == records.len() && it.first_offset >= end);
        let checked = checked.expect("the caller passes whole, new batches");
        if checked.gaps_end > log.checkpoint.allowed_gaps_end() {
            Box::pin(checkpoint::allow_gaps(log, checked.gaps_end)).await?;
            self.check_ends_at(end)?;
            if !is_wanted() || checked.gaps_end > log.checkpoint.allowed_gaps_end() {
                return Err(ReplicateError::Changed);
            }
        }
        // Followers learn where an epoch starts from its first batch. A former leader may have
        // copied the gap's records before the source removed them, and must be told to truncate.
        if checked.first_offset > end && self.last_record_epoch() != Some(epoch) {
            let gap = end..checked.first_offset.min(end + RELATIVE_OFFSET_MAX);
            append_batches(
                log,
                &Bytes::copy_from_slice(&gap_batch(gap, epoch)),
                None,
                now,
            );
        }
        append_batches(log, &records, Some(epoch), now);
        Ok(log.check_open()?)
    }

    fn check_ends_at(&self, end: Offset) -> Result<(), ReplicateError> {
        let log = &self.inner;
        log.check_open()?;
        if log.is_truncating.get() || log.state.borrow().log_end_offset != end {
            Err(ReplicateError::Changed)
        } else {
            Ok(())
        }
    }

    /// Checks the CRCs and the order of offsets and epochs. Returns `None` without a whole batch.
    fn check_batches(
        &self,
        records: &[u8],
        epoch: Option<LeaderEpoch>,
    ) -> Result<Option<Checked>, ReplicateError> {
        let mut latest = self.last_record_epoch().unwrap_or(NO_LEADER_EPOCH);
        let state = self.inner.state.borrow();
        let is_empty = state.log_start_offset == state.log_end_offset;
        let (mut end, mut checked) = (state.log_end_offset, None::<Checked>);
        let mut batches = BatchIter::new(records, CrcCheck::Verify);
        for batch in batches.by_ref().map(|it| it.in_epoch(epoch)) {
            let (first, last) = (batch.base_offset, batch.last_offset());
            let lowest = if is_empty && checked.is_none() {
                0
            } else {
                end
            };
            let is_near = last < state.log_end_offset.saturating_add(SPAN_MAX);
            if first < lowest || last < first.max(end) || !is_near {
                return Err(ReplicateError::Offsets { first, last, end });
            }
            let epoch = batch.partition_leader_epoch;
            if (0..latest).contains(&epoch) {
                return Err(ReplicateError::Epochs {
                    offset: first,
                    epoch,
                    latest,
                });
            }
            let checked = checked.get_or_insert(Checked {
                size: 0,
                first_offset: first,
                first_epoch: epoch,
                gaps_end: 0,
            });
            checked.size += batch.size_in_bytes();
            if first > end {
                checked.gaps_end = first + 1;
            }
            (end, latest) = (last + 1, latest.max(epoch));
        }
        let error = match batches.end() {
            Some(ScanEnd::Corrupt(error)) => error,
            Some(ScanEnd::Zeros) => BatchError::Length(0),
            _ => return Ok(checked),
        };
        Err(ReplicateError::Corrupt { offset: end, error })
    }

    /// Returns the leader epoch of the last record, or `None` if the log has no records.
    pub fn last_record_epoch(&self) -> Option<LeaderEpoch> {
        let state = self.inner.state.borrow();
        let has_records = state.log_start_offset < state.log_end_offset;
        let epoch = state.epochs.epoch_for_offset(state.log_end_offset - 1);
        epoch.filter(|_| has_records)
    }

    /// Sets the reset that replicated batches and truncations apply. A leader applies it itself.
    pub fn set_producer_reset(&self, reset: Option<ProducerReset>) {
        self.inner.replication.producer_reset.set(reset);
    }

    /// Sets whether batches stay in the tail cache after they are written.
    pub fn set_caches_tail(&self, caches: bool) {
        self.inner.replication.caches_tail.set(caches);
    }

    /// Returns whether a read, the cleaner or verification has found a corrupt batch.
    pub fn has_corruption(&self) -> bool {
        self.inner.replication.has_corruption.get()
    }

    /// Sets the high watermark for the next `replication-offset-checkpoint`.
    pub fn set_high_watermark(&self, offset: Offset) {
        if self.inner.replication.high_watermark.replace(Some(offset)) != Some(offset) {
            self.inner
                .directory
                .offset_files()
                .high_watermarks()
                .mark_changed();
        }
    }

    /// Returns the high watermark that was checkpointed when the log was opened, within the log's
    /// current range. That is the log start offset if none was.
    pub fn checkpointed_high_watermark(&self) -> Offset {
        let state = self.inner.state.borrow();
        let checkpointed = self.inner.replication.checkpointed_high_watermark.get();
        checkpointed.clamp(state.log_start_offset, state.log_end_offset)
    }
}

/// Appends validated batches, in `epoch` if one is given. A gap that no segment's index can span
/// gets empty batches.
pub(in crate::log) fn append_batches(
    log: &Rc<LogInner>,
    records: &Bytes,
    epoch: Option<LeaderEpoch>,
    now: Timestamp,
) {
    let mut decompressor = Decompressor::new();
    let mut append = |batch: &BatchView<'_>, owner: &Bytes| {
        let end = log.state.borrow().log_end_offset;
        let plan = AppendPlan {
            size: batch.size_in_bytes(),
            last_offset_delta: (batch.last_offset() - end) as i32,
            max_timestamp: batch.max_timestamp,
        };
        if batch.base_offset > end {
            let active = Rc::clone(log.core.borrow().active());
            if can_tear_into_gap(active.size.get(), end, batch.base_offset) {
                roll::roll(log, &active, now);
            }
        }
        roll::roll_if_needed(log, &plan, now);
        let mut state = log.state.borrow_mut();
        if let Some(reset) = log.replication.producer_reset.get() {
            reset.apply(&mut state, batch.partition_leader_epoch);
        }
        // It decompresses nothing: only control records are read, and those are not compressed.
        let aborted = replay_with_aborts(&mut decompressor, batch, &mut state);
        state.log_end_offset = batch.next_offset();
        drop(state);
        if batch.is_transactional() {
            transactional::applied(log, aborted);
        }
        let placed = BatchToAppend {
            head: batch.head(batch.base_offset, batch.partition_leader_epoch),
            body: &batch.bytes()[HEAD_SIZE..],
            buffer: owner,
            base_offset: batch.base_offset,
            last_offset: batch.last_offset(),
            max_timestamp: batch.max_timestamp,
        };
        log.push(&placed);
    };
    for batch in BatchIter::new(records, CrcCheck::Skip) {
        loop {
            let end = log.state.borrow().log_end_offset;
            if batch.last_offset() - end <= RELATIVE_OFFSET_MAX {
                break;
            }
            let offset = (end + RELATIVE_OFFSET_MAX).min(batch.base_offset - 1);
            let epoch = log.state.borrow().epochs.latest_epoch();
            let filler = empty_batch(offset, epoch.unwrap_or(NO_LEADER_EPOCH), NO_TIMESTAMP);
            let filler = Bytes::copy_from_slice(&filler);
            append(&BatchView::parse(&filler).expect("it is a batch"), &filler);
        }
        append(&batch.in_epoch(epoch), records);
    }
}
