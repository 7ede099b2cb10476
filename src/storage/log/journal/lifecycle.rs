//! Starts a directory's journal once the previous process's are gone, and removes it at a clean
//! shutdown.
//!
//! Startup has four steps, and all shards finish each before any begins the next:
//! 1. One shard calls [`JournalFolder::locate`], then each [`OldJournals::load`].
//! 2. One shard calls [`Journaling::allow`].
//! 3. Every shard opens its logs, which replay their batches.
//! 4. Every shard calls [`Journaling::start`] or [`Journaling::defer`].

use std::cell::{Cell, OnceCell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{Disk, DiskFacts, FileSystem, Semaphore};
use ringlog_protocol::types::{Lease, ShardId, TopicIdPartition};

use super::backlog::{BrokenJournal, Journals};
use super::home::{Home, JournalFolder};
use super::load::OldJournals;
use super::rings::Journal;
use crate::log::directory_io::DirectoryIo;
use crate::log::flusher::Flusher;
use crate::log::open_logs::OpenLogs;
use crate::log::scheduling::Scheduling;
use crate::log::space::space_monitor::DirectorySpace;
use crate::log::{LogError, TailBudget, checkpoint};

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

/// One shard's use of journals in a log directory, from startup to shutdown.
pub struct Journaling {
    pub(super) directory: Rc<DirectoryIo>,
    pub(super) space: Rc<DirectorySpace>,
    pub(super) scheduling: Rc<Scheduling>,
    pub(super) flusher: Rc<Flusher>,
    pub(super) tail_budget: TailBudget,
    pub(super) open_logs: Rc<OpenLogs>,
    pub(super) journals: Journals,
    folder: Rc<JournalFolder>,
    old: OldJournals,
    running: OnceCell<Rc<Journal>>,
    /// The settings of a journal that waits for the shard's first log in this directory.
    deferred: Cell<Option<JournalOptions>>,
    /// Held during the first attempt to start a deferred journal.
    starting: Semaphore,
    /// Held while journal files are created or removed.
    pub(super) changing: Semaphore,
    /// The journal has lost a file, and takes no more batches.
    pub(super) is_abandoned: Cell<bool>,
    /// Limits the checkpoints that end links to old journals.
    pub(super) unlinking: Semaphore,
    /// This journal's part of the node's ring sizes.
    ring_lease: RefCell<Lease>,
}

impl Journaling {
    pub(in crate::log) fn new(
        old: OldJournals,
        open_logs: &Rc<OpenLogs>,
        scheduling: &Rc<Scheduling>,
        flusher: &Rc<Flusher>,
        tail_budget: &TailBudget,
    ) -> Journaling {
        Journaling {
            directory: Rc::clone(&old.directory),
            space: Rc::clone(&old.space),
            scheduling: Rc::clone(scheduling),
            flusher: Rc::clone(flusher),
            tail_budget: tail_budget.clone(),
            open_logs: Rc::clone(open_logs),
            journals: old.journals.clone(),
            folder: Rc::clone(&old.folder),
            old,
            running: OnceCell::new(),
            deferred: Cell::new(None),
            starting: Semaphore::new(1),
            changing: Semaphore::new(1),
            is_abandoned: Cell::new(false),
            unlinking: Semaphore::new(checkpoint::IN_FLIGHT_MAX),
            ring_lease: RefCell::new(Lease::fixed(usize::MAX)),
        }
    }

    pub fn folder(&self) -> &JournalFolder {
        &self.folder
    }

    pub fn old(&self) -> &OldJournals {
        &self.old
    }

    /// Returns this shard's journal, once it runs.
    pub(in crate::log) fn running(&self) -> Option<&Rc<Journal>> {
        self.running.get()
    }

    fn is_first_shard(&self) -> bool {
        self.directory.reactor().shard() == ShardId(0)
    }

    /// Limits the ring size to what `lease` grants when the journal starts.
    pub fn share_rings(&self, lease: Lease) {
        self.ring_lease.replace(lease);
    }

    /// Returns whether small appends are acknowledged from a journal, now or soon.
    pub(in crate::log) fn has_journal(&self) -> bool {
        self.running().is_some() || self.journals.is_allowed(self.directory.path())
    }

    pub(in crate::log) fn wake_tasks(&self) {
        self.running().inspect(|journal| journal.wake_tasks());
    }

    /// Waits until no journal file is being created or removed. The directory has stopped.
    pub(in crate::log) async fn settled(&self) {
        drop(self.changing.acquire(1).await);
    }

    /// Raises the format version, so that no older release overlooks a journal.
    pub async fn allow(&self) {
        match self.folder.settle().await {
            Ok(()) => self.journals.allow(self.directory.path()),
            Err(error) if error.is_no_space() => logging::warn!(%error,
                "the log directory has no journal until the broker restarts, so small appends are \
                 slower"),
            Err(error) => self.directory.fail(&error),
        }
    }

    /// Starts this shard's journal, in the background if old ones have to be removed first. Until
    /// then appends go to their segments.
    pub async fn start(self: &Rc<Self>, options: JournalOptions) {
        if self.is_first_shard() {
            self.old.report_all_unclaimed();
        }
        let has_old_files = self.journals.has_old_files(self.directory.path());
        let is_low = self.space.is_low();
        if is_low && options.ring_size > 0 && self.is_first_shard() {
            logging::warn!(directory = %self.directory.path().display(),
                "the journal starts when more disk space is free; until then small appends are \
                 slower");
        }
        let is_ready = !has_old_files && !is_low;
        if is_ready && self.try_start(options, false).await {
            return;
        }
        let journaling = Rc::clone(self);
        let starting = async move {
            let mut has_failed = is_ready;
            while !journaling.directory.is_stopped() {
                if has_failed {
                    journaling.directory.reactor().sleep(RETRY_INTERVAL).await;
                }
                if journaling.try_start(options, true).await {
                    return;
                }
                has_failed = true;
            }
        };
        self.directory.reactor().spawn(starting).detach();
    }

    /// Like [`Journaling::start`], but only once this shard has a log in the directory.
    /// Shard 0 does not wait for that, because it removes the old journals.
    pub async fn defer(self: &Rc<Self>, options: JournalOptions) {
        if self.is_first_shard() || self.open_logs.visit().next().is_some() {
            return self.start(options).await;
        }
        self.deferred.set(Some(options));
    }

    /// Starts a deferred journal in the background. No log links to it before it is durable.
    pub fn start_deferred(self: &Rc<Self>) {
        let deferred = self.deferred.take();
        let Some(options) = deferred.filter(|_| !self.directory.is_stopped()) else {
            return;
        };
        let (journaling, permit) = (Rc::clone(self), self.starting.try_acquire(1));
        let starting = async move {
            journaling.start(options).await;
            drop(permit);
        };
        self.directory.reactor().spawn(starting).detach();
    }

    /// Lets a deferred journal start, so that a new log's first checkpoint has the link.
    pub(super) async fn await_deferred(self: &Rc<Self>) {
        self.start_deferred();
        drop(self.starting.acquire(1).await);
    }

    /// Returns `false` if it must be tried again later.
    async fn try_start(&self, options: JournalOptions, waits_for_space: bool) -> bool {
        let Err(error) = self.start_after_old(options, waits_for_space).await else {
            return true;
        };
        let is_temporary = error.is_no_space() || error.is_out_of_descriptors();
        if is_temporary && !self.directory.is_stopped() {
            logging::warn!(%error, "failed to start the journal; small appends are slower until a \
                 retry succeeds");
            return false;
        }
        self.directory.fail(&error);
        true
    }

    async fn start_after_old(
        &self,
        options: JournalOptions,
        waits_for_space: bool,
    ) -> Result<(), LogError> {
        let changing = &self.changing;
        self.poll(async || {
            let _permit = changing.acquire(1).await;
            self.directory.check_runs()?;
            let is_remover = self.is_first_shard();
            Ok(!self.journals.has_old_files(self.directory.path())
                || (is_remover && self.old.remove().await?))
        })
        .await?;
        if options.ring_size == 0 || !self.journals.is_allowed(self.directory.path()) {
            return Ok(());
        }
        if waits_for_space {
            self.poll(async || self.directory.check_runs().map(|()| !self.space.is_low()))
                .await?;
        }
        let _permit = changing.acquire(1).await;
        self.directory.check_runs()?;
        let home = self.folder.home().await?;
        let share = self.ring_size_limit(&home);
        let wanted = options.ring_size.min(share) as usize;
        let granted = self.ring_lease.borrow_mut().resize(wanted);
        let whole = |size: u64| (size / RING_SIZE_MIN).max(1) * RING_SIZE_MIN;
        let ring_size = whole(granted as u64);
        // Elsewhere a store may need new blocks, or wait for a server.
        let writes_in_place = matches!(
            home.facts.file_system,
            FileSystem::Ext4 | FileSystem::Xfs | FileSystem::Tmpfs
        );
        if options.is_cached && !writes_in_place && self.is_first_shard() {
            logging::info!(directory = %self.directory.path().display(),
                "the journal uses the page cache only on ext4 and XFS, so kill-safe appends wait \
                 for a disk write here");
        }
        let options = JournalOptions {
            ring_size,
            ring_size_max: whole(options.ring_size_max.min(share)).max(ring_size),
            is_cached: options.is_cached && writes_in_place,
        };
        let journal = Journal::create(self, home, options).await?;
        journal.start().await;
        let was_first = self.running.set(journal).is_ok();
        assert!(was_first, "a journal starts once");
        Ok(())
    }

    /// Returns the largest ring that this shard may have on its file system.
    fn ring_size_limit(&self, home: &Home) -> u64 {
        let divisor = if home.is_separate {
            SEPARATE_DISK_DIVISOR * self.journals.locked().directories.len() as u64
        } else {
            DISK_DIVISOR
        };
        match home.facts.total_bytes {
            // A file system in memory may have no size.
            0 => u64::MAX,
            total => total / divisor / self.directory.reactor().shard_count() as u64,
        }
    }

    /// Waits for a condition that another shard may fulfil.
    async fn poll(
        &self,
        is_done: impl AsyncFn() -> Result<bool, LogError>,
    ) -> Result<(), LogError> {
        let mut interval = POLL_INTERVAL_MIN;
        while !is_done().await? {
            self.directory.reactor().sleep(interval).await;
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
        if self.journals.breaks(BrokenJournal::KeepsOldFrames) {
            return Ok(());
        }
        self.poll(async || {
            if self.journals.holds_back(self.directory.path(), partition) {
                self.directory.check_runs().map(|()| false)
            } else {
                Ok(true)
            }
        })
        .await?;
        match self.running() {
            Some(journal) => journal.release(partition).await,
            None => Ok(()),
        }
    }

    /// Like [`Journaling::release_frames`], but returns whether it is done instead of waiting.
    pub fn try_release_frames(&self, partition: TopicIdPartition) -> bool {
        if self.journals.breaks(BrokenJournal::MovesWithFrames) {
            return true;
        }
        !self.journals.holds_back(self.directory.path(), partition)
            && self
                .running()
                .is_none_or(|it| it.start_release(partition).is_none())
    }

    /// As [`Journaling::release_frames`], before a log is created. The old journals cannot be
    /// removed during startup, but nothing is appended before it ends.
    pub(in crate::log) async fn release_predecessor(
        &self,
        partition: TopicIdPartition,
    ) -> Result<(), LogError> {
        if !self.journals.are_logs_open() {
            return Ok(());
        }
        self.release_frames(partition).await
    }

    /// Moves the batches of old journals to their partitions, for a caller that runs no journal.
    pub(in crate::log) async fn dissolve(&self) -> Result<(), LogError> {
        self.folder.locate().await?;
        self.old.load_where(|_| true).await?;
        if self.journals.has_old_files(self.directory.path()) {
            self.old.remove().await?;
        }
        Ok(())
    }

    /// Removes all shards' journals and restores the format version. One shard calls it, after
    /// every shard has stopped the directory without an error.
    pub async fn close(&self) -> Result<(), LogError> {
        let removed = self.old.remove().await;
        let closed = match removed.inspect_err(|error| self.directory.fail_if_flush(error)) {
            Ok(true) => self.folder.close(self.old.has_saved_batches().await).await,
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

    /// Returns the journals' folder, its disk and the facts of that, if it is another disk.
    pub fn separate_disk(&self) -> Option<(&Path, &Disk, &DiskFacts)> {
        let home = &self.running()?.home;
        home.is_separate
            .then_some((home.path.as_path(), &home.disk, &home.facts))
    }
}
