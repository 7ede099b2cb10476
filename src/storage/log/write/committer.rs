//! Group commit: one flush makes durable what was written, of all logs of a directory, by the time
//! it is submitted. While it is in flight the next group gathers; there is no timer.
//!
//! A flush of the device serves the logs whose writes went to already-written blocks inside a
//! synced size (rule 5); the others sync their own files, several at a time.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use ringlog_base::metrics::Distribution;
use ringlog_base::types::{Monotonic, Offset};
use ringlog_runtime::io::{File, Notify, OneshotSender, Semaphore, Task, oneshot};
use ringlog_settings::config::IoBudgets;

use super::disk_budget::DiskBudget;
use super::write_window::WindowShare;
use super::writer;
use crate::log::log::{Core, LogInner};
use crate::log::segment::{Segment, extension, segment_path};
use crate::log::segment_state::Unflushed;
use crate::log::{BrokenRule, LogDirectory, LogError};

/// Syncs of single files in flight at most, per directory and shard.
const FILE_SYNCS_IN_FLIGHT_MAX: usize = 16;

/// The device is flushed when logs that do not wait for flushes have left so many bytes in its
/// volatile cache, per directory and shard. Else the next flush that somebody needs would take as
/// long as all of them, and everybody's writes with it.
/// `shard.flush.step.bytes` replaces this default.
const CACHED_BYTES_MAX: usize = 16 << 20;

/// A disk with time to spare is flushed after this many bytes already. Writes wait for a running
/// flush, so short flushes keep their latency low.
const EARLY_FLUSH_SIZE_MIN: usize = 1 << 20;

/// An early flush waits for this multiple of the previous flush's duration, which leaves a busy
/// disk, or one that flushes slowly, most of its time.
const EARLY_FLUSH_PAUSE_FACTOR: u32 = 3;

/// Where a log is with its flush. At most one flush of a log is in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) enum FlushPhase {
    Idle,
    /// On the committer's list.
    Wanted,
    Running,
    /// Wanted again since the running one was submitted.
    RunningAndWanted,
}

/// What gathers flushes and submits them.
pub(in crate::log) struct Committer {
    wanted: RefCell<Vec<Weak<LogInner>>>,
    /// Who waits for the next flush of the device to complete.
    waiting: RefCell<Vec<OneshotSender<Result<(), LogError>>>>,
    /// Written by logs that do not wait for flushes, since the last flush of the device.
    cached_bytes: Cell<usize>,
    cached_bytes_max: Cell<usize>,
    pub(super) allows_dsync: Cell<bool>,
    changed: Notify,
    is_stopped: Cell<bool>,
    file_syncs: Semaphore,
    /// From when an early flush may start; `None` while the device is being flushed.
    rested_at: Cell<Option<Monotonic>>,
    wants_early_flush: Cell<bool>,
    pub(super) shared: OnceCell<Arc<DiskBudget>>,
}

/// What a flush covers: the prefix of completed writes when it was submitted.
struct FlushMark {
    written_end: Offset,
    written_bytes: u64,
    /// What its writes have of the write window.
    share: Option<WindowShare>,
    segments: Vec<(Rc<Segment>, u64)>,
}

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
            rested_at: Cell::new(Some(Monotonic(0))),
            wants_early_flush: Cell::new(false),
            shared: OnceCell::new(),
        }
    }

    /// Has everything flushed that the log has written by the time the next flush is submitted.
    pub(in crate::log) fn request(&self, log: &Rc<LogInner>) {
        match log.flush_phase.get() {
            FlushPhase::Idle => {
                let core = log.core.borrow();
                if core.written_bytes > core.durable_bytes {
                    log.flush_phase.set(FlushPhase::Wanted);
                    self.wanted.borrow_mut().push(Rc::downgrade(log));
                    self.changed.notify_all();
                }
            }
            FlushPhase::Running => log.flush_phase.set(FlushPhase::RunningAndWanted),
            FlushPhase::Wanted | FlushPhase::RunningAndWanted => {}
        }
    }

    /// The device has `size` bytes more that nobody has asked a flush for.
    pub(in crate::log) fn cached(&self, size: usize) {
        let before = self.cached_bytes.get();
        self.cached_bytes.set(before + size);
        let limit = self.cached_bytes_max.get();
        if self.shared.get().is_some_and(|it| it.add_cached(size)) {
            self.wants_early_flush.set(true);
            self.changed.notify_all();
        } else if before < limit && before + size >= limit {
            self.changed.notify_all();
        }
    }

    /// Starts an early flush if enough is cached and the disk has rested since the last flush.
    pub(in crate::log) fn flush_early_if_rested(&self, now: Monotonic) {
        let has_rested = self.rested_at.get().is_some_and(|at| now >= at);
        if has_rested
            && self.cached_bytes.get() >= EARLY_FLUSH_SIZE_MIN
            && self.shared.get().is_none_or(|it| it.claim_early_flush(now))
        {
            self.wants_early_flush.set(true);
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
            let is_cache_full = committer.cached_bytes.get() >= committer.cached_bytes_max.get();
            let is_due = committer.wants_early_flush.take() || is_cache_full;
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
    let marks: Vec<_> = logs.into_iter().map(|log| (begin(&log), log)).collect();
    if !marks.is_empty() {
        record_flush(directory, marks.iter().map(|(mark, log)| (mark, &**log)));
    }
    let (committer, began) = (directory.committer(), directory.reactor().now());
    committer.cached_bytes.set(0);
    committer.rested_at.set(None);
    if let Some(shared) = committer.shared.get() {
        shared.flush_began();
    }
    let mut flushed = directory.device_flush().flush().await;
    if flushed.is_err() && directory.breaks(BrokenRule::RetriesFailedFlush) {
        flushed = directory.device_flush().flush().await;
    }
    match flushed {
        Ok(()) => {
            let now = directory.reactor().now();
            let pause = now.since(began) * EARLY_FLUSH_PAUSE_FACTOR;
            committer.rested_at.set(Some(now + pause));
            if let Some(shared) = committer.shared.get() {
                shared.flush_ended(now + pause);
            }
            for (mark, log) in marks {
                finish(&log, mark);
            }
            for waiting in waiting {
                waiting.send(Ok(()));
            }
        }
        Err(error) => {
            let error = LogError::flush(directory.path(), error);
            directory.fail(&error);
            for waiting in waiting {
                waiting.send(Err(error.clone()));
            }
        }
    }
}

fn start_sync(log: &LogInner, file: &File) -> Task<std::io::Result<()>> {
    let core = log.core.borrow();
    let work = writer::work_of(log, core.durable_bytes..core.written_bytes);
    log.directory
        .metrics()
        .events()
        .during(work, || file.sync_data())
}

/// Syncs the files of one log that have unflushed writes.
async fn sync_files(log: Rc<LogInner>) {
    let _permit = log.directory.committer().file_syncs.acquire(1).await;
    let mark = begin(&log);
    record_flush(&log.directory, std::iter::once((&mark, &*log)));
    for (segment, _) in &mark.segments {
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
            let path = segment_path(&log.path, segment.base_offset, extension::LOG);
            log.directory.fail(&LogError::flush(&path, error));
            return;
        }
    }
    for (segment, position) in &mark.segments {
        segment.update_covered(|covered| covered.file_synced(*position));
    }
    finish(&log, mark);
}

/// What a flush that is submitted next covers, in numbers.
fn record_flush<'a>(
    directory: &LogDirectory,
    logs: impl Iterator<Item = (&'a FlushMark, &'a LogInner)>,
) {
    let (mut count, mut size) = (0, 0);
    for (mark, log) in logs {
        count += 1;
        size += mark.written_bytes - log.core.borrow().durable_bytes;
    }
    directory.metrics().record(Distribution::FlushLogs, count);
    directory.metrics().record(Distribution::FlushSize, size);
}

/// Notes what a flush that is submitted next will cover.
fn begin(log: &LogInner) -> FlushMark {
    assert_eq!(log.flush_phase.get(), FlushPhase::Wanted);
    log.flush_phase.set(FlushPhase::Running);
    let mut core = log.core.borrow_mut();
    FlushMark {
        written_end: core.written_end,
        written_bytes: core.written_bytes,
        share: core.unflushed_share.take(),
        segments: take_unflushed(&mut core),
    }
}

/// The segments with writes that no flush covers yet, and how far they are written.
fn take_unflushed(core: &mut Core) -> Vec<(Rc<Segment>, u64)> {
    std::mem::take(&mut core.unflushed)
        .into_iter()
        .map(|segment| {
            segment.change(|it| it.unflushed = Unflushed::None);
            let position = segment.written_position.get();
            (segment, position)
        })
        .collect()
}

fn finish(log: &Rc<LogInner>, mut mark: FlushMark) {
    if log.directory.failure().is_some() {
        // Another flush has failed in the meantime: what this one has kept is not known.
        return;
    }
    let phase = log.flush_phase.replace(FlushPhase::Idle);
    let mut core = log.core.borrow_mut();
    if log.directory.breaks(BrokenRule::FlushCountsLaterWrites) {
        mark.written_end = core.written_end;
        mark.written_bytes = core.written_bytes;
        take_unflushed(&mut core);
    }
    assert!(
        mark.written_bytes >= core.durable_bytes,
        "flushes of a log are in order"
    );
    core.durable_end = mark.written_end;
    core.durable_bytes = mark.written_bytes;
    core.count_durable_writes();
    core.segments_progressed();
    drop(core);
    if let Some(share) = mark.share {
        log.directory.release_window(share);
    }
    if phase == FlushPhase::RunningAndWanted {
        log.directory.request_flush(log);
    }
    log.directory.mark_dirty(log);
    log.tell_progress();
}
