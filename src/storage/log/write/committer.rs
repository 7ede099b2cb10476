//! Carries out the scheduler's syncs, and the flushes of the device for checkpoints (rule 5).
//!
//! A sync makes durable what its log has written by the time it is submitted. The files of many
//! logs are synced at once, so that the kernel merges their flushes.

use std::cell::Cell;
use std::rc::Rc;

use ringlog_base::metrics::Distribution;
use ringlog_runtime::io::{File, Semaphore};
use ringlog_settings::config::IoBudgets;

use super::writer;
use crate::log::log::LogInner;
use crate::log::schedule::WriteState;
use crate::log::segment::Segment;
use crate::log::{BrokenRule, LogDirectory, LogError};

/// Syncs of single files in flight at most, per directory and shard. Each takes a kernel worker, or
/// waits for one.
const FILE_SYNCS_IN_FLIGHT_MAX: usize = 64;

/// The device is flushed when a shard's kill-safe logs in one directory have left this many bytes
/// in its volatile cache. Otherwise the next required flush would have to persist them all, and
/// would delay every write. `shard.flush.step.bytes` replaces this default.
const CACHED_BYTES_MAX: usize = 16 << 20;

/// One shard's syncs and flushes in one log directory.
pub(in crate::log) struct Committer {
    /// Written by logs that do not wait for flushes, since the last flush of the device.
    cached_bytes: Cell<usize>,
    cached_bytes_max: Cell<usize>,
    allows_dsync: Cell<bool>,
    file_syncs: Semaphore,
    /// Held during a flush of the device.
    flushing: Semaphore,
    /// The numbers of the last such flush that has begun, and of the last that has succeeded.
    begun_number: Cell<u64>,
    flushed_number: Cell<u64>,
}

impl Committer {
    pub(in crate::log) fn new() -> Committer {
        Committer {
            cached_bytes: Cell::new(0),
            cached_bytes_max: Cell::new(CACHED_BYTES_MAX),
            allows_dsync: Cell::new(true),
            file_syncs: Semaphore::new(FILE_SYNCS_IN_FLIGHT_MAX),
            flushing: Semaphore::new(1),
            begun_number: Cell::new(0),
            flushed_number: Cell::new(0),
        }
    }
}

impl LogDirectory {
    pub fn configure_flushes(&self, budgets: &IoBudgets) {
        self.committer().cached_bytes_max.set(budgets.flush_step);
        self.committer().allows_dsync.set(budgets.allows_dsync);
    }

    /// Returns whether writes into allocated blocks may use `RWF_DSYNC` now.
    pub(in crate::log) fn is_dsync_enabled(&self) -> bool {
        self.committer().allows_dsync.get() && !self.is_low_on_space()
    }

    /// Counts `size` more bytes in the device's cache for which no flush is due.
    pub(super) fn add_cached(&self, size: usize) {
        let committer = self.committer();
        committer.cached_bytes.update(|it| it + size);
        if committer.cached_bytes.get() >= committer.cached_bytes_max.get() {
            committer.cached_bytes.set(0);
            let directory = self.clone();
            let flushing = async move { directory.flush_device().await };
            self.reactor().spawn(flushing).detach();
        }
    }

    /// Waits for a flush of the device that begins after this call. Callers that wait for the same
    /// running flush share the next one. A failure fails the directory.
    pub(in crate::log) async fn flush_device(&self) -> Result<(), LogError> {
        let committer = self.committer();
        let last_number = committer.begun_number.get();
        let _permit = committer.flushing.acquire(1).await;
        if committer.flushed_number.get() > last_number {
            return Ok(());
        }
        self.check_runs()?;
        committer.begun_number.update(|it| it + 1);
        committer.cached_bytes.set(0);
        let flushed = self.device_flush().flush().await;
        let flushed = flushed.map_err(|error| LogError::flush(self.path(), error));
        flushed.inspect_err(|error| self.fail(error))?;
        committer.flushed_number.set(committer.begun_number.get());
        Ok(())
    }
}

/// Carries out a log's ordered sync, for each file that has unflushed writes.
pub(super) async fn sync(log: Rc<LogInner>) {
    let directory = &log.directory;
    let _permit = directory.committer().file_syncs.acquire(1).await;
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
        log.tell_progress();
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
        return directory.device_flush().flush().await;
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
