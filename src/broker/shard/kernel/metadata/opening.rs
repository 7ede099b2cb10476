//! Opens a shard's logs, and closes them for a while so that their files can be moved.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use ringlog_config::TopicConfig;
use ringlog_controller::ReplicaFault;
use ringlog_io::{Notify, Permit, Semaphore, Task};
use ringlog_log_state::ProducerReset;
use ringlog_protocol::metrics::{BackgroundWork, Work};
use ringlog_protocol::types::{DirectoryId, TopicIdPartition, TopicPartition};
use ringlog_state::metadata::{MetadataImage, is_internal_topic};
use ringlog_state::partition::Event;
use ringlog_storage::log::{
    CHECKPOINT_FILE, CorruptionReport, CoveragePoint, Log, LogDirectory, LogError, OnProgress,
    OpenError, OpenLog, RecoveryReport,
};

use super::image::log_config;
use super::log_work;
use crate::shard::kernel::broken_guarantee::{self, BrokenGuarantee};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::directories::with_remedy;
use crate::shard::kernel::error::ShardError;
use crate::shard::kernel::replicas::replica::Replica;

/// The most logs that one shard opens and recovers concurrently.
const LOGS_OPENING_MAX: usize = 32;

const NOT_LISTED: &str = "ringlog-partitions in the first log directory cannot be written; fix the \
                          logged cause and restart the broker";

/// Partitions of a shard whose logs are being opened or moved.
#[derive(Default)]
pub(in crate::shard) struct Opening {
    partitions: RefCell<BTreeSet<TopicIdPartition>>,
    changed: Notify,
}

impl Opening {
    pub(super) fn has(&self, partition: &TopicIdPartition) -> bool {
        self.partitions.borrow().contains(partition)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.borrow().is_empty()
    }

    fn end(&self, partitions: &[TopicIdPartition]) {
        let mut opening = self.partitions.borrow_mut();
        for partition in partitions {
            opening.remove(partition);
        }
        self.changed.notify_all();
    }

    /// Waits while a partition is being opened, and returns whether it was.
    pub(super) async fn ended(&self, partition: &TopicIdPartition) -> bool {
        let was_opening = self.has(partition);
        loop {
            let changed = self.changed.notified();
            if !self.has(partition) {
                return was_opening;
            }
            changed.await;
        }
    }
}

impl Core {
    /// Keeps a partition from being opened or deleted until it is released or reopened.
    pub(in crate::shard) fn hold_replica(&self, partition: TopicIdPartition) {
        self.metadata.held.partitions.borrow_mut().insert(partition);
    }

    pub(in crate::shard) fn release_replica(&self, partition: TopicIdPartition) {
        self.metadata.held.end(&[partition]);
    }

    /// Stops serving and replicating a partition, and holds it. Its log stays open.
    pub(in crate::shard) async fn close_replica(
        &self,
        partition: TopicIdPartition,
    ) -> Option<Rc<Replica>> {
        let replica = self.replicas.remove(&partition)?;
        self.hold_replica(partition);
        self.features
            .notify(|it| it.leadership_lost(self, &partition));
        replica.step(self, Event::Resign);
        replica.withdraw(self);
        replica.operation_ended().await;
        Some(replica)
    }

    /// Opens a held partition by the shard's image, and releases it. Its old log must be stopped.
    pub(in crate::shard) async fn reopen_replica(self: &Rc<Core>, partition: TopicIdPartition) {
        let image = self.image();
        if self.serves(&image, partition)
            && let Err(error) = self
                .open_partition(&image, partition, None, Work::Recovery)
                .await
        {
            logging::error!(%error, "failed to reopen a partition");
        }
        self.release_replica(partition);
        self.assign_roles([partition]);
        self.features.notify(|it| it.leadership_gained(self));
    }

    /// Opens partitions with one task for each directory, so that a hung disk delays no other.
    pub(super) fn open_by_directory(
        self: &Rc<Core>,
        image: &Arc<MetadataImage>,
        partitions: &[TopicIdPartition],
    ) -> Vec<Task<Result<(), ShardError>>> {
        let mut by_directory: BTreeMap<DirectoryId, Vec<TopicIdPartition>> = BTreeMap::new();
        for &partition in partitions {
            let state = image.partition(partition);
            let state = state.expect("the partition is in its image");
            let directory = state.directory_of(self.config.node_id);
            by_directory.entry(directory).or_default().push(partition);
        }
        let start = |(directory, partitions)| start_opening(self, image, directory, partitions);
        by_directory.into_iter().map(start).collect()
    }

    /// Opens the logs at startup.
    pub(super) async fn open_partitions(
        self: &Rc<Core>,
        image: &Arc<MetadataImage>,
        partitions: &[TopicIdPartition],
    ) -> Result<(), ShardError> {
        self.startup.update(|it| it.log_count += partitions.len());
        let turns = Semaphore::new(LOGS_OPENING_MAX);
        let mut opening = Vec::with_capacity(partitions.len());
        for &partition in partitions {
            let permit = turns.acquire(1).await;
            let (core, image) = (Rc::clone(self), Arc::clone(image));
            opening.push(self.reactor.spawn(async move {
                let opened = core
                    .open_partition(&image, partition, Some(permit), Work::Recovery)
                    .await;
                core.startup.update(|it| it.opened_count += 1);
                opened
            }));
        }
        for opened in opening {
            opened.await?;
        }
        Ok(())
    }

    async fn open_partition(
        self: &Rc<Core>,
        image: &MetadataImage,
        partition: TopicIdPartition,
        permit: Option<Permit>,
        work: Work,
    ) -> Result<(), ShardError> {
        let topic = image
            .topic(partition.topic_id)
            .expect("a partition's topic is in its image");
        let name = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
        let Some(config) = self.topic_config(partition.topic_id) else {
            // The topic was deleted while this task waited for a hung disk.
            return Ok(());
        };
        let led = image
            .partition(partition)
            .expect("the partition is in its image");
        let directory_id = led.directory_of(self.config.node_id);
        let directory = self.log_directory(directory_id);
        let is_missing = self.metadata.missing.borrow().contains(&partition);
        let Some(directory) = directory.clone().filter(|_| !is_missing) else {
            let reason = match directory.filter(|_| !self.misses_directories()) {
                Some(directory) => absence(&directory, &name),
                None => format!(
                    "its log directory (directory.id={directory_id} in meta.properties) is offline \
                     or not listed in log.dirs"
                ),
            };
            self.not_opened(partition, &name, &reason);
            return Ok(());
        };
        let reset = image.producer_reset(partition);
        let open = || self.open_log(partition, name.clone(), &config, reset);
        let (log, mut report) = match open_with_retries(&directory, open, work).await {
            Ok(opened) => opened,
            Err(failure) => return self.open_failed(partition, &name, &directory, &failure),
        };
        let is_empty = self.review_recovery(partition, &log, &mut report);
        if let Err(error) = continue_restored(&log, &config).await {
            self.not_opened(partition, &name, &error);
            return Ok(());
        }
        broken_guarantee::at_open(self, &log).await;
        drop(permit);
        if !self.list_created(partition, is_empty).await {
            // The partition is offline even if this fails.
            let _ = log.stop().await;
            self.not_opened(partition, &name, &NOT_LISTED);
            return Ok(());
        }
        let config = self.latest_config(&log, config);
        let replica = if self.is_cluster() {
            let replica = Replica::in_cluster(self, partition, log, &config);
            self.set_throttled(&replica, &config);
            self.check_recovery(image, &replica, &directory, &report);
            replica
        } else {
            Replica::lead(self, partition, log, led, &config)
        };
        self.replicas.insert(Rc::clone(&replica));
        if directory.is_lost() && self.has_several_directories() {
            // The directory's failure was handled before this replica was registered.
            self.take_offline(&replica);
        }
        Ok(())
    }

    /// Logs what recovery did not find. Returns whether it found no trace of a record.
    fn review_recovery(
        &self,
        of: TopicIdPartition,
        log: &Log,
        report: &mut RecoveryReport,
    ) -> bool {
        let is_empty = log.state().log_end_offset == 0 && report.dropped_bytes == 0;
        let created = self.created_replicas();
        if is_empty && created.was_unused(of) && !created.contains(of) {
            // A new log gets its first segment before its first checkpoint.
            report.lost_checkpoint = false;
        }
        log_missing(log.partition(), report);
        is_empty
    }

    /// Takes a partition offline whose log failed to open, or returns an error to end startup.
    fn open_failed(
        &self,
        partition: TopicIdPartition,
        name: &TopicPartition,
        directory: &LogDirectory,
        failure: &OpenError,
    ) -> Result<(), ShardError> {
        let error = failure.error();
        if let OpenError::MissingJournal(_) = failure {
            self.report_offline(name, failure);
            self.replicas.mark_offline(partition);
            // It stays a candidate for leadership, because its journal may return.
            self.report_unusable(partition, ReplicaFault::MayLackTail);
        } else if matches!(error, LogError::Corrupt { .. } | LogError::Elsewhere { .. }) {
            // Nothing is truncated, and the other partitions are still served.
            self.report_offline(name, failure);
            self.replicas.mark_offline(partition);
            self.report_unusable(partition, ReplicaFault::Lost);
        } else if error.is_out_of_space() {
            // The broker must run so that topics can be deleted to free space.
            self.not_opened(partition, name, &with_remedy(error));
        } else if self.can_do_without(directory) || self.is_running() {
            // One partition does not end a running broker.
            if self.can_do_without(directory) || error.is_no_space() {
                directory.fail(error);
            }
            self.not_opened(partition, name, error);
        } else {
            return Err(ShardError::Partition {
                partition: name.to_string(),
                reason: error.to_string(),
            });
        }
        Ok(())
    }

    /// Applies and returns the topic's current settings. A change made while the log was opening
    /// has missed the partition.
    fn latest_config(&self, log: &Log, opened_with: Arc<TopicConfig>) -> Arc<TopicConfig> {
        match self.topic_config(log.topic_id()) {
            Some(latest) if !Arc::ptr_eq(&latest, &opened_with) => {
                log.set_config(log_config(&self.config, &latest));
                latest
            }
            // The settings are unchanged, or the topic was deleted.
            _ => opened_with,
        }
    }

    fn open_log(
        self: &Rc<Core>,
        partition: TopicIdPartition,
        name: TopicPartition,
        config: &TopicConfig,
        producer_reset: Option<ProducerReset>,
    ) -> OpenLog {
        OpenLog {
            partition: name,
            topic_id: partition.topic_id,
            config: log_config(&self.config, config),
            on_progress: self.on_progress(partition),
            producer_reset,
        }
    }

    pub(in crate::shard) fn on_progress(
        self: &Rc<Core>,
        partition: TopicIdPartition,
    ) -> OnProgress {
        let progressed = Rc::downgrade(self);
        Rc::new(move |_| {
            if let Some(core) = progressed.upgrade() {
                core.record_progress(partition);
            }
        })
    }

    /// Returns whether the metadata assigns a partition to this shard, and has no work left on it.
    pub(in crate::shard) fn is_established(&self, partition: TopicIdPartition) -> bool {
        self.serves(&self.image(), partition)
            && self.topic_config(partition.topic_id).is_some()
            && !self.is_leaving(&partition)
            && !self.metadata.opening.has(&partition)
            && !self.metadata.held.has(&partition)
    }

    fn report_offline(&self, name: &TopicPartition, failure: &OpenError) {
        if self.breaks(BrokenGuarantee::HidesDamage) {
            return;
        }
        let error = failure.error();
        if self.is_cluster() {
            logging::error!(partition = %name, %error,
                "the replica is offline; it is rebuilt if another broker leads the partition");
        } else if failure.can_truncate() {
            logging::error!(partition = %name, %error,
                "the partition is offline. If you have no backup, you can recover the records \
                 before the corrupt batch, but the log will lose all later records: stop the \
                 broker, copy the partition directory, move {CHECKPOINT_FILE} out of it, and start \
                 the broker");
        } else {
            logging::error!(partition = %name, %error, "the partition is offline");
        }
        let (file, position) = match error {
            LogError::Corrupt { path, position, .. } => (path.clone(), *position),
            LogError::Io { path, .. } => (path.join(CHECKPOINT_FILE), 0),
            _ => return,
        };
        self.coverage
            .report(|| CorruptionReport::Offline { file, position });
    }

    /// Marks a partition offline because it has no log or its directory is offline.
    fn not_opened(
        &self,
        partition: TopicIdPartition,
        name: &TopicPartition,
        reason: &dyn std::fmt::Display,
    ) {
        logging::error!(partition = %name, %reason, "the partition is offline");
        self.coverage.reached(CoveragePoint::PartitionOffline);
        self.replicas.mark_offline(partition);
        self.report_fault(partition, ReplicaFault::MayLackTail);
    }
}

/// Opens the logs of one change in one directory, those of small topics first. Changes alternate in
/// getting the directory's permits, and each partition serves as soon as it is open.
fn start_opening(
    core: &Rc<Core>,
    image: &Arc<MetadataImage>,
    directory: DirectoryId,
    mut partitions: Vec<TopicIdPartition>,
) -> Task<Result<(), ShardError>> {
    partitions.sort_by_key(|it| image.topic(it.topic_id).map(|topic| topic.partitions.len()));
    core.metadata
        .opening
        .partitions
        .borrow_mut()
        .extend(&partitions);
    let begin = |partition| {
        (
            partition,
            core.directories.borrow().begin_opening(directory),
        )
    };
    let partitions = Vec::from_iter(partitions.into_iter().map(begin));
    let mut permits = core.metadata.opening_permits.borrow_mut();
    let permits = permits
        .entry(directory)
        .or_insert_with(|| Semaphore::new(LOGS_OPENING_MAX))
        .clone();
    let (reactor, core, image) = (&core.reactor, Rc::clone(core), Arc::clone(image));
    reactor.spawn(async move {
        let mut opening = Vec::with_capacity(partitions.len());
        for (partition, unopened) in partitions {
            let topic = image.topic(partition.topic_id).expect("it is in its image");
            log_work::path_free(&core, topic, partition).await;
            let (permit, is_internal) = (permits.acquire(1).await, is_internal_topic(&topic.name));
            let (reactor, core, image) = (&core.reactor, Rc::clone(&core), Arc::clone(&image));
            opening.push(reactor.spawn(async move {
                let opened =
                    core.open_partition(&image, partition, Some(permit), Work::TopicCreation);
                let outcome = opened.await;
                core.metadata.opening.end(&[partition]);
                // Otherwise the change still waits for its logs, and does this itself.
                if core.serves(&core.image(), partition) {
                    core.assign_roles([partition]);
                    if is_internal {
                        core.features.notify(|it| it.leadership_gained(&core));
                    }
                }
                drop(unopened);
                outcome
            }));
        }
        all_opened(opening).await
    })
}

/// Waits for all tasks, and returns the first error.
pub(super) async fn all_opened(tasks: Vec<Task<Result<(), ShardError>>>) -> Result<(), ShardError> {
    let mut outcome = Ok(());
    for task in tasks {
        outcome = outcome.and(task.await);
    }
    outcome
}

/// Explains why a partition whose only directory is absent stays offline.
fn absence(directory: &LogDirectory, name: &TopicPartition) -> String {
    format!(
        "the partition's directory is missing or empty. Put it back and restart the broker. If \
         its records are lost, delete the topic, or to reuse its offsets from 0, stop the broker \
         and run `ringlog log accept-loss {}`",
        directory.path().join(name.to_string()).display()
    )
}

/// Opens a log, and waits briefly for free space if the disk is full. A failed attempt leaves the
/// files as a crash during recovery would.
async fn open_with_retries(
    directory: &LogDirectory,
    options: impl Fn() -> OpenLog,
    work: Work,
) -> Result<(Log, RecoveryReport), OpenError> {
    let _running = directory.metrics().begin_work(BackgroundWork::Recovery);
    let mut wait = directory.space().wait();
    loop {
        let opening = Log::open(directory, options());
        match directory.working(work, opening).await {
            Err(failure) if wait.should_repeat(failure.error()).await => {}
            outcome => return outcome,
        }
    }
}

/// Logs what recovery found missing.
fn log_missing(partition: &TopicPartition, report: &RecoveryReport) {
    if report.lost_checkpoint {
        logging::warn!(
            %partition,
            "{CHECKPOINT_FILE} is missing or unreadable; the log was recovered from its first \
             segment, so deleted records may reappear"
        );
    } else if report.has_corrupt_slot {
        logging::warn!(
            %partition,
            "one of the two checkpoints in {CHECKPOINT_FILE} is unreadable because of corruption \
             or a power loss while it was written; records deleted since the other checkpoint may \
             reappear"
        );
    }
    if let Some((from, to)) = report.missing {
        logging::error!(%partition, from, to,
            "records are lost because their segment files are missing");
    }
}

/// Starts the new log of a restored topic where the partition ends in the store.
async fn continue_restored(log: &Log, config: &TopicConfig) -> Result<(), LogError> {
    let end = config.tiering.restored_end(log.partition().partition);
    let is_new = log.state().log_end_offset == 0;
    match end.filter(|_| is_new) {
        Some(end) => log.restart_at(end).await,
        None => Ok(()),
    }
}
