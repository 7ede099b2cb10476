//! Starts a directory's journal once the previous process's are gone, and removes it at a clean
//! shutdown.
//!
//! Startup has four steps, and all shards finish each before any begins the next:
//! 1. One shard calls [`LogDirectory::locate_journals`], then each [`LogDirectory::load_journals`].
//! 2. One shard calls [`LogDirectory::allow_journals`].
//! 3. Every shard opens its logs, which replay their batches.
//! 4. Every shard calls [`LogDirectory::start_journal`] or [`LogDirectory::defer_journal`].

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ringlog_base::types::{Lease, ShardId, TopicIdPartition};
use ringlog_runtime::io::{FileLock, FileSystem, Semaphore};

use super::backlog::{BrokenJournal, Journals};
use super::home::Home;
use super::rings::Journal;
use crate::log::recovery::checkpoint;
use crate::log::{LogDirectory, LogError};

/// The rings of all shards take at most this fraction of the file system each.
const DISK_DIVISOR: u64 = 64;

/// On a disk of their own, those of all log directories together take this fraction each.
const SEPARATE_DISK_DIVISOR: u64 = 4;

/// A ring is a multiple of this size.
const RING_SIZE_MIN: u64 = 64 << 10;

/// How often a shard checks whether the old journals are gone, at first and at last.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// After a lack of disk space or file descriptors, starting a journal is retried at this interval.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The settings of a shard's journals.
#[derive(Clone, Copy, Debug)]
pub struct JournalOptions {
    /// The size of each ring in bytes; 0 turns the journal off.
    pub ring_size: u64,
    /// The size up to which the rings may grow, if it is larger.
    pub ring_size_max: u64,
    /// Whether to use the cached ring.
    pub is_cached: bool,
}

/// What one shard knows about the journals of a directory.
pub(in crate::log) struct JournalState {
    shared: Journals,
    running: OnceCell<Rc<Journal>>,
    /// The settings of a journal that waits for the shard's first log in this directory.
    deferred: Cell<Option<JournalOptions>>,
    /// Held during the first attempt to start a deferred journal.
    starting: Semaphore,
    /// Held while journal files are created or removed.
    pub(super) changing: Semaphore,
    /// The journal has lost a file, and takes no more batches.
    pub(super) is_abandoned: Cell<bool>,
    /// The journals' folder, once this shard has used it.
    pub(super) folder: RefCell<Option<Rc<Home>>>,
    /// Limits the checkpoints that end links to old journals.
    pub(super) unlinking: Semaphore,
    /// Held by the shard that has located or created the journals' folder.
    pub(super) folder_lock: RefCell<Option<FileLock>>,
    /// This journal's part of the node's ring sizes.
    ring_lease: RefCell<Lease>,
}

impl JournalState {
    pub(in crate::log) fn new(shared: Journals) -> JournalState {
        JournalState {
            folder_lock: RefCell::new(None),
            shared,
            running: OnceCell::new(),
            deferred: Cell::new(None),
            starting: Semaphore::new(1),
            changing: Semaphore::new(1),
            is_abandoned: Cell::new(false),
            folder: RefCell::new(None),
            unlinking: Semaphore::new(checkpoint::IN_FLIGHT_MAX),
            ring_lease: RefCell::new(Lease::fixed(usize::MAX)),
        }
    }
}

impl LogDirectory {
    /// Returns this shard's journal, once it runs.
    pub(in crate::log) fn journal(&self) -> Option<&Rc<Journal>> {
        self.journal_state().running.get()
    }

    /// Limits the ring size to what `lease` grants when the journal starts.
    pub fn share_rings(&self, lease: Lease) {
        self.journal_state().ring_lease.replace(lease);
    }

    pub(in crate::log) fn journals(&self) -> &Journals {
        &self.journal_state().shared
    }

    pub(super) fn breaks_journal(&self, rule: BrokenJournal) -> bool {
        self.journals().broken == Some(rule)
    }

    /// Returns whether small appends are acknowledged from a journal, now or soon.
    pub(in crate::log) fn has_journal(&self) -> bool {
        self.journal().is_some() || self.journals().is_allowed(self.path())
    }

    /// Fails if the directory has failed or stopped.
    pub(in crate::log) fn check_runs(&self) -> Result<(), LogError> {
        self.check_works()?;
        if self.is_stopped() {
            Err(LogError::Closed)
        } else {
            Ok(())
        }
    }

    pub(in crate::log) fn wake_journal_tasks(&self) {
        self.journal().inspect(|journal| journal.wake_tasks());
    }

    /// Waits until no journal file is being created or removed. The directory has stopped.
    pub(in crate::log) async fn journal_settled(&self) {
        drop(self.journal_state().changing.acquire(1).await);
    }

    /// Raises the format version, so that no older release overlooks a journal.
    pub async fn allow_journals(&self) {
        match self.settle_journals().await {
            Ok(()) => self.journals().allow(self.path()),
            Err(error) if error.is_no_space() => logging::warn!(%error,
                "the log directory has no journal until the broker restarts, so small appends are \
                 slower"),
            Err(error) => self.fail(&error),
        }
    }

    /// Starts this shard's journal, in the background if old ones have to be removed first. Until
    /// then appends go to their segments.
    pub async fn start_journal(&self, options: JournalOptions) {
        if self.reactor().shard() == ShardId(0) {
            self.report_all_unclaimed();
        }
        let has_old_files = self.journals().has_old_files(self.path());
        let is_low = self.is_low_on_space();
        if is_low && options.ring_size > 0 && self.reactor().shard() == ShardId(0) {
            logging::warn!(directory = %self.path().display(),
                "the journal starts when more disk space is free; until then small appends are \
                 slower");
        }
        let is_ready = !has_old_files && !is_low;
        if is_ready && self.try_start(options, false).await {
            return;
        }
        let directory = self.clone();
        let starting = async move {
            let mut has_failed = is_ready;
            while !directory.is_stopped() {
                if has_failed {
                    directory.reactor().sleep(RETRY_INTERVAL).await;
                }
                if directory.try_start(options, true).await {
                    return;
                }
                has_failed = true;
            }
        };
        self.reactor().spawn(starting).detach();
    }

    /// Like [`LogDirectory::start_journal`], but only once this shard has a log in the directory.
    /// Shard 0 does not wait for that, because it removes the old journals.
    pub async fn defer_journal(&self, options: JournalOptions) {
        if self.reactor().shard() == ShardId(0) || self.visit_logs().next().is_some() {
            return self.start_journal(options).await;
        }
        self.journal_state().deferred.set(Some(options));
    }

    /// Starts a deferred journal in the background. No log links to it before it is durable.
    pub fn need_journal(&self) {
        let state = self.journal_state();
        let Some(options) = state.deferred.take().filter(|_| !self.is_stopped()) else {
            return;
        };
        let (directory, turn) = (self.clone(), state.starting.try_acquire(1));
        let starting = async move {
            directory.start_journal(options).await;
            drop(turn);
        };
        self.reactor().spawn(starting).detach();
    }

    /// Lets a deferred journal start, so that a new log's first checkpoint has the link.
    pub(super) async fn await_deferred_journal(&self) {
        self.need_journal();
        drop(self.journal_state().starting.acquire(1).await);
    }

    /// Returns `false` if it must be tried again later.
    async fn try_start(&self, options: JournalOptions, waits_for_space: bool) -> bool {
        let Err(error) = self.start_after_old(options, waits_for_space).await else {
            return true;
        };
        let is_temporary = error.is_no_space() || error.is_out_of_descriptors();
        if is_temporary && !self.is_stopped() {
            logging::warn!(%error, "failed to start the journal; small appends are slower until a \
                 retry succeeds");
            return false;
        }
        self.fail(&error);
        true
    }

    async fn start_after_old(
        &self,
        options: JournalOptions,
        waits_for_space: bool,
    ) -> Result<(), LogError> {
        let changing = &self.journal_state().changing;
        self.poll(async || {
            let _turn = changing.acquire(1).await;
            self.check_runs()?;
            let is_remover = self.reactor().shard() == ShardId(0);
            Ok(!self.journals().has_old_files(self.path())
                || (is_remover && self.remove_journals().await?))
        })
        .await?;
        if options.ring_size == 0 || !self.journals().is_allowed(self.path()) {
            return Ok(());
        }
        if waits_for_space {
            self.poll(async || self.check_runs().map(|()| !self.is_low_on_space()))
                .await?;
        }
        let _turn = changing.acquire(1).await;
        self.check_runs()?;
        let home = self.journal_home().await?;
        let share = self.ring_size_limit(&home);
        let wanted = options.ring_size.min(share) as usize;
        let granted = self.journal_state().ring_lease.borrow_mut().resize(wanted);
        let whole = |size: u64| (size / RING_SIZE_MIN).max(1) * RING_SIZE_MIN;
        let ring_size = whole(granted as u64);
        // Elsewhere a store may need new blocks, or wait for a server.
        let writes_in_place = matches!(
            home.facts.file_system,
            FileSystem::Ext4 | FileSystem::Xfs | FileSystem::Tmpfs
        );
        if options.is_cached && !writes_in_place && self.reactor().shard() == ShardId(0) {
            logging::info!(directory = %self.path().display(),
                "the journal uses the page cache only on ext4 and XFS, so kill-safe appends wait \
                 for a disk write here");
        }
        let options = JournalOptions {
            ring_size,
            ring_size_max: whole(options.ring_size_max.min(share)).max(ring_size),
            is_cached: options.is_cached && writes_in_place,
        };
        let journal = Journal::create(self, home, options).await?;
        journal.start(self).await;
        let was_first = self.journal_state().running.set(journal).is_ok();
        assert!(was_first, "a journal starts once");
        Ok(())
    }

    /// Returns the largest ring that this shard may have on its file system.
    fn ring_size_limit(&self, home: &Home) -> u64 {
        let divisor = if home.is_separate {
            SEPARATE_DISK_DIVISOR * self.journals().locked().directories.len() as u64
        } else {
            DISK_DIVISOR
        };
        match home.facts.total_bytes {
            // A file system in memory may have no size.
            0 => u64::MAX,
            total => total / divisor / self.reactor().shard_count() as u64,
        }
    }

    /// Waits for a condition that another shard may fulfil.
    async fn poll(
        &self,
        is_done: impl AsyncFn() -> Result<bool, LogError>,
    ) -> Result<(), LogError> {
        let mut interval = POLL_INTERVAL_MIN;
        while !is_done().await? {
            self.reactor().sleep(interval).await;
            interval = (interval * 2).min(POLL_INTERVAL_MAX);
        }
        Ok(())
    }

    /// Waits until no recovery can replay a batch that was appended to `partition` so far. A log
    /// calls it before it discards batches, and before it leaves the directory (rule 14).
    pub(in crate::log) async fn release_frames(
        &self,
        partition: TopicIdPartition,
    ) -> Result<(), LogError> {
        if self.breaks_journal(BrokenJournal::KeepsOldFrames) {
            return Ok(());
        }
        self.poll(async || {
            if self.journals().holds_back(self.path(), partition) {
                self.check_runs().map(|()| false)
            } else {
                Ok(true)
            }
        })
        .await?;
        match self.journal() {
            Some(journal) => journal.release(self, partition).await,
            None => Ok(()),
        }
    }

    /// Like [`LogDirectory::release_frames`], but returns whether it is done instead of waiting.
    pub fn try_release_frames(&self, partition: TopicIdPartition) -> bool {
        if self.breaks_journal(BrokenJournal::MovesWithFrames) {
            return true;
        }
        !self.journals().holds_back(self.path(), partition)
            && self
                .journal()
                .is_none_or(|it| it.start_release(partition).is_none())
    }

    /// As [`LogDirectory::release_frames`], before a log is created. The old journals cannot be
    /// removed during startup, but nothing is appended before it ends.
    pub(in crate::log) async fn release_predecessor(
        &self,
        partition: TopicIdPartition,
    ) -> Result<(), LogError> {
        if !self.journals().are_logs_open() {
            return Ok(());
        }
        self.release_frames(partition).await
    }

    /// Moves the batches of old journals to their partitions, for a caller that runs no journal.
    pub(in crate::log) async fn dissolve_journals(&self) -> Result<(), LogError> {
        self.locate_journals().await?;
        self.load_where(|_| true).await?;
        if self.journals().has_old_files(self.path()) {
            self.remove_journals().await?;
        }
        Ok(())
    }

    async fn forget_journals(&self) -> Result<(), LogError> {
        // Older releases would ignore saved batches, but those need no folder.
        let format = self.has_saved_batches().await.then_some(None);
        self.set_journal_format(format).await?;
        self.remove_folder().await;
        Ok(())
    }

    /// Removes all shards' journals and restores the format version. One shard calls it, after
    /// every shard has stopped the directory without an error.
    pub async fn close_journals(&self) -> Result<(), LogError> {
        let removed = self.remove_journals().await;
        let closed = match removed.inspect_err(|error| self.fail_if_flush(error)) {
            Ok(true) => self.forget_journals().await,
            kept => kept.map(drop),
        };
        match closed {
            Err(error) if error.is_no_space() => {
                logging::warn!(%error, "older releases cannot open the log directory until the \
                     broker has shut down with free disk space");
                Ok(())
            }
            closed => closed,
        }
    }
}
