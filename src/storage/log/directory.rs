//! One log directory (an entry of `log.dirs`), as one shard sees it.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::time::Duration;

use ringlog_base::metrics::{ShardMetrics, Work};
use ringlog_base::types::{Monotonic, Offset, TopicPartition};
use ringlog_runtime::io::{
    BufferFiller, Caveat, DeviceFlush, Disk, DiskFacts, DiskSpace, OpenOptions, Reactor, Task,
    Working, WriteCache,
};

use super::aborts::aborted::AbortCache;
use super::failed_flush::{check_failed_flush, note_failed_flush};
use super::format::FormatState;
use super::index::cache::IndexCache;
use super::journal::{JournalState, Journals};
use super::log::LogInner;
use super::read::cold_reads::ColdReads;
use super::read::corruption::Corruptions;
use super::recovery::checkpoint;
use super::removal::{self, Removals, Target};
use super::replica::high_watermarks::{HighWatermarkFile, REPLICATION_CHECKPOINT};
use super::replica::quarantine::Quarantines;
use super::segment::{LOCK_WAIT_MAX, Segment};
use super::space::space_budget::{ShardSpace, SpaceBudget};
use super::write::committer::Committer;
use super::write::flush_file::{FLUSH_FILE_AGE_MAX, examine_disk, flush_file, make_device_flush};
use super::write::positions::Positions;
use super::write::scheduling::{self, Scheduling};
use super::write::shared_disk::SharedDisk;
use super::write::unwritten::{OwnUnwritten, UnwrittenBytes};
use super::zero_copy::CachedFiles;
use super::{
    BrokenRule, DirectoryFault, DirectoryState, Landmark, Landmarks, Log, LogError, TailBudget,
};

/// How a log directory is opened.
#[derive(Clone)]
pub struct DirectoryOptions {
    pub path: PathBuf,
    /// Shared by all directories of the shard.
    pub tail_budget: TailBudget,
    /// The largest write window: the bytes of segment writes that this shard has in flight.
    pub write_window_max: usize,
    /// The most bytes that this shard allocates ahead of its logs' writes; 0 turns that off.
    pub zero_ahead_bytes_max: u64,
    /// Sealed segments that stay open for readers, on this shard.
    pub sealed_files_max: usize,
    /// The durability rule that a test disables.
    pub broken_rule: Option<BrokenRule>,
    /// The coverage points that simulations count.
    pub landmarks: Landmarks,
    /// Where the directory's traffic is counted.
    pub metrics: ShardMetrics,
    /// Shared with the other shards that have this directory open.
    pub fault: DirectoryFault,
    /// Shared with all shards, and with directories on the same disk.
    pub shared_disk: SharedDisk,
    /// Shared with the other shards that have this directory open.
    pub unwritten: UnwrittenBytes,
    /// Called when the directory has failed on this shard. It must make the other shards call
    /// [`LogDirectory::notice_failure`].
    pub on_failure: Rc<dyn Fn()>,
    /// How long the directories of deleted logs are kept (`log.segment.delete.delay.ms`). As in
    /// Kafka, a topic's `file.delete.delay.ms` no longer applies once the topic is deleted.
    pub delete_delay: Duration,
}

impl DirectoryOptions {
    pub fn new(path: PathBuf, tail_budget: TailBudget) -> DirectoryOptions {
        DirectoryOptions {
            path,
            tail_budget,
            write_window_max: 32 << 20,
            zero_ahead_bytes_max: 1 << 30,
            sealed_files_max: 256,
            broken_rule: None,
            landmarks: Landmarks::default(),
            metrics: ShardMetrics::new(),
            fault: DirectoryFault::default(),
            shared_disk: SharedDisk::default(),
            unwritten: UnwrittenBytes::default(),
            on_failure: Rc::new(|| {}),
            delete_delay: Duration::from_secs(60),
        }
    }
}

/// One log's entry in the directory's checkpoint files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckpointEntry {
    pub partition: TopicPartition,
    pub recovery_point: Offset,
    pub log_start_offset: Offset,
}

/// A log directory and the logs in it that this shard owns. It has only weak references to the
/// logs, so the caller that opens a log must hold it until it is stopped.
#[derive(Clone)]
pub struct LogDirectory {
    inner: Rc<DirectoryInner>,
}

struct DirectoryInner {
    reactor: Reactor,
    disk: Disk,
    options: DirectoryOptions,
    facts: DiskFacts,
    caveats: Vec<Caveat>,
    device_flush: RefCell<DeviceFlush>,
    /// When the flush file was created, or when that last failed.
    flush_file_made_at: Cell<Monotonic>,
    committer: Committer,
    /// By name and path: the copy of a moving log shares its name.
    logs: RefCell<BTreeMap<(TopicPartition, PathBuf), Weak<LogInner>>>,
    /// The checkpoint entries of the cleanly stopped logs.
    stopped: RefCell<Vec<CheckpointEntry>>,
    scheduling: Scheduling,
    positions: OnceCell<Positions>,
    unwritten: OwnUnwritten,
    space: ShardSpace,
    delete_delay: Cell<Duration>,
    /// The used part of [`DirectoryOptions::zero_ahead_bytes_max`].
    ahead_size: Cell<u64>,
    index_cache: IndexCache,
    cold_reads: ColdReads,
    cached_files: CachedFiles,
    /// The state of [`DirectoryOptions::fault`] that this shard has handled.
    noticed: Cell<DirectoryState>,
    /// Whether the marker of a failed flush is written, or being written.
    is_noted: Cell<bool>,
    noting: RefCell<Option<Task<()>>>,
    is_stopped: Cell<bool>,
    checkpoints: checkpoint::Schedule,
    removals: Removals,
    corruptions: Corruptions,
    format: FormatState,
    abort_cache: AbortCache,
    high_watermark_file: HighWatermarkFile,
    quarantines: Quarantines,
    journal: JournalState,
}

impl LogDirectory {
    /// Examines the disk and creates the flush file. The directory must exist, and the caller must
    /// hold its lock.
    pub async fn open(
        reactor: &Reactor,
        options: DirectoryOptions,
    ) -> Result<LogDirectory, LogError> {
        let (budget, journals) = (SpaceBudget::unmanaged(), Journals::default());
        let directory = LogDirectory::open_shared(reactor, options, budget, journals).await?;
        directory.dissolve_journals().await?;
        Ok(directory)
    }

    /// Opens a directory whose free space and journals all shards manage together.
    pub async fn open_shared(
        reactor: &Reactor,
        options: DirectoryOptions,
        budget: SpaceBudget,
        journals: Journals,
    ) -> Result<LogDirectory, LogError> {
        let disk = reactor.disk().for_directory(options.metrics.clone());
        let path = options.path.clone();
        let facts = disk.facts(&path).await;
        let facts = facts.map_err(|error| LogError::io(&path, error))?;
        let disk = disk.identified_by(&facts.disks);
        let disk = match (facts.write_cache, options.broken_rule) {
            (WriteCache::WriteThrough, _) | (_, Some(BrokenRule::RetriesFailedFlush)) => disk,
            _ => disk.on_devices(options.fault.devices()),
        };
        check_failed_flush(&disk, &path, &facts).await?;
        let device_flush = examine_disk(reactor, &disk, &options, &facts, &journals).await?;
        let caveats = disk.caveats(&path, &facts).await;
        let cold_reads = ColdReads::new(reactor.clone(), disk.clone(), options.sealed_files_max);
        let directory = LogDirectory {
            inner: Rc::new(DirectoryInner {
                reactor: reactor.clone(),
                disk,
                facts,
                caveats: caveats.map_err(|error| LogError::io(&path, error))?,
                device_flush: RefCell::new(device_flush),
                flush_file_made_at: Cell::new(reactor.now()),
                committer: Committer::new(),
                logs: RefCell::default(),
                stopped: RefCell::default(),
                scheduling: Scheduling::new(reactor, &options, &journals),
                positions: OnceCell::new(),
                unwritten: OwnUnwritten::new(reactor.clone(), options.unwritten.clone()),
                space: ShardSpace::new(budget),
                delete_delay: Cell::new(options.delete_delay),
                ahead_size: Cell::new(0),
                index_cache: IndexCache::new(options.tail_budget.index_size()),
                cold_reads,
                cached_files: CachedFiles::new(options.sealed_files_max),
                noticed: Cell::default(),
                is_noted: Cell::new(false),
                noting: RefCell::default(),
                is_stopped: Cell::new(false),
                checkpoints: checkpoint::Schedule::default(),
                removals: Removals::default(),
                corruptions: Corruptions::default(),
                format: FormatState::default(),
                abort_cache: AbortCache::default(),
                high_watermark_file: HighWatermarkFile::default(),
                quarantines: Quarantines::default(),
                journal: JournalState::new(journals),
                options,
            }),
        };
        let high_watermarks = directory.read_offsets(REPLICATION_CHECKPOINT).await;
        directory.high_watermark_file().load(high_watermarks);
        directory.find_quarantines().await;
        reactor.spawn(scheduling::run(directory.clone())).detach();
        reactor.spawn(checkpoint::run(directory.clone())).detach();
        reactor.spawn(removal::run(directory.clone())).detach();
        Ok(directory)
    }

    pub fn path(&self) -> &Path {
        &self.inner.options.path
    }

    /// Returns the bytes of written batches in the shard's tail cache.
    pub fn tail_bytes(&self) -> usize {
        self.inner.options.tail_budget.used()
    }

    /// Returns the counter of appended bytes that the disk has not written yet.
    pub(super) fn unwritten(&self) -> &OwnUnwritten {
        &self.inner.unwritten
    }

    pub(super) fn space(&self) -> &ShardSpace {
        &self.inner.space
    }

    pub(super) fn abort_cache(&self) -> &AbortCache {
        &self.inner.abort_cache
    }

    pub(super) fn format_state(&self) -> &FormatState {
        &self.inner.format
    }

    pub(super) fn high_watermark_file(&self) -> &HighWatermarkFile {
        &self.inner.high_watermark_file
    }

    pub(super) fn journal_state(&self) -> &JournalState {
        &self.inner.journal
    }

    pub(super) fn quarantines(&self) -> &Quarantines {
        &self.inner.quarantines
    }

    pub fn metrics(&self) -> &ShardMetrics {
        &self.inner.options.metrics
    }

    pub fn facts(&self) -> &DiskFacts {
        &self.inner.facts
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

    /// Returns why this directory is offline, whichever shard saw it fail.
    pub fn failure(&self) -> Option<LogError> {
        self.inner.options.fault.failure()
    }

    /// Returns an error if the directory has failed or is full.
    pub(super) fn check_works(&self) -> Result<(), LogError> {
        self.failure().map_or(Ok(()), Err)
    }

    pub fn has_failed(&self) -> bool {
        self.inner.options.fault.has_failed()
    }

    /// Returns whether a write failed for lack of space, and nothing else has failed.
    pub fn is_full(&self) -> bool {
        self.inner.options.fault.state() == DirectoryState::Full
    }

    /// Returns whether the directory has failed so that its data can no longer be trusted.
    pub fn is_lost(&self) -> bool {
        self.inner.options.fault.state() == DirectoryState::Lost
    }

    /// The open logs.
    pub fn logs(&self) -> Vec<Log> {
        self.visit_logs().collect()
    }

    /// Returns the logs that are open now, without keeping those open that it has not reached.
    pub fn visit_logs(&self) -> impl Iterator<Item = Log> + use<> {
        let logs = Vec::from_iter(self.inner.logs.borrow().values().cloned());
        logs.into_iter()
            .filter_map(|it| it.upgrade().map(|inner| Log { inner }))
    }

    /// Returns this shard's entries for the checkpoint files, of both open and stopped logs. Shard
    /// 0 collects those of all shards and calls [`LogDirectory::write_checkpoints`].
    pub fn checkpoint_entries(&self) -> Vec<CheckpointEntry> {
        let mut entries = self.inner.stopped.borrow().clone();
        let logs = self.logs().into_iter().filter(|log| !log.inner.is_future());
        entries.extend(logs.map(|log| checkpoint_entry(&log.inner)));
        entries
    }

    /// Stops all logs concurrently (see [`Log::stop`]), and then the directory's tasks. Afterwards
    /// the caller may write the marker of a clean shutdown.
    pub async fn stop(&self) -> Result<(), LogError> {
        let reactor = self.reactor();
        let stopping: Vec<_> = self
            .logs()
            .into_iter()
            .map(|log| reactor.spawn(async move { log.stop().await }))
            .collect();
        let mut result = self.check_works();
        for task in stopping {
            result = result.and(match task.await {
                // It is being deleted, which the next startup completes.
                Err(LogError::Closed) => Ok(()),
                stopped => stopped,
            });
        }
        self.inner.is_stopped.set(true);
        self.end_tasks();
        self.journal_settled().await;
        self.failure_noted().await;
        result
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.inner.is_stopped.get() || self.has_failed()
    }

    /// Returns whether files that are marked as deleted must stay. A directory that is only full
    /// still removes them, because that frees space.
    pub fn removes_nothing(&self) -> bool {
        self.inner.is_stopped.get() || self.is_lost()
    }

    /// Returns whether a test has disabled this rule.
    pub(super) fn breaks(&self, rule: BrokenRule) -> bool {
        self.inner.options.broken_rule == Some(rule)
    }

    pub(super) fn landmarks(&self) -> &Landmarks {
        &self.inner.options.landmarks
    }

    pub(super) fn reached(&self, landmark: Landmark) {
        self.inner.options.landmarks.reached(landmark);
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

    pub(super) fn reactor(&self) -> &Reactor {
        &self.inner.reactor
    }

    pub fn disk(&self) -> &Disk {
        &self.inner.disk
    }

    pub(super) fn device_flush(&self) -> DeviceFlush {
        self.inner.device_flush.borrow().clone()
    }

    pub(super) fn until_flush_renewal(&self) -> std::time::Duration {
        (self.inner.flush_file_made_at.get() + FLUSH_FILE_AGE_MAX).since(self.reactor().now())
    }

    /// Recreates the flush file if it is older than [`FLUSH_FILE_AGE_MAX`].
    pub(super) async fn renew_device_flush(&self) {
        let (now, made_at) = (self.reactor().now(), &self.inner.flush_file_made_at);
        if now.since(made_at.get()) < FLUSH_FILE_AGE_MAX {
            return;
        }
        made_at.set(now);
        let path = flush_file(&self.inner.options, self.reactor().shard());
        match make_device_flush(self.disk(), &path).await {
            Ok(made) => drop(self.inner.device_flush.replace(made)),
            Err(error) => {
                self.fail_if_flush(&error);
                logging::warn!(%error, "failed to recreate the flush file; using the old one");
            }
        }
    }

    pub(super) fn committer(&self) -> &Committer {
        &self.inner.committer
    }

    pub(super) fn checkpoints(&self) -> &checkpoint::Schedule {
        &self.inner.checkpoints
    }

    pub(super) fn tail_budget(&self) -> &TailBudget {
        &self.inner.options.tail_budget
    }

    pub fn caveats(&self) -> &[Caveat] {
        &self.inner.caveats
    }

    /// Returns whether one flush of the device may replace the syncs of many files (rule 5).
    pub(super) fn flushes_by_device(&self) -> bool {
        self.caveats().iter().all(|it| it.allows_shared_flush())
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

    /// Forgets a stopped log, which is being opened again or has left the directory.
    pub(super) fn forget_stopped(&self, partition: &TopicPartition) {
        let mut stopped = self.inner.stopped.borrow_mut();
        stopped.retain(|entry| entry.partition != *partition);
        self.high_watermark_file().take(partition);
    }

    pub(super) fn register(&self, log: &Rc<LogInner>) {
        if !log.is_future() {
            self.high_watermark_file().opened(log);
            self.forget_stopped(&log.partition);
        }
        self.insert(log);
    }

    pub(super) fn insert(&self, log: &Rc<LogInner>) {
        self.checkpoints().resume();
        self.high_watermark_file().mark_changed();
        let before = self.inner.logs.borrow_mut().insert(
            (log.partition.clone(), log.path.clone()),
            Rc::downgrade(log),
        );
        let is_open = before.is_some_and(|before| before.strong_count() > 0);
        assert!(!is_open, "{} is opened once", log.partition);
        self.need_journal();
    }

    /// Keeps a stopped log's entries in the directory's checkpoint files.
    pub(super) fn keep_entry(&self, log: &LogInner) {
        self.inner.stopped.borrow_mut().push(checkpoint_entry(log));
        self.high_watermark_file().stopped(log);
    }

    pub(super) fn forget(&self, log: &LogInner) {
        let key = (log.partition.clone(), log.path.clone());
        self.inner.logs.borrow_mut().remove(&key);
        self.high_watermark_file().mark_changed();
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
        if self.inner.options.fault.report(error) && (is_flush || !was_lost) {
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
        (self.inner.options.on_failure)();
    }

    /// Fails the directory if a flush of any file has failed. The caller handles other errors.
    pub(super) fn fail_if_flush(&self, error: &LogError) {
        if matches!(error, LogError::Flush { .. }) {
            self.fail(error);
        }
    }

    /// Logs and counts each corruption once. The caller handles other errors.
    pub(super) fn note_corruption(&self, error: &LogError) {
        self.inner.corruptions.note(error, self.metrics());
    }

    /// Handles a failure that any shard has reported, and wakes the tasks that wait for this
    /// shard's logs. No log's state may be borrowed.
    pub fn notice_failure(&self) {
        if self.inner.options.fault.has_flush_failed() {
            self.note_failed_flush();
        }
        let state = self.inner.options.fault.state();
        if state <= self.inner.noticed.replace(state) {
            return;
        }
        self.end_tasks();
        for Log { inner: log } in self.logs() {
            let segments: Vec<_> = log.core.borrow().segments.values().cloned().collect();
            segments
                .iter()
                .for_each(|segment| segment.changed.notify_all());
            log.tell_progress();
        }
    }

    /// Writes the marker of a failed flush for the next startup, once.
    fn note_failed_flush(&self) {
        if self.inner.is_noted.replace(true) {
            return;
        }
        let directory = self.clone();
        let noting = self.reactor().spawn(async move {
            note_failed_flush(directory.disk(), directory.path(), directory.facts()).await;
        });
        self.inner.noting.replace(Some(noting));
    }

    /// Waits until the marker of any failed flush is written. Call it before the process exits.
    pub async fn failure_noted(&self) {
        let noting = self.inner.noting.take();
        if let Some(noting) = noting {
            noting.await;
        }
    }

    /// Wakes the directory's tasks, so that they end.
    fn end_tasks(&self) {
        self.inner.scheduling.changed.notify_all();
        self.wake_journal_tasks();
        self.inner.checkpoints.changed.notify_all();
        self.inner.removals.changed.notify_all();
    }

    /// Removes, in the background, a directory that an earlier process marked as deleted. That
    /// process may have been killed before the rename was durable.
    pub fn remove_leftover(&self, directory: PathBuf) {
        let target = Target::Directory {
            path: directory,
            is_moved_durably: false,
        };
        self.remove_later(Duration::ZERO, target, Vec::new());
    }

    /// Removes files or a directory after a delay, once `segments` have no readers.
    pub(super) fn remove_later(&self, delay: Duration, target: Target, segments: Vec<Rc<Segment>>) {
        let at = self.inner.reactor.now() + delay;
        self.inner.removals.add(at, target, segments);
    }

    /// Sets how long the directories of logs that are deleted from now on are kept.
    pub fn set_delete_delay(&self, delay: Duration) {
        self.inner.delete_delay.set(delay);
    }

    pub(super) fn delete_delay(&self) -> Duration {
        self.inner.delete_delay.get()
    }

    pub(super) fn removals(&self) -> &Removals {
        &self.inner.removals
    }

    pub(super) fn want_checkpoint(&self, log: &Rc<LogInner>) {
        self.inner.checkpoints.want(log);
    }

    pub(super) fn scheduling(&self) -> &Scheduling {
        &self.inner.scheduling
    }

    /// Lets large batches be written from the memory that `positions` has chosen for them.
    pub fn share_positions(&self, positions: &Positions) {
        self.inner.positions.get_or_init(|| positions.clone());
    }

    pub(super) fn positions(&self) -> Option<&Positions> {
        self.inner.positions.get()
    }

    /// A buffer to fill and write.
    pub(super) fn write_buffer(&self, size: usize) -> BufferFiller {
        self.inner.disk.unfilled_buffer(size)
    }

    /// Returns the unused part of the budget for blocks that are allocated ahead.
    pub(super) fn free_ahead_size(&self) -> u64 {
        let size_max = self.inner.options.zero_ahead_bytes_max;
        size_max.saturating_sub(self.inner.ahead_size.get())
    }

    /// Returns a log's equal share of that budget.
    pub(super) fn ahead_size_per_log(&self) -> u64 {
        let count = self.inner.logs.borrow().len().max(1);
        self.inner.options.zero_ahead_bytes_max / count as u64
    }

    /// Charges that budget with `size` more bytes of `segment`.
    pub(super) fn add_ahead(&self, segment: &Segment, size: u64) {
        segment.ahead_size.update(|it| it + size);
        self.inner.ahead_size.update(|it| it + size);
    }

    /// Refunds all but `size` of the bytes that `segment` has of that budget.
    pub(super) fn keep_ahead(&self, segment: &Segment, size: u64) {
        let freed = segment.ahead_size.get().saturating_sub(size);
        segment.ahead_size.update(|it| it - freed);
        self.inner.ahead_size.update(|it| it - freed);
    }

    pub(super) fn index_cache(&self) -> &IndexCache {
        &self.inner.index_cache
    }

    /// Each directory has its own, so that reads that hang delay no other directory.
    pub(super) fn cold_reads(&self) -> &ColdReads {
        &self.inner.cold_reads
    }

    /// Shows a future as `work` in the flight recorder.
    pub fn working<F: Future>(&self, work: Work, future: F) -> Working<F> {
        self.reactor().working(self.metrics(), work, future)
    }

    pub(super) fn cached_files(&self) -> &CachedFiles {
        &self.inner.cached_files
    }
}

fn checkpoint_entry(log: &LogInner) -> CheckpointEntry {
    CheckpointEntry {
        partition: log.partition.clone(),
        recovery_point: log.checkpoint.recovery_point(),
        log_start_offset: log.state.borrow().log_start_offset,
    }
}
