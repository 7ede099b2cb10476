//! The segment information that tiered storage needs for uploads.

use std::rc::Rc;

use ringlog_log_state::{ProducerState, SNAPSHOT_SIZE_MAX};
use ringlog_protocol::types::{Offset, Timestamp};

use super::log_start;
use crate::log::read::time_lookup::sure_max_timestamp;
use crate::log::write::roll;
use crate::log::{Expiry, Log, LogError, extension, segment_path};

/// A file in the directory of a partition that has had a manifest in the store.
const TIERED_FILE: &str = "ringlog-tiered";

/// A segment that is durable and takes no more batches.
#[derive(Clone, Copy, Debug)]
pub struct SealedSegment {
    pub end_offset: Offset,
    /// The time from which its age counts.
    pub latest_time: Timestamp,
    /// Bytes of the segments after it.
    pub newer_size: u64,
}

impl Log {
    /// Returns the segment that holds `offset`, once it is sealed and the producer snapshot at its
    /// end is written.
    pub async fn sealed_segment_of(
        &self,
        offset: Offset,
    ) -> Result<Option<SealedSegment>, LogError> {
        let log = &self.inner;
        let (segment, end_offset) = {
            let core = log.core.borrow();
            let next = core.segments.range(offset + 1..).next();
            let next = next.filter(|(_, next)| next.has_durable_name());
            match core.segment_of(offset).zip(next) {
                Some((segment, (&end, _))) if segment.is_sealed() => (segment, end),
                _ => return Ok(None),
            }
        };
        let found = sure_max_timestamp(log, &segment).await;
        if segment.is_dropped() {
            return Ok(None);
        }
        Ok(Some(SealedSegment {
            end_offset,
            latest_time: log_start::latest_time(&segment, found)?,
            newer_size: self.size_from(end_offset),
        }))
    }

    /// Returns the bytes of the segments that begin at or after `offset`.
    pub fn size_from(&self, offset: Offset) -> u64 {
        let core = self.inner.core.borrow();
        let segments = core.segments.range(offset..);
        segments.map(|(_, segment)| segment.size.get()).sum()
    }

    /// Returns the bytes of the segments that end after `offset`.
    pub fn size_after(&self, offset: Offset) -> u64 {
        let core = self.inner.core.borrow();
        let newest_first = core.segments.values().rev();
        let later = newest_first.take_while(|segment| segment.end_offset.get() > offset);
        later.map(|segment| segment.size.get()).sum()
    }

    /// Returns the bytes of the rolled segments that end after `offset`.
    pub fn rolled_size_after(&self, offset: Offset) -> u64 {
        let core = self.inner.core.borrow();
        let rolled = core.segments.values().rev().skip(1);
        let later = rolled.take_while(|segment| segment.end_offset.get() > offset);
        later.map(|segment| segment.size.get()).sum()
    }

    /// Reads the producer snapshot at the start of a segment. An imported log may have none.
    pub async fn producer_snapshot(
        &self,
        base_offset: Offset,
    ) -> Result<Option<Vec<u8>>, LogError> {
        let name = segment_path("".as_ref(), base_offset, extension::SNAPSHOT);
        let read = self.read_snapshot(name.to_str().expect("digits"), SNAPSHOT_SIZE_MAX);
        let Some(bytes) = read.await? else {
            return Ok(None);
        };
        let corrupt =
            |error| LogError::corrupt(&self.inner.path.join(&name), 0, format!("{error}"));
        let mut producers = ProducerState::decode_snapshot(&bytes).map_err(corrupt)?;
        // A replica that starts here must recognize every batch that can still be retried.
        producers.extend_history(&self.state().producers);
        Ok(Some(producers.encode_snapshot_with_history()))
    }

    /// Rolls the active segment if it has records and `is_idle` holds for its last append's time.
    pub fn roll_if_idle(&self, now: Timestamp, is_idle: impl FnOnce(Timestamp) -> bool) {
        let log = &self.inner;
        let active = Rc::clone(log.core.borrow().active());
        // Rolling needs space.
        let can_roll = self.takes_batches() && !log.is_truncating.get() && !self.is_low_on_space();
        if can_roll && active.size.get() > 0 && is_idle(active.modified_at.get()) {
            roll::roll(log, &active, now);
            // The segment can go only when recovery no longer begins in it. If the start has
            // already passed it, nothing else would make a checkpoint.
            log.directory.checkpoints().want(log);
        }
    }

    /// Returns the contents of the mark, if the log has one.
    pub async fn tiered_mark(&self) -> Result<Option<Vec<u8>>, LogError> {
        self.read_snapshot(TIERED_FILE, 4096).await
    }

    /// Records durably that the store has a manifest of the partition. Empty `contents` keep those
    /// of an existing mark.
    pub async fn mark_as_tiered(&self, contents: &[u8]) -> Result<(), LogError> {
        let log = &self.inner;
        let _names = log.names.acquire(1).await;
        log.check_open()?;
        if contents.is_empty() && self.tiered_mark().await?.is_some() {
            return Ok(());
        }
        let path = log.path.join(TIERED_FILE);
        let written = log
            .directory
            .space()
            .wait()
            .write_file(&path, contents)
            .await;
        written.inspect_err(|error| log.directory.fail_if_flush(error))
    }

    /// Removes the mark durably.
    pub async fn remove_tiered_mark(&self) -> Result<(), LogError> {
        let log = &self.inner;
        let _names = log.names.acquire(1).await;
        log.check_open()?;
        let (disk, path) = (log.directory.disk(), log.path.join(TIERED_FILE));
        match disk.remove_file(&path).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            removed => removed.map_err(|error| LogError::io(&path, error))?,
        }
        let synced = disk.sync_dir(&log.path).await;
        let synced = synced.map_err(|error| LogError::replacing(&path, error));
        synced.inspect_err(|error| log.directory.fail_if_flush(error))
    }

    pub fn is_low_on_space(&self) -> bool {
        self.inner.directory.space().is_low()
    }

    /// Like [`Log::expiry`], but with these limits instead of the log's own.
    pub async fn expiry_under(
        &self,
        (retention_ms, retention_size): (Option<i64>, Option<u64>),
        high_watermark: Offset,
        now: Option<Timestamp>,
    ) -> Result<Expiry, LogError> {
        let limits = log_start::Limits {
            retention_ms,
            retention_size,
        };
        log_start::expiry_under(&self.inner, limits, high_watermark, now).await
    }
}
