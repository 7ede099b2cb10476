//! Carries out the scheduler's syncs (rule 5).
//!
//! A sync makes durable what its log has written by the time it is submitted. The files of many
//! logs are synced at once, so that the kernel merges their flushes.

use std::rc::Rc;

use ringlog_io::File;
use ringlog_protocol::metrics::Distribution;

use super::writer;
use crate::log::log::LogInner;
use crate::log::schedule::WriteState;
use crate::log::segment::Segment;
use crate::log::{BrokenRule, Log, LogDirectory, LogError};

/// Carries out a log's ordered sync, for each file that has unflushed writes.
pub(super) async fn sync(log: Rc<LogInner>) {
    let directory = &log.directory;
    let _permit = directory.flusher().file_syncs().acquire(1).await;
    log.schedule(WriteState::begin_sync);
    let size = log.ends().written.bytes - log.ends().synced.bytes;
    directory.metrics().record(Distribution::FlushLogs, 1);
    directory.metrics().record(Distribution::FlushSize, size);
    let segments = std::mem::take(&mut log.core.borrow_mut().unflushed);
    for segment in segments {
        let Some(file) = named_file(directory, &segment).await else {
            return;
        };
        let mut synced = sync_file(&log, &file).await;
        if synced.is_err() && directory.breaks(BrokenRule::RetriesFailedFlush) {
            synced = sync_file(&log, &file).await;
        }
        if let Err(error) = synced {
            return directory.fail(&LogError::flush(file.path(), error));
        }
    }
    // If another flush has failed meanwhile, what this one has kept is unknown (rule 10).
    if !directory.has_failed() {
        if directory.breaks(BrokenRule::FlushCountsLaterWrites) {
            log.schedule(WriteState::begin_sync);
        }
        log.schedule(WriteState::end_sync);
        log.report_progress();
    }
}

/// Returns a written segment's file once its name is durable, unless the directory fails.
async fn named_file(directory: &LogDirectory, segment: &Segment) -> Option<File> {
    while !directory.has_failed() {
        if segment.has_durable_name() {
            return Some(segment.open_file().expect("a written segment is open"));
        }
        segment.changed.notified().await;
    }
    None
}

async fn sync_file(log: &LogInner, file: &File) -> std::io::Result<()> {
    let (directory, ends) = (&log.directory, log.ends());
    if directory.breaks(BrokenRule::FlushesTheDeviceOnly)
        || directory.breaks(BrokenRule::CountsUnsyncedZeros)
    {
        return directory.flusher().device_flush().flush().await;
    }
    let work = writer::work_of(log, ends.synced.bytes..ends.written.bytes);
    let events = directory.metrics().events();
    events.during(work, || file.sync_data()).await
}

/// Makes durable what is written now, because the log becomes power-safe. A full directory flushes
/// nothing any more but is still read, so there it syncs the files and their names itself.
pub(in crate::log) async fn harden(log: &Rc<LogInner>) -> Result<(), LogError> {
    match log.flush_all().await {
        Err(LogError::Full { .. }) => {}
        flushed => return flushed,
    }
    let synced = sync_unflushed(log).await;
    synced.inspect_err(|error| log.directory.fail(error))
}

async fn sync_unflushed(log: &LogInner) -> Result<(), LogError> {
    let mut unflushed = Vec::from_iter(log.core.borrow().segments.values().cloned());
    unflushed.retain(|it| it.end_offset.get() > log.ends().synced.end);
    // The last segment may have no file, for lack of space.
    for file in unflushed.iter().filter_map(|it| it.open_file()) {
        let synced = file.sync_data().await;
        synced.map_err(|error| LogError::flush(file.path(), error))?;
    }
    if let Some(journal) = log.directory.journal() {
        journal.sync_cached().await?;
    }
    let _names = log.names.acquire(1).await;
    if log.is_closed.get() {
        return Err(LogError::Closed);
    }
    let synced = log.directory.disk().sync_dir(&log.path).await;
    synced.map_err(|error| LogError::flush(&log.path, error))
}

impl Log {
    /// Makes everything that is written durable, even if the directory is full.
    pub async fn harden(&self) -> Result<(), LogError> {
        harden(&self.inner).await
    }
}
