//! A shard's view of the broker's log directories, their state and the handling of their failures.
//!
//! At startup, shard 0 decides which directories are usable and gives all shards the same plan.
//! Each shard then opens them itself. Later failures are recorded in the directory's
//! [`DirectoryFault`], which all shards share.
//!
//! # Non-obvious
//! - As in Kafka, the partitions of a failed directory go offline. The broker stops if the first
//!   directory fails, because it holds the metadata log.
//! - A directory whose free space is down to its reserve rejects records and new partitions, and
//!   does everything else ([`SpaceBudget`]).
//! - A directory in which a write was abandoned for lack of space is read-only until a restart.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ringlog_controller::{DirectorySpace, ReplicaFault};
use ringlog_io::{DiskFacts, SharedSemaphore};
use ringlog_protocol::metrics::{DiskReport, LogDirSpace};
use ringlog_protocol::types::{DirectoryId, ShardId, TopicId, TopicIdPartition};
use ringlog_state::metadata::PartitionImage;
use ringlog_storage::log::{
    CoveragePoint, DirectoryFault, DirectoryOptions, DirectoryState, LogDirectory, LogError,
    SharedDisk, SpaceBudget, SpaceClaims, SpaceLevel, UnwrittenBytes, default_reserve,
};

use super::broken_guarantee::BrokenGuarantee;
use super::core::{Core, Shard};
use super::error::ShardError;
use super::replicas::replica::Replica;

/// The index in `log.dirs` of the directory that holds the metadata log.
pub(in crate::shard) const METADATA_DIRECTORY: usize = 0;

/// Kafka's ID of the metadata topic (`Uuid.METADATA_TOPIC_ID`).
pub(in crate::shard) const METADATA_TOPIC_ID: TopicId = TopicId(1_u128.to_be_bytes());

/// The bytes that one shard may allocate ahead of its writes, in each directory.
const ZERO_AHEAD_BYTES_MAX: u64 = 256 << 20;

/// The polling interval while waiting for a directory in which no logs are being created or
/// deleted.
const LOG_CHANGES_LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Disk space of an empty partition after a clean stop: its directory and small files.
const EMPTY_PARTITION_SIZE: u64 = 32 << 10;

/// Counts the work of all shards on the logs of a directory. Clones share the count.
#[derive(Clone, Default)]
pub(in crate::shard) struct LogChanges {
    under_way: Arc<AtomicUsize>,
}

/// Counts as one of the [`LogChanges`] until it is dropped.
pub(in crate::shard) struct LogChange(LogChanges);

impl LogChanges {
    fn begin(&self) -> LogChange {
        self.under_way.fetch_add(1, Ordering::AcqRel);
        LogChange(self.clone())
    }

    fn count(&self) -> usize {
        self.under_way.load(Ordering::Acquire)
    }
}

impl Drop for LogChange {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A log directory that this process has claimed.
pub(in crate::shard) struct PreparedDirectory {
    pub(in crate::shard) path: PathBuf,
    /// `None` while it is unformatted, and when it cannot be read.
    pub(in crate::shard) directory_id: Option<DirectoryId>,
    pub(in crate::shard) facts: Option<DiskFacts>,
    /// Why the directory is unusable. Never set for the metadata directory.
    pub(in crate::shard) refused: Option<String>,
    pub(in crate::shard) was_stopped_cleanly: bool,
}

/// An entry of `log.dirs`, the same on all shards.
#[derive(Clone)]
pub(in crate::shard) struct DirectoryPlan {
    pub(in crate::shard) path: PathBuf,
    /// `None` if it could not be read.
    pub(in crate::shard) directory_id: Option<DirectoryId>,
    pub(in crate::shard) fault: DirectoryFault,
    pub(in crate::shard) shared_disk: SharedDisk,
    pub(in crate::shard) unwritten: UnwrittenBytes,
    /// The background I/O of all shards, unless each has its own budget.
    background: Option<SharedSemaphore>,
    pub(in crate::shard) space: SpaceBudget,
    /// Deletions and moves.
    log_changes: LogChanges,
    /// One for each log that has yet to open.
    openings: LogChanges,
    /// Why the directory was unusable at startup.
    pub(in crate::shard) refused: Option<String>,
}

impl DirectoryPlan {
    fn is_online(&self) -> bool {
        self.refused.is_none() && !self.fault.has_failed()
    }

    fn accepts_partitions(&self) -> bool {
        self.is_online() && self.space.level() != SpaceLevel::Full
    }

    /// Whether its partitions can be read.
    fn can_be_read(&self) -> bool {
        self.refused.is_none() && self.fault.state() != DirectoryState::Lost
    }

    fn offline_reason(&self) -> Option<String> {
        let failure = || Some(self.fault.failure()?.to_string());
        self.refused.clone().or_else(failure)
    }
}

/// A shard's log directories, in the order of `log.dirs`. Empty until they are opened.
#[derive(Default)]
pub(in crate::shard) struct Directories {
    plans: Vec<DirectoryPlan>,
    /// `None` for a directory that has been offline since startup.
    open: Vec<Option<LogDirectory>>,
}

impl Directories {
    fn plan(&self, id: DirectoryId) -> Option<&DirectoryPlan> {
        self.plans.iter().find(|plan| plan.directory_id == Some(id))
    }

    /// Counts a log as unopened until the result is dropped.
    pub(in crate::shard) fn begin_opening(&self, id: DirectoryId) -> Option<LogChange> {
        Some(self.plan(id)?.openings.begin())
    }

    /// Returns how many logs of this node will still take descriptors and disk space.
    pub(in crate::shard) fn unopened_count(&self) -> usize {
        self.plans.iter().map(|plan| plan.openings.count()).sum()
    }
}

/// The state of a log directory, as reported to operators.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LogDirState {
    pub path: PathBuf,
    /// `None` if it could not be read at startup.
    pub directory_id: Option<DirectoryId>,
    /// The reason, if the directory is offline.
    pub offline: Option<String>,
    /// The free space of its file system, or 0 if the directory is offline.
    pub free_bytes: u64,
    pub total_bytes: u64,
}

impl Core {
    /// Whether `log.dirs` names more than one.
    pub(in crate::shard) fn has_several_directories(&self) -> bool {
        self.config.log_dirs.len() > 1
    }

    /// Returns the index of a directory in `log.dirs`.
    pub(in crate::shard) fn log_dir_index(&self, path: &std::path::Path) -> Option<u16> {
        let directories = self.directories.borrow();
        let index = directories.plans.iter().position(|it| it.path == path)?;
        u16::try_from(index).ok()
    }

    /// Returns all opened directories with their indexes in `log.dirs`, including those that have
    /// since failed.
    pub(in crate::shard) fn opened_directories(&self) -> Vec<(usize, LogDirectory)> {
        let directories = self.directories.borrow();
        let opened = directories.open.iter().enumerate();
        opened
            .filter_map(|(index, directory)| Some((index, directory.clone()?)))
            .collect()
    }

    /// Returns the online directories with their IDs.
    pub(in crate::shard) fn online_directories(&self) -> Vec<(DirectoryId, LogDirectory)> {
        self.directories_that(DirectoryPlan::is_online)
    }

    fn directories_that(
        &self,
        are_meant: impl Fn(&DirectoryPlan) -> bool,
    ) -> Vec<(DirectoryId, LogDirectory)> {
        let directories = self.directories.borrow();
        let both = directories.plans.iter().zip(&directories.open);
        both.filter(|(plan, _)| are_meant(plan))
            .filter_map(|(plan, open)| Some((plan.directory_id?, open.clone()?)))
            .collect()
    }

    /// Signals to all shards that logs are being moved or deleted in a directory, until the result
    /// is dropped.
    pub(in crate::shard) fn begin_log_change(&self, id: DirectoryId) -> Option<LogChange> {
        Some(self.directories.borrow().plan(id)?.log_changes.begin())
    }

    /// Returns the directories in `cordoned.log.dirs`, in the order of `log.dirs`.
    pub(in crate::shard) fn cordoned_directories(&self) -> Vec<DirectoryId> {
        let (settings, directories) = (self.published_settings(), self.directories.borrow());
        let both = self.config.log_dirs.iter().zip(&directories.plans);
        let cordoned = both.filter(|(path, _)| settings.is_cordoned(path));
        cordoned.filter_map(|(_, plan)| plan.directory_id).collect()
    }

    /// Whether one of `log.dirs` is offline.
    pub(in crate::shard) fn misses_directories(&self) -> bool {
        let directories = self.directories.borrow();
        directories.plans.iter().any(|plan| !plan.is_online())
    }

    /// Returns the directory at this index in `log.dirs`, if it was opened. It may have failed
    /// since.
    pub(in crate::shard) fn directory_at(&self, index: usize) -> Option<LogDirectory> {
        let directories = self.directories.borrow();
        directories.open.get(index).cloned().flatten()
    }

    /// The directory with the metadata log, once it is open.
    pub(in crate::shard) fn metadata_directory(&self) -> LogDirectory {
        let first = self.directory_at(METADATA_DIRECTORY);
        first.expect("without the metadata's directory there is no broker")
    }

    /// Returns whether the broker keeps running if this directory fails.
    pub(in crate::shard) fn can_do_without(&self, directory: &LogDirectory) -> bool {
        self.config.log_dirs[METADATA_DIRECTORY] != directory.path()
    }

    /// Returns the directory with this ID, if it is online.
    pub(in crate::shard) fn log_directory(&self, id: DirectoryId) -> Option<LogDirectory> {
        let opened = self.opened_directory(id);
        opened.filter(|directory| !directory.has_failed())
    }

    /// Returns the directory with this ID, if it was opened. It may have failed since.
    pub(in crate::shard) fn opened_directory(&self, id: DirectoryId) -> Option<LogDirectory> {
        let directories = self.directories.borrow();
        let mut plans = directories.plans.iter();
        let index = plans.position(|plan| plan.directory_id == Some(id))?;
        directories.open[index].clone()
    }

    /// On shard 0, before the other shards: opens the prepared directories and returns the plans
    /// for all shards. A directory that fails to open goes offline, unless it holds the metadata
    /// log.
    pub(in crate::shard) async fn open_prepared(
        self: &Rc<Core>,
        prepared: &[PreparedDirectory],
    ) -> Result<Arc<[DirectoryPlan]>, ShardError> {
        let mut by_disk: BTreeMap<Option<u64>, SharedDisk> = BTreeMap::new();
        let mut claims = BTreeMap::new();
        let mut directories = Directories::default();
        for (index, prepared) in prepared.iter().enumerate() {
            let disks = prepared.facts.iter().flat_map(|facts| &facts.disks);
            let flushes = disks
                .clone()
                .map(|it| self.journals.flush_fault(*it))
                .collect();
            let shared_disk = by_disk.entry(disks.copied().next()).or_default().clone();
            let mut plan = DirectoryPlan {
                path: prepared.path.clone(),
                directory_id: prepared.directory_id,
                fault: DirectoryFault::on(flushes),
                shared_disk,
                unwritten: UnwrittenBytes::default(),
                background: (self.config.io_budgets())
                    .shared_background(self.reactor.shard_count())
                    .map(SharedSemaphore::new),
                space: self.space_budget(prepared, &mut claims),
                log_changes: LogChanges::default(),
                openings: LogChanges::default(),
                refused: prepared.refused.clone(),
            };
            let mut open = None;
            if plan.refused.is_none() {
                match self.open_directory(index, &plan).await {
                    Ok(opened) => open = Some(opened),
                    Err(error) if index == METADATA_DIRECTORY => return Err(storage(error)),
                    Err(error) => plan.refused = Some(error.to_string()),
                }
            }
            if let Some(reason) = &plan.refused {
                logging::error!(directory = %plan.path.display(), reason,
                    "the log directory is offline; its partitions are not served");
            }
            directories.plans.push(plan);
            directories.open.push(open);
        }
        let plans = directories.plans.clone().into();
        self.have_directories(directories);
        Ok(plans)
    }

    /// Creates a directory's budget. Directories on one file system share their claims.
    fn space_budget(
        &self,
        prepared: &PreparedDirectory,
        claims_by_device: &mut BTreeMap<u64, SpaceClaims>,
    ) -> SpaceBudget {
        let Some(facts) = &prepared.facts else {
            return SpaceBudget::unmanaged();
        };
        let configured = self.config.settings.number("log.disk.reserve.bytes");
        let reserve = u64::try_from(configured).unwrap_or(default_reserve(facts.total_bytes));
        let claims = claims_by_device.entry(facts.directory.0).or_default();
        SpaceBudget::new(claims.clone(), reserve, facts.free_bytes)
    }

    /// Opens the directories on this shard, once.
    pub(in crate::shard) async fn open_directories(
        self: &Rc<Core>,
        plans: &[DirectoryPlan],
    ) -> Result<(), ShardError> {
        if !self.directories.borrow().plans.is_empty() {
            return Ok(());
        }
        let mut directories = Directories {
            plans: plans.to_vec(),
            open: Vec::new(),
        };
        for (index, plan) in plans.iter().enumerate() {
            let opened = if plan.is_online() {
                Some(self.open_directory(index, plan).await)
            } else {
                None
            };
            directories.open.push(match opened.transpose() {
                Ok(open) => open,
                Err(error) if index == METADATA_DIRECTORY => return Err(storage(error)),
                Err(error) => {
                    // Shard 0 could open the directory, so it has failed since then.
                    let error = LogError::Io {
                        path: plan.path.clone(),
                        error: Rc::new(std::io::Error::other(error.to_string())),
                    };
                    plan.fault.report(&error);
                    None
                }
            });
        }
        self.have_directories(directories);
        Ok(())
    }

    /// Stores the opened directories. A flush that failed while one was being opened affects all
    /// directories on its disk, including those that were not open yet.
    fn have_directories(&self, directories: Directories) {
        let mut plans = directories.plans.iter();
        let has_failed = plans.any(|plan| plan.fault.has_failed());
        *self.directories.borrow_mut() = directories;
        if has_failed {
            self.notify_failed_directory();
        }
    }

    async fn open_directory(
        self: &Rc<Core>,
        index: usize,
        plan: &DirectoryPlan,
    ) -> Result<LogDirectory, LogError> {
        let failed = Rc::downgrade(self);
        let budgets = self.config.io_budgets();
        let options = DirectoryOptions {
            write_window_max: budgets.write_window_max,
            zero_ahead_bytes_max: ZERO_AHEAD_BYTES_MAX,
            metrics: self.metrics.clone(),
            delete_delay: self.config.log_segment_delete_delay,
            broken_rule: self.broken.rule,
            coverage: self
                .coverage
                .silenced(self.breaks(BrokenGuarantee::HidesCuts)),
            fault: plan.fault.clone(),
            shared_disk: plan.shared_disk.clone(),
            unwritten: plan.unwritten.clone(),
            on_failure: Rc::new(move || {
                if let Some(core) = failed.upgrade() {
                    core.notify_failed_directory();
                }
            }),
            ..DirectoryOptions::new(plan.path.clone(), self.tail_budget.clone())
        };
        let (space, mut journals) = (plan.space.clone(), self.journals.clone());
        journals.measures_disks = !self.reactor.is_simulated();
        let opened = LogDirectory::open_shared(&self.reactor, options, space, journals);
        let directory = opened.await?;
        self.share_budgets(index, &directory);
        directory.flusher().configure(&budgets);
        let step_size_max = (self.config.settings).number("log.segment.delete.step.max.bytes");
        directory
            .removals()
            .limit_steps(step_size_max.unsigned_abs());
        if let Some(budget) = &plan.background {
            directory.disk().share_background(budget);
        }
        Ok(directory)
    }

    /// Notifies all shards that a log directory has failed.
    fn notify_failed_directory(&self) {
        for shard in self.shard_ids() {
            self.peers
                .notify(shard, |core| core.notice_failed_directories());
        }
    }

    /// Handles the failure of a log directory, which any shard may have detected.
    pub(in crate::shard) fn notice_failed_directories(&self) {
        for (_, directory) in self.opened_directories() {
            directory.notice_failure();
        }
        if self.has_several_directories() {
            let replicas = self.replicas.all().into_iter();
            for replica in replicas.filter(|replica| replica.log().is_lost()) {
                self.take_offline(&replica);
            }
        }
        if self.reactor.shard() == ShardId(0)
            && let Some(error) = self.end_of_directories()
        {
            self.fail(error);
        }
    }

    /// Takes a replica of a failed directory offline, so that clients get an error from now on.
    pub(in crate::shard) fn take_offline(&self, replica: &Replica) {
        self.coverage.reached(CoveragePoint::PartitionLost);
        let partition = replica.partition();
        self.replicas.remove(&partition);
        self.features
            .notify(|it| it.leadership_lost(self, &partition));
        self.replicas.mark_offline(partition);
        replica.log_progressed(self);
        replica.withdraw(self);
        self.report_fault(partition, ReplicaFault::MayLackTail);
    }

    /// Returns an error if the broker cannot continue with its remaining directories.
    fn end_of_directories(&self) -> Option<ShardError> {
        let directories = self.directories.borrow();
        let metadata = directories.plans.get(METADATA_DIRECTORY)?;
        let reason = metadata.offline_reason()?;
        if metadata.can_be_read() {
            return None;
        }
        Some(ShardError::Storage(format!(
            "{reason}; the broker is stopping because this directory holds the metadata log"
        )))
    }

    /// Returns the directories that take new partitions. During a deletion, a name may not be free.
    /// One that is still opening logs may hang, so the others are preferred.
    async fn free_directories(&self, excluded: &[DirectoryId]) -> Vec<(DirectoryId, LogDirectory)> {
        let accepts = |plan: &DirectoryPlan| {
            plan.accepts_partitions() && plan.directory_id.is_some_and(|id| !excluded.contains(&id))
        };
        loop {
            let is_free = |plan: &DirectoryPlan| accepts(plan) && plan.log_changes.count() == 0;
            let idle = self.directories_that(|plan| is_free(plan) && plan.openings.count() == 0);
            if !idle.is_empty() {
                return idle;
            }
            let free = self.directories_that(is_free);
            let accepting = self.directories_that(accepts);
            if !free.is_empty() || accepting.is_empty() {
                return free;
            }
            self.reactor.sleep(LOG_CHANGES_LOOK_INTERVAL).await;
        }
    }

    /// Returns the directories from which the controller chooses one for a new partition. The
    /// result is empty if none is usable.
    pub(in crate::shard) async fn directory_spaces(
        &self,
        excluded: &[DirectoryId],
    ) -> Vec<DirectorySpace> {
        let disk = self.reactor.disk();
        loop {
            let mut spaces = Vec::new();
            let mut has_lost_one = false;
            for (directory_id, directory) in self.free_directories(excluded).await {
                match directory.current_space(&disk).await {
                    Ok(space) => spaces.push(DirectorySpace {
                        directory_id,
                        free_bytes: space.free_bytes,
                    }),
                    // The directory is gone, but writes to its open files would keep succeeding.
                    Err(error) if error.is_not_found() => {
                        directory.fail(&error);
                        has_lost_one = true;
                    }
                    Err(error) => {
                        logging::warn!(%error,
                            "failed to measure a log directory's free space; it gets no new \
                             partitions");
                    }
                }
            }
            // Retry if a directory has failed: another one may be healthy but was busy.
            if !spaces.is_empty() || !has_lost_one {
                return spaces;
            }
        }
    }

    /// Returns how many empty partitions fit into these directories above their reserves.
    pub(in crate::shard) fn partitions_that_fit(&self, spaces: &[DirectorySpace]) -> u64 {
        let fitting = spaces.iter().filter_map(|space| {
            let directory = self.opened_directory(space.directory_id)?;
            let reserve = directory.space().budget().reserve();
            Some(space.free_bytes.saturating_sub(reserve) / EMPTY_PARTITION_SIZE)
        });
        let unopened_count = self.directories.borrow().unopened_count();
        fitting.sum::<u64>().saturating_sub(unopened_count as u64)
    }

    /// Waits until all flush failures are recorded on disk. Called before the process exits.
    pub(in crate::shard) async fn failures_recorded(&self) {
        for (_, directory) in self.opened_directories() {
            directory.failure_recorded().await;
        }
    }
}

impl Shard {
    /// Returns the index in `log.dirs` of the directory that the metadata gives for a partition.
    pub(crate) fn directory_index_of(&self, partition: TopicIdPartition) -> Option<usize> {
        let node_id = self.core.config.node_id;
        let id = self.with_image(|it| Some(it.partition(partition)?.directory_of(node_id)))?;
        let directories = self.core.directories.borrow();
        let mut plans = directories.plans.iter();
        plans.position(|plan| plan.directory_id == Some(id))
    }

    /// Returns whether the controller knows which of this broker's directories are cordoned.
    pub(crate) fn is_cordon_recorded(&self) -> bool {
        let (image, node_id) = (self.image(), self.core.config.node_id);
        let mut cordoned = self.core.cordoned_directories();
        cordoned.retain(|id| image.broker_directories(node_id).contains(id));
        cordoned == image.cordoned_directories(node_id)
    }

    /// Returns the current state of the log directories, in the order of `log.dirs`.
    pub async fn log_dirs(&self) -> Vec<LogDirState> {
        let plans = self.core.directories.borrow().plans.clone();
        let mut states = Vec::with_capacity(plans.len());
        for plan in plans {
            let offline = plan.offline_reason();
            let space = match offline {
                None => self.core.reactor.disk().space(&plan.path).await.ok(),
                Some(_) => None,
            };
            states.push(LogDirState {
                path: plan.path,
                directory_id: plan.directory_id,
                offline,
                free_bytes: space.map_or(0, |space| space.free_bytes),
                total_bytes: space.map_or(0, |space| space.total_bytes),
            });
        }
        states
    }

    /// Returns the state of each log directory's disk reserve, in the order of `log.dirs`.
    pub(crate) fn log_dir_spaces(&self) -> Vec<LogDirSpace> {
        let directories = self.core.directories.borrow();
        let spaces = directories.plans.iter().map(|plan| LogDirSpace {
            path: plan.path.display().to_string(),
            is_full: plan.space.level() == SpaceLevel::Full
                || plan.fault.state() == DirectoryState::Full,
            reserve_bytes: plan.space.reserve(),
            rejected_batches: plan.space.rejected_count(),
        });
        spaces.collect()
    }

    /// Returns each log directory's path, and what is known about its disk.
    pub(crate) fn disk_reports(&self) -> Vec<(String, DiskReport)> {
        let directories = self.core.directories.borrow();
        let plans = directories.plans.iter();
        plans
            .map(|it| (it.path.display().to_string(), it.shared_disk.report()))
            .collect()
    }

    pub(crate) fn has_lost_directories(&self) -> bool {
        let directories = self.core.directories.borrow();
        !directories.plans.iter().all(|plan| plan.can_be_read())
    }

    /// Returns whether this node's replica of a partition is in an offline directory. Always
    /// `false` with a single directory, whose failure stops the broker.
    pub fn has_lost(&self, partition: &PartitionImage) -> bool {
        let core = &self.core;
        let own = partition.directory_of(core.config.node_id);
        let directories = core.directories.borrow();
        let mut plans = directories.plans.iter();
        let plan = plans.find(|plan| plan.directory_id == Some(own));
        core.has_several_directories() && plan.is_none_or(|plan| !plan.can_be_read())
    }
}

pub(in crate::shard) fn storage(error: LogError) -> ShardError {
    ShardError::Storage(with_remedy(&error))
}

/// Returns an error's message, with the remedy if the cause is a full disk.
pub(in crate::shard) fn with_remedy(error: &LogError) -> String {
    match error {
        LogError::Io { .. } if error.is_no_space() => {
            format!("{error}; the disk is full, so free some space and start the broker again")
        }
        error => error.to_string(),
    }
}
