//! Applies retention: durably advances the log start offset, then deletes the segments below it.
//!
//! Segments are selected as in Kafka's `UnifiedLog.deleteOldSegments`: oldest first, while each
//! exceeds the time or size limit, and only below the high watermark. If the whole log has expired,
//! the active segment is rolled and deleted too.
//!
//! # Non-obvious
//! - Only the log start offset decides. Retention by time or size moves it to a segment's base
//!   offset, and segments entirely below it are deleted, whatever moved it. After a crash in
//!   between, recovery simply deletes the segments below the start that it finds.
//! - A log start offset is published only once it is durable, so it never decreases.
//! - If a segment cannot be deleted, no later one is: a corrupt checkpoint brings back the
//!   remaining segments, and they must have no gap.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::types::{ClockReading, Offset, Timestamp};

use crate::log::log::LogInner;
use crate::log::read::history;
use crate::log::read::reader::read_cold;
use crate::log::read::time_lookup::{segment_max_timestamp, sure_max_timestamp};
use crate::log::removal::Target;
use crate::log::segment::Segment;
use crate::log::write::roll;
use crate::log::{
    BrokenRule, Log, LogDirectory, LogError, ReadRequest, checkpoint, extension, segment_path,
};

/// Segments whose files are renamed in one call.
const RENAMED_TOGETHER_MAX: usize = 16;

/// A segment and its end offset.
type Bounded = (Rc<Segment>, Offset);

/// `None` is unlimited.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) retention_ms: Option<i64>,
    pub(super) retention_size: Option<u64>,
}

/// The result of applying the retention limits to a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Expiry {
    /// The end of the last segment to remove.
    pub end: Option<Offset>,
    pub blocker: Option<FutureSegment>,
}

/// The oldest remaining segment, whose timestamp is so far in the future that it blocks retention
/// by time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FutureSegment {
    pub base_offset: Offset,
    pub latest_time: Timestamp,
}

impl FutureSegment {
    /// Returns `None` if a tolerable difference between clocks explains `latest_time`.
    pub fn new(base_offset: Offset, latest_time: Timestamp, now: Timestamp) -> Option<Self> {
        let is_future = latest_time.saturating_sub(now) > ClockReading::TOLERANCE_MS;
        is_future.then_some(FutureSegment {
            base_offset,
            latest_time,
        })
    }
}

/// Finds the segments that `limits` remove. Without `now`, only the size limit applies.
pub(super) async fn expiry_under(
    log: &Rc<LogInner>,
    limits: Limits,
    high_watermark: Offset,
    now: Option<Timestamp>,
) -> Result<Expiry, LogError> {
    log.check_open()?;
    let segments = live_segments(log);
    let count = count_too_much(limits, &segments, high_watermark);
    let count = count.max(count_deleted(log, &segments, high_watermark));
    let rest = &segments[count..];
    let (old_count, blocker) = count_too_old(log, limits, rest, high_watermark, now).await?;
    let end = prepare_removal(log, &segments, count + old_count).await?;
    Ok(Expiry { end, blocker })
}

/// Returns the end of the first `count` segments, and rolls the active one if it is among them.
async fn prepare_removal(
    log: &Rc<LogInner>,
    segments: &[Bounded],
    mut count: usize,
) -> Result<Option<Offset>, LogError> {
    if log.directory.space().is_low() && log.core.borrow().segments.len() > 1 {
        // Rolling needs space, so the active segment waits until the older ones are gone.
        count = count.min(segments.len() - 1);
    }
    let Some((last, end)) = count.checked_sub(1).and_then(|at| segments.get(at)) else {
        return Ok(None);
    };
    log.check_open()?;
    if log.is_truncating.get() || last.is_dropped() || *end > log.state.borrow().log_end_offset {
        return Ok(None);
    }
    let active = Rc::clone(log.core.borrow().active());
    if Rc::ptr_eq(last, &active) {
        if active.end_offset.get() != *end {
            // The active segment grew during the checks. The next round deletes the segments.
            return Ok(None);
        }
        roll::roll(log, &active, log.reactor.wall_clock());
        if *end <= log.checkpoint.log_start_offset() {
            // The start does not move, but recovery must no longer begin in the rolled segment.
            checkpoint::advance(log).await?;
        }
    }
    Ok(Some(*end))
}

/// The segments that are not wholly below the log's start.
fn live_segments(log: &LogInner) -> Vec<Bounded> {
    let log_start_offset = log.state.borrow().log_start_offset;
    let core = log.core.borrow();
    let segments = core.segments.values();
    let ends = core.segments.keys().skip(1).copied();
    let ends = ends.chain([core.active().end_offset.get()]);
    let segments = segments.cloned().zip(ends);
    let is_active = |segment: &Rc<Segment>| Rc::ptr_eq(segment, core.active());
    segments
        .filter(|(segment, end)| *end > log_start_offset || is_active(segment))
        .collect()
}

/// Returns whether retention may delete a segment: not beyond the high watermark, and not an empty
/// active segment.
fn is_deletable((segment, end): &Bounded, high_watermark: Offset) -> bool {
    high_watermark >= *end && segment.size.get() > 0
}

/// Counts the oldest segments that can be deleted without taking the log below its size limit.
fn count_too_much(limits: Limits, segments: &[Bounded], high_watermark: Offset) -> usize {
    let Some(retention_size) = limits.retention_size else {
        return 0;
    };
    let size_in_bytes: u64 = segments.iter().map(|(segment, _)| segment.size.get()).sum();
    let Some(mut excess) = size_in_bytes.checked_sub(retention_size) else {
        return 0;
    };
    let goes = |bounded: &&Bounded| {
        let rest = excess.checked_sub(bounded.0.size.get());
        excess = rest.unwrap_or(0);
        rest.is_some() && is_deletable(bounded, high_watermark)
    };
    segments.iter().take_while(goes).count()
}

/// Returns 1 if space is low and the active segment holds only deleted records. Kafka would keep
/// that segment until it is rolled, which a full disk prevents.
fn count_deleted(log: &LogInner, segments: &[Bounded], high_watermark: Offset) -> usize {
    let start = log.state.borrow().log_start_offset;
    let is_deleted = |first: &Bounded| first.1 <= start && is_deletable(first, high_watermark);
    usize::from(log.directory.space().is_low() && segments.first().is_some_and(is_deleted))
}

/// Counts the leading segments that are too old, and returns the next one if it is in the future.
async fn count_too_old(
    log: &Rc<LogInner>,
    limits: Limits,
    segments: &[Bounded],
    high_watermark: Offset,
    now: Option<Timestamp>,
) -> Result<(usize, Option<FutureSegment>), LogError> {
    let Some((retention_ms, now)) = limits.retention_ms.zip(now) else {
        return Ok((0, None));
    };
    let is_too_old = |latest| now.saturating_sub(latest) > retention_ms;
    let mut count = 0;
    while let Some(bounded) = segments.get(count)
        && is_deletable(bounded, high_watermark)
    {
        let (segment, end) = bounded;
        let said = segment_max_timestamp(log, segment).await;
        // The cleaner may have replaced the segment; the next round looks at the new one.
        if segment.is_dropped() {
            break;
        }
        let mut latest = latest_time(segment, said.map(|(latest, _)| latest))?;
        if is_too_old(latest) {
            let mut sure = sure_max_timestamp(log, segment).await;
            if sure.as_ref().is_ok_and(|&latest| is_too_old(latest)) {
                sure = check_end(log, bounded).await.and(sure);
            }
            if segment.is_dropped() {
                break;
            }
            latest = latest_time(segment, sure)?;
        }
        if !is_too_old(latest) {
            // An active segment stays after DeleteRecords, but then keeps no records.
            let has_records = *end > log.state.borrow().log_start_offset;
            let blocker = FutureSegment::new(segment.base_offset, latest, now);
            return Ok((count, blocker.filter(|_| has_records)));
        }
        count += 1;
    }
    Ok((count, None))
}

/// Fails with [`LogError::Corrupt`] if the next segment was absent at startup. This one then spans
/// its offsets, but does not show their age.
async fn check_end(log: &Rc<LogInner>, (segment, end): &Bounded) -> Result<(), LogError> {
    let was_active = segment.created_at.get() != 0;
    if was_active {
        return Ok(());
    }
    let request = ReadRequest {
        offset: *end - 1,
        size_max: 1,
        end_bound: *end,
    };
    let read = match read_cold(log, request).await {
        Err(LogError::OffsetOutOfRange { .. }) => return Ok(()),
        read => read?,
    };
    if read.size > 0 || segment.manifest.get().is_some() || segment.is_dropped() {
        return Ok(());
    }
    // Kafka's compaction also leaves such a gap, so it must not delay retention.
    let _names = log.names.acquire(1).await;
    log.check_open()?;
    let path = segment_path(&log.path, *end, extension::MISSING);
    match log.directory.space().wait().write_file(&path, &[]).await {
        // Retention is what frees space.
        Err(error) if error.is_no_space() => Ok(()),
        written => written.inspect_err(|error| log.directory.fail_if_flush(error)),
    }
}

/// Returns the time from which a segment's age counts, given its largest timestamp.
pub(super) fn latest_time(
    segment: &Segment,
    found: Result<Timestamp, LogError>,
) -> Result<Timestamp, LogError> {
    match found {
        // Without a timestamp, Kafka uses the file's modification time.
        Ok(..0) => Ok(segment.modified_at.get()),
        // Both the index and the segment are corrupt. The data is at least this old.
        Err(LogError::Corrupt { .. }) => Ok(segment.modified_at.get()),
        found => found,
    }
}

/// See [`Log::drop_old_segments`].
pub(in crate::log) async fn drop_old_segments(
    log: &Rc<LogInner>,
    below: Offset,
) -> Result<usize, LogError> {
    let _names = log.names.acquire(1).await;
    log.check_open()?;
    if log.is_truncating.get() {
        // The truncation may read these segments, and point its checkpoint at them.
        return Ok(0);
    }
    remove_truncated(log);
    let dropped = take_out(log, below);
    history::retire(log, &dropped, extension::DELETED);
    let delay = log.config.borrow().file_delete_delay;
    let renamed = rename_files(&log.directory, &log.path, &dropped).await;
    let renamed = renamed.inspect_err(|error| log.directory.fail(error))?;
    for (segment, files) in dropped.iter().zip(renamed) {
        let segments = vec![Rc::clone(segment)];
        log.directory
            .removals()
            .remove_later(delay, Target::Files(files), segments);
    }
    if let Some(last) = dropped.last() {
        logging::info!(
            partition = %log.partition,
            segments = dropped.len(),
            log_start_offset = last.end_offset.get(),
            "dropped old segments"
        );
    }
    Ok(dropped.len())
}

/// Takes the segments that lie below the durable start of the log and `below` out of use.
fn take_out(log: &LogInner, below: Offset) -> Vec<Rc<Segment>> {
    let mut core = log.core.borrow_mut();
    let mut dropped = Vec::new();
    while core.segments.len() > 1
        && let Some(first) = core.segments.first_entry()
        && first.get().is_sealed()
        && first.get().end_offset.get() <= below
        && (log.checkpoint.is_done_with(first.get()) || drops_ahead(log, first.get()))
    {
        dropped.push(first.remove());
    }
    drop(core);
    for segment in &dropped {
        segment.take_out_of_use();
    }
    dropped
}

/// Returns whether a test's broken rule drops the segment before the start is durable.
fn drops_ahead(log: &LogInner, segment: &Segment) -> bool {
    log.directory.breaks(BrokenRule::DropsAheadOfTheStart)
        && segment.end_offset.get() <= log.state.borrow().log_start_offset
}

/// Renames files in order, and waits briefly for free space if a new name needs it.
pub(in crate::log) async fn rename_each(
    directory: &LogDirectory,
    names: &[(PathBuf, PathBuf)],
) -> Vec<std::io::Result<()>> {
    let disk = directory.disk();
    let mut wait = directory.space().wait();
    let mut outcomes = disk.rename_each(names.to_vec()).await;
    while let Some(Err(error)) = outcomes.last()
        && wait.should_retry(error).await
    {
        outcomes.pop();
        outcomes.extend(disk.rename_each(names[outcomes.len()..].to_vec()).await);
    }
    outcomes
}

/// Renames the files of segments out of use. Returns the new names and sizes for each segment.
pub(in crate::log) async fn rename_files(
    directory: &LogDirectory,
    log_path: &Path,
    segments: &[Rc<Segment>],
) -> Result<Vec<Vec<(PathBuf, u64)>>, LogError> {
    let mut renamed = Vec::with_capacity(segments.len());
    for some in segments.chunks(RENAMED_TOGETHER_MAX) {
        let extensions: Vec<_> = some.iter().map(|it| it.files(&extension::ALL)).collect();
        let names = some
            .iter()
            .zip(&extensions)
            .flat_map(|(segment, extensions)| {
                extensions.iter().map(|extension| {
                    let from = segment_path(log_path, segment.base_offset, extension);
                    let to = from.with_added_extension(extension::DELETED);
                    (from, to)
                })
            });
        let names: Vec<_> = names.collect();
        let outcomes = rename_each(directory, &names).await;
        let mut named = names.into_iter().zip(outcomes);
        for (segment, extensions) in some.iter().zip(&extensions) {
            let mut files = Vec::new();
            for (extension, ((from, to), outcome)) in extensions.iter().zip(&mut named) {
                let is_log = *extension == extension::LOG;
                let size = if is_log { segment.size.get() } else { 0 };
                match outcome {
                    Ok(()) => files.push((to, size)),
                    // The snapshot of the first segment, or an index that was lost.
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                    Err(error) => return Err(LogError::io(&from, error)),
                }
            }
            renamed.push(files);
        }
    }
    Ok(renamed)
}

/// Removes the copies of truncated batches that the log start offset has passed.
fn remove_truncated(log: &LogInner) {
    let start = log.state.borrow().log_start_offset;
    let paths = log.truncated.borrow_mut().take_expired(&log.path, start);
    if !paths.is_empty() {
        log.directory
            .removals()
            .remove_later(Duration::ZERO, Target::Files(paths), Vec::new());
    }
}

impl Log {
    /// Returns what the log's retention settings remove, without moving the start. It rolls the
    /// active segment if that has expired too. Without `now`, only the size limit applies.
    pub async fn expiry(
        &self,
        high_watermark: Offset,
        now: Option<Timestamp>,
    ) -> Result<Expiry, LogError> {
        let log = &self.inner;
        let limits = Limits {
            retention_ms: log.config.borrow().retention_ms,
            retention_size: log.config.borrow().retention_size,
        };
        expiry_under(log, limits, high_watermark, now).await
    }

    /// Raises the log start offset to `offset`, but not above the log end, and returns whether it
    /// rose. On return it is durable, and reads below it are rejected.
    pub async fn raise_log_start(&self, offset: Offset) -> Result<bool, LogError> {
        let log = &self.inner;
        log.check_open()?;
        let offset = offset.min(log.state.borrow().log_end_offset);
        if log.directory.breaks(BrokenRule::DropsAheadOfTheStart) {
            let mut state = log.state.borrow_mut();
            let moved = offset > state.log_start_offset;
            state.raise_log_start(offset);
            return Ok(moved);
        }
        let moved = log.checkpoint.want_start(offset);
        // A concurrent call may have raised it without completing its checkpoint yet.
        if offset > log.checkpoint.log_start_offset() {
            checkpoint::advance(log).await?;
        }
        Ok(moved)
    }

    /// Deletes the segments that lie wholly below both `below` and the durable log start offset,
    /// and returns their number. Their files are renamed to `.deleted`, and removed after
    /// `file.delete.delay.ms`. Reads in progress can finish.
    pub async fn drop_old_segments(&self, below: Offset) -> Result<usize, LogError> {
        drop_old_segments(&self.inner, below).await
    }
}
