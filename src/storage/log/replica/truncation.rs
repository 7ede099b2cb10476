//! Truncates a log, as a follower must when it has records that its leader lacks (KIP-101,
//! KIP-279).
//!
//! First, a checkpoint is made durable whose recovery point precedes the truncation point and that
//! guarantees nothing about later data. Then the later segments are removed. Finally, the segment
//! with the truncation point is zeroed from there to the highest byte ever written, and shortened
//! (rule 7). A crash in between leaves the whole log, or a prefix that is at least as long as
//! requested.
//!
//! # Non-obvious
//! - Reads of the truncated segment finish before its file changes.

use std::rc::Rc;

use ringlog_io::{Boxed, File, IoClass, Permit, WRITE_UNIT};
use ringlog_log_state::LogState;
use ringlog_protocol::types::Offset;

use super::cut_search::find_truncation;
use crate::log::index::entries::SegmentIndex;
use crate::log::log::LogInner;
use crate::log::recovery::cut::truncate_file;
use crate::log::replay::mixed::may_have_tearable_gap;
use crate::log::segment::Segment;
use crate::log::segment_files::remove_files;
use crate::log::write::roll;
use crate::log::{
    BrokenRule, Log, LogError, checkpoint, extension, parse_segment_name, segment_path, stop,
};

/// The extension of a copy that is not complete yet. Recovery removes files that end in `deleted`.
const COPY_EXTENSION: &str = "copy.deleted";

/// Bytes that are copied at a time.
const COPY_SIZE: u64 = 1 << 20;

/// A truncation point, and the log's state there.
pub(in crate::log) struct TruncationPoint {
    /// The segment that contains it, with its remaining size. Its file stays even if it becomes
    /// empty.
    pub(in crate::log) segment: Rc<Segment>,
    pub(in crate::log) state: LogState,
    pub(in crate::log) index: SegmentIndex,
    /// The bytes of the last write unit that precede the truncation point.
    pub(in crate::log) partial_unit: Vec<u8>,
}

/// Keeps the cleaner, checkpoints and seals of a log from running.
pub(in crate::log) struct Paused {
    _cleaning: Permit,
    running: Permit,
    sealing: Permit,
}

pub(in crate::log) fn out_of_range(log: &LogInner, offset: Offset) -> LogError {
    LogError::OffsetOutOfRange {
        offset,
        log_start_offset: log.checkpoint.wanted_start(),
        end: log.state.borrow().log_end_offset,
    }
}

/// Waits until everything appended is durable and nothing else changes the log's files.
pub(in crate::log) async fn pause(log: &Rc<LogInner>) -> Result<Paused, LogError> {
    let _cleaning = log.cleaner.pause().await;
    log.flush_all().await?;
    log.directory.journaling().release_frames(log.key()).await?;
    stop::end_rolls(log).await?;
    let running = log.checkpoint.pause().await;
    let sealing = log.sealing.acquire(1).await;
    log.check_open()?;
    settle(log).await?;
    Ok(Paused {
        _cleaning,
        running,
        sealing,
    })
}

/// Ends a truncation or a restart, and wakes the readers that wait for the active segment's file.
pub(in crate::log) fn finish(log: &LogInner) {
    log.is_truncating.set(false);
    let active = Rc::clone(log.core.borrow().active());
    active.changed.notify_all();
}

fn truncate(log: &Rc<LogInner>, offset: Offset) -> Boxed<'_, Result<Offset, LogError>> {
    Box::pin(async move {
        let paused = pause(log).await?;
        // Checked only now, because the start may have moved during the wait.
        if offset < log.checkpoint.wanted_start() {
            return Err(out_of_range(log, offset));
        }
        let (lowered, cut) = find_truncation(log, offset).await?;
        checkpoint::write_slot(log, &lowered).await?;
        let end = cut.state.log_end_offset;
        let gaps_end = log.checkpoint.gaps_end();
        log.checkpoint.truncated_to(end);
        logging::info!(partition = %log.partition, end, "truncating");
        let active = Rc::clone(&cut.segment);
        let (dropped, file) = take_back(log, cut, active.base_offset);
        for segment in &dropped {
            segment.unread().await;
            segment.revoke_reads().await;
        }
        remove_after(log, &dropped, end).await?;
        // Torn zeros could move a batch into such a gap.
        let must_copy = may_have_tearable_gap(end, gaps_end.min(dropped[0].end_offset.get()));
        let file = truncate_segment(log, &dropped[0], file, active.size.get(), must_copy).await?;
        active.file.replace(Some(file));
        drop(paused.sealing);
        roll::write_indexes(log, &active).await?;
        log.checkpoint.indexes_written(&active);
        drop(paused.running);
        checkpoint::make(log).await?;
        Ok(end)
    })
}

/// Waits for running flushes and writes of zeros. No append may be pending.
async fn settle(log: &LogInner) -> Result<(), LogError> {
    loop {
        let progressed = log.progressed.notified();
        if !log.write_state().is_syncing() {
            break;
        }
        log.directory.check_works()?;
        progressed.await;
    }
    let active = Rc::clone(log.core.borrow().active());
    active.prepared(&log.directory).await?;
    log.directory.ahead_budget().keep(&active, 0);
    Ok(())
}

/// Makes the log end at the truncation point, in an active segment that has no file yet. Returns
/// the segments from `first` on, which readers may still have, and the first one's file if it is
/// open for writing.
pub(in crate::log) fn take_back(
    log: &LogInner,
    cut: TruncationPoint,
    first: Offset,
) -> (Vec<Rc<Segment>>, Option<File>) {
    let mut core = log.core.borrow_mut();
    let end = cut.state.log_end_offset;
    let dropped = core.segments.split_off(&first);
    // Not sealed even briefly: readers would cache its old index and a read-only file.
    cut.segment.reopen(cut.index, log.reactor.wall_clock());
    core.segments.insert(cut.segment.base_offset, cut.segment);
    core.tail.forget_before(Offset::MAX);
    core.partial_unit = cut.partial_unit;
    core.unflushed.clear();
    log.schedule(|it| it.truncate(end));
    drop(core);
    log.state.replace(cut.state);
    log.replication.truncated_to(end);
    log.directory
        .offset_files()
        .high_watermarks()
        .mark_changed();
    log.cleaner.truncated();
    log.generation.update(|generation| generation + 1);
    log.read_ahead.borrow_mut().clear();
    let dropped: Vec<_> = dropped.into_values().collect();
    let file = dropped[0].open_file();
    let file = file.filter(|_| !dropped[0].is_sealed());
    for segment in &dropped {
        segment.take_out_of_use();
        segment.changed.notify_all();
    }
    (dropped, file)
}

/// Removes the segments and snapshots after the truncation point, the newest segment first. The
/// first of `dropped` contains that point and loses only its manifest.
async fn remove_after(
    log: &LogInner,
    dropped: &[Rc<Segment>],
    end: Offset,
) -> Result<(), LogError> {
    let _names = log.names.acquire(1).await;
    let disk = log.directory.disk();
    let mut paths = Vec::new();
    for segment in dropped.iter().filter(|it| it.manifest.get().is_some()) {
        paths.push(segment_path(
            &log.path,
            segment.base_offset,
            extension::MANIFEST,
        ));
    }
    for segment in dropped[1..].iter().rev() {
        for extension in segment.files(&extension::CONTENTS) {
            paths.push(segment_path(&log.path, segment.base_offset, extension));
        }
    }
    let listed = disk.list_dir(&log.path).await;
    for entry in listed.map_err(|error| LogError::io(&log.path, error))? {
        // Including the snapshots of clean shutdowns.
        if let Some((offset, extension::SNAPSHOT)) = parse_segment_name(&entry.name)
            && offset > end
        {
            paths.push(log.path.join(&entry.name));
        }
    }
    remove_files(disk, &log.path, paths).await
}

/// Zeroes a segment from `position` to the highest byte ever written, shortens it, and returns it
/// open for writing.
async fn truncate_segment(
    log: &LogInner,
    segment: &Segment,
    file: Option<File>,
    position: u64,
    must_copy: bool,
) -> Result<File, LogError> {
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    let _names = log.names.acquire(1).await;
    let file = match file {
        Some(file) => file,
        None => {
            let options = log.directory.locked_for_writing(false);
            let opened = log.directory.disk().open(&path, options).await;
            opened.map_err(|error| LogError::io(&path, error))?
        }
    };
    if must_copy || !matches!(file.release_pages(position).await, Ok(true)) {
        return replace_with_prefix(log, segment, &file, position).await;
    }
    let end = if log.directory.breaks(BrokenRule::CutsNothing) {
        position
    } else {
        segment.size.get()
    };
    truncate_file(log.directory.disk(), (&file, &path), position, end).await?;
    Ok(file)
}

/// Replaces a segment's file with a copy of its first `size` bytes, and returns it open for
/// writing. The old file, whose pages sockets may still hold, does not change.
async fn replace_with_prefix(
    log: &LogInner,
    segment: &Segment,
    old: &File,
    size: u64,
) -> Result<File, LogError> {
    let disk = log.directory.disk();
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    let copy_path = segment_path(&log.path, segment.base_offset, COPY_EXTENSION);
    let failed = |error| LogError::io(&copy_path, error);
    let opened = disk.open(&copy_path, log.directory.locked_for_writing(true));
    let copy = opened.await.map_err(failed)?;
    for position in (0..size).step_by(COPY_SIZE as usize) {
        let wanted = COPY_SIZE.min(size - position) as usize;
        let read = old.read_at(position, wanted, IoClass::Background).await;
        let bytes = read.map_err(|error| LogError::io(&path, error))?;
        if bytes.len() < wanted {
            return Err(LogError::io(
                &path,
                std::io::ErrorKind::UnexpectedEof.into(),
            ));
        }
        let mut buffer = disk.unfilled_buffer(wanted.next_multiple_of(WRITE_UNIT));
        buffer.extend(&bytes);
        let written = copy.write_at(buffer.finish(), position, IoClass::Background);
        written.await.map_err(failed)?;
    }
    copy.set_size(size).await.map_err(failed)?;
    let synced = copy.sync_all().await;
    synced.map_err(|error| LogError::flush(&copy_path, error))?;
    drop(copy);
    disk.rename(&copy_path, &path).await.map_err(failed)?;
    let synced = disk.sync_dir(&log.path).await;
    synced.map_err(|error| LogError::flush(&log.path, error))?;
    let opened = disk.open(&path, log.directory.locked_for_writing(false));
    opened.await.map_err(|error| LogError::io(&path, error))
}

impl Log {
    /// Removes the batch that contains `offset` and all later batches. Returns the new log end,
    /// which is durable, or [`LogError::OffsetOutOfRange`] below the log start offset.
    ///
    /// Nothing may be appended until it returns. The remaining batches stay readable, and retries
    /// of them are still recognized.
    pub async fn truncate_to(&self, offset: Offset) -> Result<Offset, LogError> {
        let log = &self.inner;
        let _permit = log.replication.rewinding.acquire(1).await;
        log.check_open()?;
        let end = log.state.borrow().log_end_offset;
        if offset >= end {
            return Ok(end);
        }
        log.is_truncating.set(true);
        let truncated = truncate(log, offset).await;
        finish(log);
        truncated.inspect_err(|error| {
            log.record_corruption(error);
            log.directory.fail(error);
        })
    }
}
