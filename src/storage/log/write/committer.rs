//! Carries out the scheduler's syncs. Each makes durable what its log has written by the time it is
//! submitted.
//!
//! One flush of the device serves the logs whose writes went to already-written blocks inside a
//! synced size (rule 5). The others sync their files at once, so that the kernel merges flushes.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

use ringlog_base::metrics::Distribution;
use ringlog_runtime::io::{File, Notify, OneshotSender, Semaphore, Task, oneshot};
use ringlog_settings::config::IoBudgets;

use super::writer;
use crate::log::log::LogInner;
use crate::log::schedule::WriteState;
use crate::log::segment::Segment;
use crate::log::segment_state::Unflushed;
use crate::log::{BrokenRule, LogDirectory, LogError};

/// Syncs of single files in flight at most, per directory and shard. Each takes a kernel worker, or
/// waits for one.
const FILE_SYNCS_IN_FLIGHT_MAX: usize = 64;

/// The device is flushed when logs that do not wait for flushes have left so many bytes in its
/// volatile cache, per directory and shard. Else the next flush that somebody needs would take as
/// long as all of them, and everybody's writes with it.
/// `shard.flush.step.bytes` replaces this default.
const CACHED_BYTES_MAX: usize = 16 << 20;

/// What gathers flushes and submits them.
pub(in crate::log) struct Committer {
    wanted: RefCell<Vec<Weak<LogInner>>>,
    /// Who waits for the next flush of the device to complete.
    waiting: RefCell<Vec<OneshotSender<Result<(), LogError>>>>,
    /// Written by logs that do not wait for flushes, since the last flush of the device.
    cached_bytes: Cell<usize>,
    cached_bytes_max: Cell<usize>,
    allows_dsync: Cell<bool>,
    changed: Notify,
    is_stopped: Cell<bool>,
    file_syncs: Semaphore,
}

/// The segments that a sync covers, and how far they were written when it was submitted.
type Covered = Vec<(Rc<Segment>, u64)>;

impl Committer {
    pub(in crate::log) fn new() -> Committer {
        Committer {
            wanted: RefCell::new(Vec::new()),
            waiting: RefCell::default(),
            cached_bytes: Cell::new(0),
            cached_bytes_max: Cell::new(CACHED_BYTES_MAX),
            allows_dsync: Cell::new(true),
            changed: Notify::new(),
            is_stopped: Cell::new(false),
            file_syncs: Semaphore::new(FILE_SYNCS_IN_FLIGHT_MAX),
        }
    }

    /// Starts a log's ordered sync, together with those of other logs.
    pub(super) fn request(&self, log: &Rc<LogInner>) {
        self.wanted.borrow_mut().push(Rc::downgrade(log));
        self.changed.notify_all();
    }

    /// The device has `size` bytes more that nobody has asked a flush for.
    pub(super) fn cached(&self, size: usize) {
        self.cached_bytes.update(|it| it + size);
        if self.cached_bytes.get() >= self.cached_bytes_max.get() {
            self.changed.notify_all();
        }
    }

    /// A flush of the device that is submitted after this call, shared with the logs and with
    /// others who ask for one.
    pub(in crate::log) async fn shared_device_flush(&self) -> Result<(), LogError> {
        if self.is_stopped.get() {
            return Err(LogError::Closed);
        }
        let (waiting, flushed) = oneshot();
        self.waiting.borrow_mut().push(waiting);
        self.changed.notify_all();
        flushed.await.unwrap_or(Err(LogError::Closed))
    }

    pub(in crate::log) fn stop(&self) {
        self.is_stopped.set(true);
        self.waiting.borrow_mut().clear();
        self.changed.notify_all();
    }

    /// The committer's task.
    pub(in crate::log) async fn run(directory: LogDirectory) {
        let committer = directory.committer();
        while !committer.is_stopped.get() {
            let changed = committer.changed.notified();
            let wanted = std::mem::take(&mut *committer.wanted.borrow_mut());
            let waiting = std::mem::take(&mut *committer.waiting.borrow_mut());
            let is_due = committer.cached_bytes.get() >= committer.cached_bytes_max.get();
            if wanted.is_empty() && waiting.is_empty() && !is_due {
                changed.await;
                continue;
            }
            let (by_device, by_file): (Vec<_>, Vec<_>) = wanted
                .into_iter()
                .filter_map(|log| log.upgrade())
                .partition(|log| directory.flushes_by_device() && is_covered(log));
            for log in by_file {
                let reactor = log.reactor.clone();
                reactor.spawn(sync_files(log)).detach();
            }
            if !by_device.is_empty() || !waiting.is_empty() || is_due {
                flush_device(&directory, by_device, waiting).await;
            }
        }
    }
}

impl LogDirectory {
    #[doc(hidden)]
    pub fn configure_flushes(&self, budgets: &IoBudgets) {
        self.committer().cached_bytes_max.set(budgets.flush_step);
        self.committer().allows_dsync.set(budgets.allows_dsync);
    }

    /// Returns whether writes into allocated blocks may use `RWF_DSYNC` now.
    pub(in crate::log) fn is_dsync_enabled(&self) -> bool {
        self.committer().allows_dsync.get() && !self.is_low_on_space()
    }
}

fn is_covered(log: &LogInner) -> bool {
    let core = log.core.borrow();
    let is_forced = log.directory.breaks(BrokenRule::FlushesTheDeviceOnly);
    is_forced || core.unflushed.iter().all(|segment| segment.is_covered())
}

/// One flush for all of `logs`, and for those who are `waiting`.
async fn flush_device(
    directory: &LogDirectory,
    logs: Vec<Rc<LogInner>>,
    waiting: Vec<OneshotSender<Result<(), LogError>>>,
) {
    begin(directory, &logs);
    directory.committer().cached_bytes.set(0);
    let mut flushed = directory.device_flush().flush().await;
    if flushed.is_err() && directory.breaks(BrokenRule::RetriesFailedFlush) {
        flushed = directory.device_flush().flush().await;
    }
    let flushed = flushed.map_err(|error| LogError::flush(directory.path(), error));
    match &flushed {
        Ok(()) => logs.iter().for_each(finish),
        Err(error) => directory.fail(error),
    }
    for waiting in waiting {
        waiting.send(flushed.clone());
    }
}

fn start_sync(log: &LogInner, file: &File) -> Task<std::io::Result<()>> {
    let ends = log.ends();
    let work = writer::work_of(log, ends.synced.bytes..ends.written.bytes);
    let events = log.directory.metrics().events();
    events.during(work, || file.sync_data())
}

/// Syncs the files of one log that have unflushed writes.
async fn sync_files(log: Rc<LogInner>) {
    let _permit = log.directory.committer().file_syncs.acquire(1).await;
    let covered = begin(&log.directory, std::slice::from_ref(&log));
    for (segment, _) in &covered {
        loop {
            let changed = segment.changed.notified();
            if log.directory.failure().is_some() {
                // Of a log that is deleted from a full directory the files may be closed.
                return;
            }
            if segment.has_durable_name() {
                break;
            }
            changed.await;
        }
        let file = segment.open_file().expect("a written segment is open");
        let mut synced = start_sync(&log, &file).await;
        if synced.is_err() && log.directory.breaks(BrokenRule::RetriesFailedFlush) {
            synced = file.sync_data().await;
        }
        if let Err(error) = synced {
            return log.directory.fail(&LogError::flush(file.path(), error));
        }
    }
    for (segment, position) in &covered {
        segment.update_covered(|covered| covered.file_synced(*position));
    }
    finish(&log);
}

/// Notes what a flush that is submitted next will cover.
fn begin(directory: &LogDirectory, logs: &[Rc<LogInner>]) -> Covered {
    let (mut covered, mut size) = (Covered::new(), 0);
    for log in logs {
        log.schedule(WriteState::begin_sync);
        size += log.ends().written.bytes - log.ends().synced.bytes;
        for segment in log.core.borrow_mut().unflushed.drain(..) {
            segment.change(|it| it.unflushed = Unflushed::None);
            let position = segment.written_position.get();
            covered.push((segment, position));
        }
    }
    if !logs.is_empty() {
        let metrics = directory.metrics();
        metrics.record(Distribution::FlushLogs, logs.len() as u64);
        metrics.record(Distribution::FlushSize, size);
    }
    covered
}

fn finish(log: &Rc<LogInner>) {
    if log.directory.failure().is_some() {
        // Another flush has failed in the meantime: what this one has kept is not known.
        return;
    }
    if log.directory.breaks(BrokenRule::FlushCountsLaterWrites) {
        begin(&log.directory, std::slice::from_ref(log));
    }
    log.schedule(WriteState::end_sync);
    log.tell_progress();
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
    // The last one may have found no room for a file.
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
