//! One log directory (an entry of `log.dirs`), as one shard sees it.

use std::cell::OnceCell;
use std::ops::Deref;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::metrics::ShardMetrics;
use ringlog_protocol::types::LeasePool;

use super::index::cache::IndexCache;
use super::journal::Journals;
use super::log::LogInner;
use super::removal::Removals;
use super::{BrokenRule, CoveragePoints, DirectoryFault, Log, TailBudget};
use crate::log::abort_index::AbortCache;
use crate::log::ahead_budget::AheadBudget;
use crate::log::directory_io::DirectoryIo;
use crate::log::flusher::Flusher;
use crate::log::format::FormatVersion;
use crate::log::journal::{Journal, JournalFolder, Journaling, OldJournals};
use crate::log::offset_files::OffsetFiles;
use crate::log::open_logs::OpenLogs;
use crate::log::partitions::PartitionDirectories;
use crate::log::quarantine::Quarantines;
use crate::log::read_caches::cached_files::CachedFiles;
use crate::log::read_caches::cold_reads::ColdReads;
use crate::log::scheduling::{Scheduling, SchedulingOptions};
use crate::log::space::space_monitor::DirectorySpace;
use crate::log::{
    CheckpointEntry, Positions, ReplicationOffsets, SharedDisk, UnwrittenBytes, checkpoint,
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
    pub coverage: CoveragePoints,
    /// Where the directory's traffic is counted.
    pub metrics: ShardMetrics,
    /// Shared with the other shards that have this directory open.
    pub fault: DirectoryFault,
    /// Shared with all shards, and with directories on the same disk.
    pub shared_disk: SharedDisk,
    /// Shared with the other shards that have this directory open.
    pub unwritten: UnwrittenBytes,
    /// Called when the directory has failed on this shard. It must make the other shards call
    /// [`DirectoryIo::notice_failure`].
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
            coverage: CoveragePoints::default(),
            metrics: ShardMetrics::new(),
            fault: DirectoryFault::default(),
            shared_disk: SharedDisk::default(),
            unwritten: UnwrittenBytes::default(),
            on_failure: Rc::new(|| {}),
            delete_delay: Duration::from_secs(60),
        }
    }
}

/// A handle to a log directory on one shard. It dereferences to the directory's [`DirectoryIo`].
///
/// Each feature has its own state, and holds only the features that it uses. The methods here
/// return a feature, or span several.
#[derive(Clone)]
pub struct LogDirectory {
    inner: Rc<DirectoryInner>,
}

struct DirectoryInner {
    io: Rc<DirectoryIo>,
    space: Rc<DirectorySpace>,
    flusher: Rc<Flusher>,
    format: Rc<FormatVersion>,
    open_logs: Rc<OpenLogs>,
    scheduling: Rc<Scheduling>,
    tail_budget: TailBudget,
    ahead_budget: AheadBudget,
    positions: OnceCell<Positions>,
    index_cache: IndexCache,
    abort_cache: AbortCache,
    cold_reads: ColdReads,
    cached_files: CachedFiles,
    checkpoints: checkpoint::Schedule,
    removals: Rc<Removals>,
    offset_files: Rc<OffsetFiles>,
    partitions: Rc<PartitionDirectories>,
    quarantines: Quarantines,
    journaling: Rc<Journaling>,
}

impl Deref for LogDirectory {
    type Target = DirectoryIo;

    fn deref(&self) -> &DirectoryIo {
        &self.inner.io
    }
}

impl LogDirectory {
    /// Composes the features of a directory whose disk was examined.
    pub(super) fn new(
        space: Rc<DirectorySpace>,
        flusher: Rc<Flusher>,
        options: DirectoryOptions,
        journals: Journals,
    ) -> LogDirectory {
        let io = Rc::clone(space.directory());
        let scheduling_options = SchedulingOptions {
            stated_limits: journals.stated_limits,
            measures_disk: journals.measures_disks,
            fixed_route: journals.fixed_route,
            is_unpaced: journals.is_unpaced,
            write_window_max: options.write_window_max,
        };
        let scheduling = Rc::new(Scheduling::new(
            &io,
            options.shared_disk,
            options.unwritten,
            scheduling_options,
        ));
        let open_logs = Rc::default();
        let format = Rc::new(FormatVersion::new(&space));
        let removals = Rc::new(Removals::new(&space, options.delete_delay));
        let offset_files = Rc::new(OffsetFiles::new(&io));
        let partitions = Rc::new(PartitionDirectories::new(&space, &removals, &offset_files));
        let folder = JournalFolder::new(&io, journals, &format, flusher.caveats());
        let old = OldJournals::new(folder, &space, &partitions);
        let tail_budget = options.tail_budget;
        let journaling = Journaling::new(old, &open_logs, &scheduling, &flusher, &tail_budget);
        let files_max = options.sealed_files_max;
        let inner = Rc::new(DirectoryInner {
            ahead_budget: AheadBudget::new(options.zero_ahead_bytes_max),
            positions: OnceCell::new(),
            index_cache: IndexCache::new(tail_budget.index_size()),
            abort_cache: AbortCache::default(),
            cold_reads: ColdReads::new(io.reactor().clone(), io.disk().clone(), files_max),
            cached_files: CachedFiles::new(files_max),
            checkpoints: checkpoint::Schedule::new(&io, &flusher, &open_logs, &scheduling),
            quarantines: Quarantines::new(&io, &partitions),
            journaling: Rc::new(journaling),
            io,
            space,
            flusher,
            format,
            open_logs,
            scheduling,
            tail_budget,
            removals,
            offset_files,
            partitions,
        });
        let weak = Rc::downgrade(&inner);
        inner.io.wake_with(move || {
            if let Some(inner) = weak.upgrade() {
                LogDirectory { inner }.wake_after_failure();
            }
        });
        LogDirectory { inner }
    }

    pub fn space(&self) -> &Rc<DirectorySpace> {
        &self.inner.space
    }

    pub fn flusher(&self) -> &Rc<Flusher> {
        &self.inner.flusher
    }

    pub fn format(&self) -> &FormatVersion {
        &self.inner.format
    }

    pub fn open_logs(&self) -> &OpenLogs {
        &self.inner.open_logs
    }

    pub fn scheduling(&self) -> &Scheduling {
        &self.inner.scheduling
    }

    pub(super) fn tail_budget(&self) -> &TailBudget {
        &self.inner.tail_budget
    }

    pub(super) fn ahead_budget(&self) -> &AheadBudget {
        &self.inner.ahead_budget
    }

    pub(super) fn index_cache(&self) -> &IndexCache {
        &self.inner.index_cache
    }

    pub(super) fn abort_cache(&self) -> &AbortCache {
        &self.inner.abort_cache
    }

    /// Each directory has its own, so that reads that hang delay no other directory.
    pub(super) fn cold_reads(&self) -> &ColdReads {
        &self.inner.cold_reads
    }

    pub(super) fn cached_files(&self) -> &CachedFiles {
        &self.inner.cached_files
    }

    pub(super) fn checkpoints(&self) -> &checkpoint::Schedule {
        &self.inner.checkpoints
    }

    pub fn removals(&self) -> &Removals {
        &self.inner.removals
    }

    pub fn offset_files(&self) -> &OffsetFiles {
        &self.inner.offset_files
    }

    pub fn partitions(&self) -> &PartitionDirectories {
        &self.inner.partitions
    }

    pub fn quarantines(&self) -> &Quarantines {
        &self.inner.quarantines
    }

    pub fn journaling(&self) -> &Rc<Journaling> {
        &self.inner.journaling
    }

    /// Returns this shard's journal, once it runs.
    pub(super) fn journal(&self) -> Option<&Rc<Journal>> {
        self.journaling().running()
    }

    /// Lets large batches be written from the memory that `positions` has chosen for them.
    pub fn share_positions(&self, positions: &Positions) {
        self.inner.positions.get_or_init(|| positions.clone());
    }

    pub(super) fn positions(&self) -> Option<&Positions> {
        self.inner.positions.get()
    }

    /// Makes each read path lease its files beyond `floor` from `pool`. `on_shortage` must ask all
    /// shards, by message, to call [`LogDirectory::release_files`].
    pub fn share_files(&self, pool: &LeasePool, floor: usize, on_shortage: &Rc<dyn Fn()>) {
        let direct = self.cold_reads().direct_files();
        direct.budget.share(pool, floor, on_shortage);
        self.cached_files().budget().share(pool, floor, on_shortage);
    }

    /// Closes the leased files, except those that zero-copy readers are using.
    pub fn release_files(&self) {
        self.cold_reads().direct_files().release();
        self.cached_files().release(self.reactor().now());
    }

    /// Returns this shard's entries for the checkpoint files, of both open and stopped logs. Shard
    /// 0 collects those of all shards and calls [`OffsetFiles::write_checkpoints`].
    pub fn checkpoint_entries(&self) -> Vec<CheckpointEntry> {
        let mut entries = self.offset_files().of_stopped_logs();
        let logs = self
            .open_logs()
            .visit()
            .filter(|log| !log.inner.is_future());
        entries.extend(logs.map(|log| log.inner.checkpoint_entry()));
        entries
    }

    /// Returns the high watermarks of this shard's open and stopped logs.
    pub fn high_watermarks(&self) -> ReplicationOffsets {
        let mut offsets = self.offset_files().high_watermarks().of_stopped_logs();
        let logs = self.open_logs().visit();
        offsets.extend(logs.filter_map(|log| log.inner.high_watermark_entry()));
        offsets
    }

    /// Adds a log that was opened from its files.
    pub(super) fn register(&self, log: &Rc<LogInner>) {
        if !log.is_future() {
            let file = self.offset_files().high_watermarks();
            log.restore_high_watermark(file.opened(&log.partition, log.topic_id));
            self.offset_files().forget(&log.partition);
        }
        self.insert(log);
    }

    pub(super) fn insert(&self, log: &Rc<LogInner>) {
        self.checkpoints().resume();
        self.offset_files().high_watermarks().mark_changed();
        self.open_logs().insert(log);
        self.journaling().start_deferred();
    }

    /// Keeps a stopped log's entries in the directory's checkpoint files.
    pub(super) fn keep_entry(&self, log: &LogInner) {
        self.offset_files().keep(log.checkpoint_entry());
        self.offset_files()
            .high_watermarks()
            .keep(log.high_watermark_entry());
    }

    pub(super) fn forget(&self, log: &LogInner) {
        self.open_logs().remove(log);
        self.offset_files().high_watermarks().mark_changed();
    }

    /// Forgets what this shard found of a partition at startup, which its owner may have changed.
    pub fn forget_outdated(&self, log: &Log) {
        self.offset_files().forget(log.partition());
        self.quarantines().forget(log.inner.key());
    }

    /// Wakes the directory's tasks, so that they end.
    pub(super) fn end_tasks(&self) {
        self.scheduling().changed.notify_all();
        self.journaling().wake_tasks();
        self.checkpoints().wake_task();
        self.removals().wake_task();
    }

    /// Wakes the directory's tasks, and those that wait for its logs.
    fn wake_after_failure(&self) {
        self.end_tasks();
        for Log { inner: log } in self.open_logs().all() {
            let segments: Vec<_> = log.core.borrow().segments.values().cloned().collect();
            segments
                .iter()
                .for_each(|segment| segment.changed.notify_all());
            log.report_progress();
        }
    }
}
