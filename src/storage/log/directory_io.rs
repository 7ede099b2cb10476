//! One shard's access to the disk of a log directory, and the handling of its failures (rule 10).

use std::cell::{Cell, OnceCell, RefCell};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::time::Duration;

use ringlog_io::{
    BufferFiller, Disk, DiskFacts, DiskSpace, OpenOptions, Reactor, Task, Working, WriteCache,
};
use ringlog_protocol::metrics::{ShardMetrics, Work};

use crate::log::corruption::Corruptions;
use crate::log::{
    BrokenRule, CoveragePoint, CoveragePoints, DirectoryFault, DirectoryState, LogError,
    check_failed_flush, record_failed_flush,
};

/// How long recovery waits for the writes of a killed process.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);

/// The part of `DirectoryOptions` that a [`DirectoryIo`] uses.
pub(super) struct IoOptions {
    pub(super) path: PathBuf,
    pub(super) metrics: ShardMetrics,
    pub(super) fault: DirectoryFault,
    pub(super) broken_rule: Option<BrokenRule>,
    pub(super) coverage: CoveragePoints,
    pub(super) on_failure: Rc<dyn Fn()>,
}

/// The part of a log directory that all its features use. It knows neither them nor the logs.
pub struct DirectoryIo {
    this: Weak<DirectoryIo>,
    reactor: Reactor,
    disk: Disk,
    facts: DiskFacts,
    options: IoOptions,
    corruptions: Corruptions,
    /// The state of the shared fault that this shard has handled.
    noticed: Cell<DirectoryState>,
    /// Wakes the tasks that must see a failure.
    wake: OnceCell<Box<dyn Fn()>>,
    /// Whether the marker of a failed flush is written, or being written.
    is_recorded: Cell<bool>,
    marker_task: RefCell<Option<Task<()>>>,
    is_stopped: Cell<bool>,
}

impl DirectoryIo {
    /// Identifies the disk. Fails if a flush in the directory has failed since the machine booted.
    pub(super) async fn open(reactor: &Reactor, options: IoOptions) -> Result<Rc<Self>, LogError> {
        let disk = reactor.disk().for_directory(options.metrics.clone());
        let path = &options.path;
        let facts = disk.facts(path).await;
        let facts = facts.map_err(|error| LogError::io(path, error))?;
        let disk = disk.identified_by(&facts.disks);
        let disk = match (facts.write_cache, options.broken_rule) {
            (WriteCache::WriteThrough, _) | (_, Some(BrokenRule::RetriesFailedFlush)) => disk,
            _ => disk.on_devices(options.fault.devices()),
        };
        check_failed_flush(&disk, path, &facts).await?;
        Ok(Rc::new_cyclic(|this| DirectoryIo {
            this: this.clone(),
            reactor: reactor.clone(),
            disk,
            facts,
            options,
            corruptions: Corruptions::default(),
            noticed: Cell::default(),
            wake: OnceCell::new(),
            is_recorded: Cell::new(false),
            marker_task: RefCell::default(),
            is_stopped: Cell::new(false),
        }))
    }

    /// Sets the function that [`DirectoryIo::notice_failure`] calls for a new failure.
    pub(super) fn wake_with(&self, wake: impl Fn() + 'static) {
        let is_first = self.wake.set(Box::new(wake)).is_ok();
        assert!(is_first, "a directory has one owner");
    }

    pub(super) fn fault(&self) -> &DirectoryFault {
        &self.options.fault
    }

    pub(super) fn mark_stopped(&self) {
        self.is_stopped.set(true);
    }

    pub fn path(&self) -> &Path {
        &self.options.path
    }

    pub(super) fn reactor(&self) -> &Reactor {
        &self.reactor
    }

    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    pub fn facts(&self) -> &DiskFacts {
        &self.facts
    }

    pub fn metrics(&self) -> &ShardMetrics {
        &self.options.metrics
    }

    /// Returns whether a test has disabled this rule.
    pub(super) fn breaks(&self, rule: BrokenRule) -> bool {
        self.options.broken_rule == Some(rule)
    }

    pub(super) fn coverage(&self) -> &CoveragePoints {
        &self.options.coverage
    }

    pub(super) fn reached(&self, point: CoveragePoint) {
        self.options.coverage.reached(point);
    }

    /// Shows a future as `work` in the flight recorder.
    pub fn working<F: Future>(&self, work: Work, future: F) -> Working<F> {
        self.reactor().working(self.metrics(), work, future)
    }

    /// A buffer to fill and write.
    pub(super) fn write_buffer(&self, size: usize) -> BufferFiller {
        self.disk.unfilled_buffer(size)
    }

    /// Returns the options for a file that a log writes. Its lock makes the next process's recovery
    /// wait for these writes (rule 4).
    pub(super) fn locked_for_writing(&self, create: bool) -> OpenOptions {
        let is_locked = !self.breaks(BrokenRule::LocksNothing);
        OpenOptions {
            write: true,
            create,
            lock_within: is_locked.then_some(LOCK_WAIT_MAX),
        }
    }

    /// Returns the directory's disk space. The error is `NotFound` if the directory is gone or was
    /// replaced, as after an unmount, because the next mount would hide new files there.
    ///
    /// If the directory hangs, calls through its own [`Disk`] queue up. Pass another to avoid that.
    pub async fn current_space(&self, disk: &Disk) -> Result<DiskSpace, LogError> {
        let path = self.path();
        let space = disk.space(path).await;
        let space = space.map_err(|error| LogError::io(path, error))?;
        if space.directory != self.facts().directory {
            let what = "the directory was replaced by another one; check that its disk is mounted";
            let error = std::io::Error::new(std::io::ErrorKind::NotFound, what);
            return Err(LogError::io(path, error));
        }
        Ok(space)
    }

    /// Returns an error if no log can be opened or created at `log`: the directory has failed, or
    /// the path is on another file system, which the directory's flushes and facts do not cover.
    pub(super) async fn check_takes(&self, log: &Path) -> Result<(), LogError> {
        self.check_works()?;
        let (own, _) = self.facts().directory;
        match self.disk().space(log).await {
            Ok(space) if space.directory.0 == own => Ok(()),
            Ok(_) => Err(LogError::Elsewhere {
                path: log.to_owned(),
                directory: self.path().to_owned(),
            }),
            // The caller will create it.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(LogError::io(log, error)),
        }
    }

    /// Replaces a small file of the directory; durable when it returns.
    pub async fn replace_file(&self, name: &str, text: String) -> Result<(), LogError> {
        let path = self.path().join(name);
        let written = self.disk().write_file(&path, text.into_bytes()).await;
        let written = written.map_err(|error| LogError::replacing(&path, error));
        written.inspect_err(|error| self.fail_if_flush(error))
    }

    /// Returns why this directory is offline, whichever shard saw it fail.
    pub fn failure(&self) -> Option<LogError> {
        self.options.fault.failure()
    }

    /// Returns an error if the directory has failed or is full.
    pub(super) fn check_works(&self) -> Result<(), LogError> {
        self.failure().map_or(Ok(()), Err)
    }

    pub fn has_failed(&self) -> bool {
        self.options.fault.has_failed()
    }

    /// Returns whether a write failed for lack of space, and nothing else has failed.
    pub fn is_full(&self) -> bool {
        self.options.fault.state() == DirectoryState::Full
    }

    /// Returns whether the directory has failed so that its data can no longer be trusted.
    pub fn is_lost(&self) -> bool {
        self.options.fault.state() == DirectoryState::Lost
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.get() || self.has_failed()
    }

    /// Fails if the directory has failed or stopped.
    pub(super) fn check_runs(&self) -> Result<(), LogError> {
        self.check_works()?;
        if self.is_stopped() {
            Err(LogError::Closed)
        } else {
            Ok(())
        }
    }

    /// Returns whether files that are marked as deleted must stay. A directory that is only full
    /// still removes them, because that frees space.
    pub fn removes_nothing(&self) -> bool {
        self.is_stopped.get() || self.is_lost()
    }

    /// Reports a failed write or flush. No shard writes to this directory afterwards (rule 10).
    pub fn fail(&self, error: &LogError) {
        let (path, cause) = match error {
            LogError::Io { path, error } | LogError::Flush { path, error } => (path, error),
            // The error was already reported, or concerns only one log.
            _ => return,
        };
        // Many writes may fail together, so only the first is logged.
        let (was_lost, is_flush) = (self.is_lost(), matches!(error, LogError::Flush { .. }));
        if self.options.fault.report(error) && (is_flush || !was_lost) {
            let (path, is_full) = (path.display(), error.is_no_space());
            let outcome = match is_full {
                _ if was_lost => "a flush failed too; every log directory on this disk is offline",
                true => {
                    "a write failed for lack of space and cannot be retried; this log directory is \
                     read-only until you free space (or raise the file size limit) and restart the \
                     broker"
                }
                false => {
                    "a write or flush failed; this log directory is offline until the broker \
                     restarts"
                }
            };
            logging::error!(%path, error = %cause, "{outcome}");
        }
        self.notice_failure();
        (self.options.on_failure)();
    }

    /// Fails the directory if a flush of any file has failed. The caller handles other errors.
    pub(super) fn fail_if_flush(&self, error: &LogError) {
        if matches!(error, LogError::Flush { .. }) {
            self.fail(error);
        }
    }

    /// Logs and counts each corruption once. The caller handles other errors.
    pub(super) fn record_corruption(&self, error: &LogError) {
        self.corruptions.record(error, self.metrics());
    }

    /// Handles a failure that any shard has reported, and wakes the tasks that wait for this
    /// shard's logs. No log's state may be borrowed.
    pub fn notice_failure(&self) {
        if self.options.fault.has_flush_failed() {
            self.record_failed_flush();
        }
        let state = self.options.fault.state();
        if state <= self.noticed.replace(state) {
            return;
        }
        if let Some(wake) = self.wake.get() {
            wake();
        }
    }

    /// Writes the marker of a failed flush for the next startup, once.
    fn record_failed_flush(&self) {
        if self.is_recorded.replace(true) {
            return;
        }
        let directory = self.this.upgrade().expect("it is in use");
        let noting = self.reactor().spawn(async move {
            record_failed_flush(directory.disk(), directory.path(), directory.facts()).await;
        });
        self.marker_task.replace(Some(noting));
    }

    /// Waits until the marker of any failed flush is written. Call it before the process exits.
    pub async fn failure_recorded(&self) {
        let noting = self.marker_task.take();
        if let Some(noting) = noting {
            noting.await;
        }
    }
}
