//! Decides whether a log is due for cleaning, and which segments the pass covers.

use std::rc::Rc;

use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::{Offset, Timestamp};

use super::filter::has_passed;
use super::job::Job;
use crate::log::log::LogInner;
use crate::log::read::reader;
use crate::log::read::time_lookup;
use crate::log::segment::Segment;
use crate::log::write::roll;
use crate::log::{Log, LogError, ReadRequest, stop};

pub(super) struct Plan {
    /// The segments that the pass may rewrite, oldest first.
    pub(super) segments: Vec<Rc<Segment>>,
    /// The keys from here to `dirty_end` go into the map.
    pub(super) first_dirty: Offset,
    /// Equals `first_dirty` if the pass only removes expired tombstones.
    pub(super) dirty_end: Offset,
}

/// Returns the next pass, or `None` if the log is not due.
pub(super) async fn plan(job: &Job<'_>) -> Result<Option<Plan>, LogError> {
    let (log, now) = (job.log, job.request.now);
    job.check()?;
    if let Some(now) = now {
        roll_if_overdue(job, now).await?;
    }
    let mut segments = sealed_segments(log, job.request.stable_end);
    let first_dirty = first_dirty_offset(log, &segments);
    let clean_count = segments.partition_point(|it| it.end_offset.get() <= first_dirty);
    let dirty_count = count_old_enough(job, &segments[clean_count..], now).await?;
    segments.truncate(clean_count + dirty_count);
    let (clean, dirty) = segments.split_at(clean_count);
    let (clean_size, dirty_size) = (total_size(clean), total_size(dirty));
    let is_due = dirty_size > 0 && {
        // A pass that filled its key map stopped inside a segment or before the end it wanted.
        let is_unfinished =
            first_dirty < log.cleaner.wanted_end.get() || dirty[0].manifest.get().is_some();
        let ratio = dirty_size as f64 / (clean_size + dirty_size) as f64;
        is_unfinished
            || ratio > job.request.config.min_dirty_ratio
            || is_overdue(job, &dirty[0], first_dirty, now).await?
    };
    let has_expired = |it: &Rc<Segment>| has_expired_tombstones(it, job.request.expiry_time());
    let dirty_end = match dirty.last() {
        Some(last) if is_due => last.end_offset.get(),
        _ if segments.iter().any(has_expired) => first_dirty,
        _ => return Ok(None),
    };
    Ok(Some(Plan {
        segments,
        first_dirty,
        dirty_end,
    }))
}

pub(super) fn has_expired_tombstones(segment: &Segment, now: Option<Timestamp>) -> bool {
    has_passed(segment.manifest.get().and_then(|it| it.delete_horizon), now)
}

fn total_size(segments: &[Rc<Segment>]) -> u64 {
    segments.iter().map(|segment| segment.size.get()).sum()
}

impl Log {
    /// Whether compaction may have removed a record because of one at or after `offset`.
    pub fn is_compacted_beyond(&self, offset: Offset) -> bool {
        let core = self.inner.core.borrow();
        let mut manifests = core.segments.values().filter_map(|it| it.manifest.get());
        manifests.any(|manifest| manifest.clean_end > offset)
    }
}

/// Returns the sealed segments from the log start offset up to `end`.
fn sealed_segments(log: &LogInner, end: Offset) -> Vec<Rc<Segment>> {
    let (start, core) = (log.state.borrow().log_start_offset, log.core.borrow());
    let is_final = |segment: &&Rc<Segment>| {
        segment.is_sealed() && segment.has_durable_name() && segment.end_offset.get() <= end
    };
    let sealed = core.segments.values().take_while(is_final);
    let live = sealed.filter(|segment| segment.end_offset.get() > start);
    live.cloned().collect()
}

fn first_dirty_offset(log: &LogInner, segments: &[Rc<Segment>]) -> Offset {
    let mut first_dirty = log.state.borrow().log_start_offset;
    for segment in segments {
        let Some(manifest) = segment.manifest.get() else {
            break;
        };
        first_dirty = first_dirty.max(manifest.clean_end);
        if manifest.clean_end < segment.end_offset.get() {
            break;
        }
    }
    first_dirty
}

/// Counts the leading segments whose records are all older than `min.compaction.lag.ms`.
async fn count_old_enough(
    job: &Job<'_>,
    dirty: &[Rc<Segment>],
    now: Option<Timestamp>,
) -> Result<usize, LogError> {
    let lag_ms = job.request.config.min_lag_ms;
    if lag_ms == 0 {
        return Ok(dirty.len());
    }
    let Some(now) = now else {
        return Ok(0);
    };
    for (index, segment) in dirty.iter().enumerate() {
        let found = time_lookup::sure_max_timestamp(job.log, segment).await;
        if segment.is_dropped() {
            return Err(LogError::Closed);
        }
        let latest = match found? {
            ..0 => segment.modified_at.get(),
            latest => latest,
        };
        if segment.size.get() > 0 && now.saturating_sub(latest) < lag_ms {
            return Ok(index);
        }
    }
    Ok(dirty.len())
}

/// Returns whether the first dirty batch is older than `max.compaction.lag.ms`.
async fn is_overdue(
    job: &Job<'_>,
    segment: &Segment,
    first_dirty: Offset,
    now: Option<Timestamp>,
) -> Result<bool, LogError> {
    let (log, lag_ms) = (job.log, job.request.config.max_lag_ms);
    let Some(now) = now.filter(|_| lag_ms != i64::MAX) else {
        return Ok(false);
    };
    let timestamp = match log.cleaner.oldest_dirty.get() {
        Some((offset, timestamp)) if offset == first_dirty => timestamp,
        _ => {
            let request = ReadRequest {
                offset: first_dirty,
                size_max: 1,
                end_bound: job.request.stable_end,
            };
            let read = reader::read_cold(log, request).await?;
            let header = BatchHeader::parse(&read.chunks.concat());
            header.map_or(-1, |header| header.max_timestamp)
        }
    };
    log.cleaner.oldest_dirty.set(Some((first_dirty, timestamp)));
    Ok(age_ms(timestamp, segment.modified_at.get(), now) > lag_ms)
}

/// Returns a batch's age. If its timestamp is missing or in the future, `appended_by` counts.
fn age_ms(timestamp: Timestamp, appended_by: Timestamp, now: Timestamp) -> i64 {
    now.saturating_sub(match timestamp {
        ..0 => appended_by,
        timestamp => timestamp.min(appended_by),
    })
}

/// Rolls the active segment if its first batch is older than `max.compaction.lag.ms`.
async fn roll_if_overdue(job: &Job<'_>, now: Timestamp) -> Result<(), LogError> {
    let log = job.log;
    let active = Rc::clone(log.core.borrow().active());
    let index = active.loaded_index().expect("the active index is loaded");
    let first_timestamp = match index.borrow().first_timestamp {
        ..0 => active.created_at.get(),
        timestamp => timestamp,
    };
    let age_ms = age_ms(first_timestamp, active.modified_at.get(), now);
    let is_overdue = active.size.get() > 0 && age_ms > job.request.config.max_lag_ms;
    if is_overdue && !log.directory.space().is_low() {
        roll::roll(log, &active, now);
        stop::end_rolls(log).await?;
    }
    Ok(())
}

impl Log {
    /// Returns the bytes of the sealed segments that are not completely cleaned.
    pub fn dirty_size(&self) -> u64 {
        let segments = sealed_segments(&self.inner, Offset::MAX);
        let first_dirty = first_dirty_offset(&self.inner, &segments);
        let clean_count = segments.partition_point(|it| it.end_offset.get() <= first_dirty);
        total_size(&segments[clean_count..])
    }
}
