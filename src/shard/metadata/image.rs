//! Making a metadata image true on one shard: opening, deleting and reconfiguring logs.
//!
//! # Non-obvious
//! - Each shard has the images one after the other. With several log directories it has one also
//!   when a disk hangs on which logs are to be opened or deleted: that goes on by itself, and the
//!   change is answered when it is done. Until then such a partition is told as one that is led
//!   elsewhere, and its directory takes no new ones.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::config::{AckClass, BrokerConfig, CompactionConfig, Overrides, TopicConfig};
use crate::controller::LogsAhead;
use crate::io::{Notify, Semaphore, Task};
use crate::log::{
    CHECKPOINT_FILE, DamageReport, Landmark, Log, LogConfig, LogDirectory, LogError, OpenError,
    OpenLog, RecoveryReport,
};
use crate::metadata::{
    ConfigResource, ConfigResourceType, MetadataDelta, MetadataImage, TopicImage, is_internal_topic,
};
use crate::shard::broken_promise::{self, BrokenPromise};
use crate::shard::core::Core;
use crate::shard::directories::with_remedy;
use crate::shard::error::ShardError;
use crate::shard::message::leads;
use crate::shard::replicas::replica::Replica;
use crate::types::{DirectoryId, ShardId, TopicId, TopicIdPartition, TopicPartition};

/// Logs that one shard opens, and so recovers, at the same time.
const LOGS_OPENING_MAX: usize = 32;

/// How long later changes of the metadata wait for one that makes or deletes logs, twice: once for
/// the logs that it opens, once for the others.
const LOG_CHANGES_WAIT_MAX: Duration = Duration::from_secs(5);

/// Partitions of a shard whose logs are being opened since a change of the metadata.
#[derive(Default)]
pub(in crate::shard) struct Opening {
    partitions: RefCell<BTreeSet<TopicIdPartition>>,
    changed: Notify,
}

impl Opening {
    fn has(&self, partition: &TopicIdPartition) -> bool {
        self.partitions.borrow().contains(partition)
    }

    fn end(&self, partitions: &[TopicIdPartition]) {
        let mut opening = self.partitions.borrow_mut();
        for partition in partitions {
            opening.remove(partition);
        }
        self.changed.notify_all();
    }

    /// Waits until a partition is not being opened; whether it was.
    async fn ended(&self, partition: &TopicIdPartition) -> bool {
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

/// What a shard has opened at a start.
#[derive(Default)]
pub(in crate::shard) struct OpenedLogs {
    /// Partitions that it owns, offline ones too.
    pub(in crate::shard) partition_count: usize,
    pub(in crate::shard) ahead: LogsAhead,
}

impl OpenedLogs {
    pub(in crate::shard) fn merge(&mut self, of_shard: OpenedLogs) {
        self.partition_count += of_shard.partition_count;
        let (all, ahead) = (&mut self.ahead, of_shard.ahead);
        all.next_producer_id = all.next_producer_id.max(ahead.next_producer_id);
        all.leader_epochs.extend(ahead.leader_epochs);
    }
}

impl Core {
    /// Opens everything that this shard owns; at start.
    pub(in crate::shard) async fn open_logs(
        self: &Rc<Core>,
        image: Arc<MetadataImage>,
    ) -> Result<OpenedLogs, ShardError> {
        self.apply_broker_configs(&image);
        self.resolve_configs(&image, &all_topics(&image));
        let mine = image.topics().flat_map(|topic| partitions(topic));
        let mine: Vec<_> = mine
            .filter(|&partition| self.serves(&image, partition))
            .collect();
        self.open_partitions(&image, &mine).await?;
        let opened = OpenedLogs {
            partition_count: mine.len(),
            ahead: self.logs_ahead(&image),
        };
        *self.metadata.image.borrow_mut() = image;
        self.load_coordinators();
        Ok(opened)
    }

    fn logs_ahead(&self, image: &MetadataImage) -> LogsAhead {
        let mut ahead = LogsAhead::default();
        for replica in self.replicas.all() {
            let partition = replica.partition();
            let next_id = replica.log().state().producers.next_id();
            ahead.next_producer_id = ahead.next_producer_id.max(next_id);
            let leader_epoch = replica.leader().leader_epoch();
            let known = image.partition(partition);
            if known.is_some_and(|known| known.leader_epoch < leader_epoch) {
                ahead.leader_epochs.push((partition, leader_epoch));
            }
        }
        ahead
    }

    /// Opens what is new. The image is this shard's when that is done, but for what hangs.
    pub(in crate::shard) async fn apply_image(
        self: &Rc<Core>,
        image: Arc<MetadataImage>,
        delta: &MetadataDelta,
    ) -> Result<(), ShardError> {
        if self.are_ours(&delta.configs_changed) {
            self.apply_broker_configs(&image);
        }
        self.resolve_configs(&image, &self.topics_changed(&image, delta));
        let created = delta.partitions_changed.iter().copied();
        let opened: Vec<_> = created
            .filter(|partition| self.serves(&image, *partition))
            .filter(|partition| {
                self.replica(partition).is_none() && !self.metadata.opening.has(partition)
            })
            .collect();
        let opening = self.open_by_directory(&image, &opened);
        let opening = async {
            let mut outcome = Ok(());
            for opened in opening {
                outcome = outcome.and(opened.await);
            }
            outcome
        };
        let outcome = self.unless_it_hangs(opening).await.unwrap_or(Ok(()));
        // From here on requests see the new image.
        *self.metadata.image.borrow_mut() = image;
        self.update_coordinators(delta);
        outcome
    }

    /// On shard 0: tells all clients of an image by which all shards serve.
    pub(in crate::shard) fn publish(&self, image: Arc<MetadataImage>) {
        let settings = Arc::clone(&self.metadata.dynamic.borrow());
        self.metadata.published.publish(image, settings);
    }

    /// Deletes and reconfigures what a published image changes.
    pub(in crate::shard) async fn settle_image(
        self: &Rc<Core>,
        image: &MetadataImage,
        delta: &MetadataDelta,
    ) {
        let deleting = self.delete_topics(delta);
        let mut changed = self.topics_changed(image, delta);
        for partition in &delta.partitions_changed {
            if self.metadata.opening.ended(partition).await {
                // Later changes of its settings have not found it.
                changed.push(partition.topic_id);
            }
        }
        let reconfigured = changed.into_iter();
        let hardened: Vec<_> = reconfigured
            .flat_map(|topic_id| self.reconfigure(image, topic_id))
            .collect();
        for replica in hardened {
            // Its end tells whoever waits for it; a log that fails says so itself.
            drop(replica.log().harden().await);
        }
        for deleted in deleting {
            deleted.await;
        }
    }

    /// Waits for spawned work on logs; `None` when it takes long and may be that of a disk that
    /// hangs and others can do without. It goes on.
    pub(in crate::shard) async fn unless_it_hangs<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        match self.has_several_directories() {
            true => self.reactor.timeout(LOG_CHANGES_WAIT_MAX, work).await,
            false => Some(work.await),
        }
    }

    fn serves(&self, image: &MetadataImage, partition: TopicIdPartition) -> bool {
        self.owner(partition) == self.reactor.shard()
            && leads(image, partition, self.config.node_id)
    }

    /// Whether settings of this broker are among these.
    fn are_ours(&self, changed: &BTreeSet<ConfigResource>) -> bool {
        let own = ConfigResource::broker(self.config.node_id);
        changed.contains(&own) || changed.contains(&ConfigResource::cluster())
    }

    /// Topics that are new or have other settings.
    fn topics_changed(&self, image: &MetadataImage, delta: &MetadataDelta) -> Vec<TopicId> {
        if self.are_ours(&delta.configs_changed) {
            return all_topics(image);
        }
        let resources = delta.configs_changed.iter();
        let names = resources
            .filter(|resource| resource.resource_type == ConfigResourceType::Topic)
            .map(|resource| &resource.name);
        let reconfigured = names.filter_map(|name| image.topic_by_name(name));
        let mut changed = delta.topics_created.clone();
        changed.extend(reconfigured.map(|topic| topic.topic_id));
        changed.into_iter().collect()
    }

    fn apply_broker_configs(&self, image: &MetadataImage) {
        let (cluster, node) = image.broker_configs(self.config.node_id);
        let (dynamic, left_out) = self.metadata.dynamic.borrow().with(cluster, node);
        if self.tells() {
            for warning in dynamic.warnings_since(&self.metadata.dynamic.borrow()) {
                tracing::warn!("{warning}");
            }
            for reason in left_out {
                tracing::warn!("ignoring a stored dynamic broker setting: {reason}");
            }
        }
        self.cleaner.configure(dynamic.settings());
        let delay = dynamic.topic_defaults().file_delete_delay;
        for (_, directory) in self.opened_directories() {
            directory.set_delete_delay(delay);
        }
        *self.metadata.dynamic.borrow_mut() = Arc::new(dynamic);
    }

    /// Every shard does the same with settings, so one of them speaks of it.
    fn tells(&self) -> bool {
        self.reactor.shard() == ShardId(0)
    }

    fn resolve_configs(&self, image: &MetadataImage, topics: &[TopicId]) {
        let none = Overrides::new();
        let dynamic = Arc::clone(&self.metadata.dynamic.borrow());
        let mut newly_compacted = Vec::new();
        for topic in topics.iter().filter_map(|topic_id| image.topic(*topic_id)) {
            let resource = ConfigResource::topic(Arc::clone(&topic.name));
            let overrides = image.config(&resource).map_or(&none, |values| &**values);
            let (config, left_out) = TopicConfig::resolve_stored(dynamic.settings(), overrides);
            if self.tells() {
                let topic = &topic.name;
                for error in left_out.values() {
                    tracing::warn!(%topic, %error, "ignoring a stored topic setting");
                }
            }
            let compaction = config.cleanup_policy.compact.then(|| {
                let mut valid = overrides.clone();
                valid.retain(|name, _| !left_out.contains_key(name));
                CompactionConfig::resolve(dynamic.settings(), &valid)
            });
            self.cleaner
                .configure_topic(topic.topic_id, compaction.flatten());
            let is_compacted = config.cleanup_policy.compact && !is_internal_topic(&topic.name);
            let mut configs = self.metadata.topic_configs.borrow_mut();
            let before = configs.insert(topic.topic_id, Arc::new(config));
            if is_compacted && before.is_none_or(|before| !before.cleanup_policy.compact) {
                newly_compacted.push(&*topic.name);
            }
        }
        if self.tells() {
            log_compacted_topics(&newly_compacted, self.cleaner.is_enabled());
        }
    }

    /// Opens partitions, those of each directory by themselves: a disk that hangs holds up no
    /// others.
    fn open_by_directory(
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
        let mut opening = Vec::with_capacity(by_directory.len());
        for (directory, partitions) in by_directory {
            self.metadata
                .opening
                .partitions
                .borrow_mut()
                .extend(&partitions);
            let change = self.begin_log_change(directory);
            let (core, image) = (Rc::clone(self), Arc::clone(image));
            opening.push(self.reactor.spawn(async move {
                let outcome = core.open_partitions(&image, &partitions).await;
                core.metadata.opening.end(&partitions);
                // The image is already in place if the disk has hung.
                core.load_coordinators();
                drop(change);
                outcome
            }));
        }
        opening
    }

    async fn open_partitions(
        self: &Rc<Core>,
        image: &Arc<MetadataImage>,
        partitions: &[TopicIdPartition],
    ) -> Result<(), ShardError> {
        let turns = Semaphore::new(LOGS_OPENING_MAX);
        let mut opening = Vec::with_capacity(partitions.len());
        for &partition in partitions {
            let turn = turns.acquire(1).await;
            let (core, image) = (Rc::clone(self), Arc::clone(image));
            opening.push(self.reactor.spawn(async move {
                let opened = core.open_partition(&image, partition).await;
                drop(turn);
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
    ) -> Result<(), ShardError> {
        let topic = image
            .topic(partition.topic_id)
            .expect("a partition's topic is in its image");
        let name = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
        let config = self
            .metadata
            .topic_configs
            .borrow()
            .get(&partition.topic_id)
            .cloned();
        let Some(config) = config else {
            // It has waited for a disk that hung, and its topic was deleted.
            return Ok(());
        };
        let led = image
            .partition(partition)
            .expect("the partition is in its image");
        let directory_id = led.directory_of(self.config.node_id);
        let directory = self.log_directory(directory_id);
        let is_missing = self.metadata.missing.borrow().contains(&partition);
        let Some(directory) = directory.filter(|_| !is_missing) else {
            let reason = format!(
                "its log directory (directory.id={directory_id} in meta.properties) is offline or \
                 not listed in log.dirs"
            );
            self.not_opened(partition, &name, &reason);
            return Ok(());
        };
        let open = || self.open_log(partition, name.clone(), &config);
        let (log, report) = match open_with_retries(&directory, open).await {
            Ok(opened) => opened,
            Err(failure) => return self.open_failed(partition, &name, &directory, &failure),
        };
        log_missing(&name, &report);
        broken_promise::at_open(self, &log).await;
        let config = self.latest_config(&log, config);
        let replica = Replica::lead(self, partition, log, led, &config);
        self.replicas.insert(Rc::clone(&replica));
        if directory.is_lost() && self.has_several_directories() {
            // It was told before this partition was there to hear it.
            self.take_offline(&replica);
        }
        Ok(())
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
        if matches!(error, LogError::Corrupt { .. } | LogError::Elsewhere { .. }) {
            // Nothing is truncated, and the other partitions are still served.
            self.report_offline(name, failure);
            self.replicas.mark_offline(partition);
        } else if error.is_out_of_space() {
            // The broker must run so that topics can be deleted to free space.
            self.not_opened(partition, name, &with_remedy(error));
        } else if self.can_do_without(directory) || self.server().is_some() {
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

    /// What a topic's settings are now that a log of it is open with these: a change that was made
    /// meanwhile has not found the partition.
    fn latest_config(&self, log: &Log, opened_with: Arc<TopicConfig>) -> Arc<TopicConfig> {
        let configs = self.metadata.topic_configs.borrow();
        match configs.get(&log.topic_id()) {
            Some(latest) if !Arc::ptr_eq(latest, &opened_with) => {
                log.set_config(log_config(&self.config, latest));
                Arc::clone(latest)
            }
            // The same, or the topic is deleted.
            _ => opened_with,
        }
    }

    fn open_log(
        self: &Rc<Core>,
        partition: TopicIdPartition,
        name: TopicPartition,
        config: &TopicConfig,
    ) -> OpenLog {
        let progressed = Rc::downgrade(self);
        OpenLog {
            partition: name,
            topic_id: partition.topic_id,
            config: log_config(&self.config, config),
            on_progress: Rc::new(move |_| {
                if let Some(core) = progressed.upgrade() {
                    core.note_progress(partition);
                }
            }),
        }
    }

    fn report_offline(&self, name: &TopicPartition, failure: &OpenError) {
        if self.breaks(BrokenPromise::HidesDamage) {
            return;
        }
        let error = failure.error();
        if failure.can_be_cut() {
            tracing::error!(partition = %name, %error,
                "the partition is offline. If you have no backup, you can recover the records \
                 before the corrupt batch, but all later records will be permanently lost: stop \
                 the broker, copy the partition directory, move {CHECKPOINT_FILE} out of it, and \
                 start the broker");
        } else {
            tracing::error!(partition = %name, %error, "the partition is offline");
        }
        if let LogError::Corrupt { path, position, .. } = error {
            self.landmarks.report(|| DamageReport::Offline {
                file: path.clone(),
                position: *position,
            });
        }
    }

    /// A partition has no log, or its directory is offline: clients are told so.
    fn not_opened(
        &self,
        partition: TopicIdPartition,
        name: &TopicPartition,
        reason: &dyn std::fmt::Display,
    ) {
        tracing::error!(partition = %name, %reason, "the partition is offline");
        self.landmarks.reached(Landmark::PartitionOffline);
        self.replicas.mark_offline(partition);
    }

    /// Deletes this shard's partitions of deleted topics, those of each directory by themselves.
    fn delete_topics(self: &Rc<Core>, delta: &MetadataDelta) -> Vec<Task<()>> {
        let mut by_directory: BTreeMap<DirectoryId, Vec<_>> = BTreeMap::new();
        for topic in delta.topics_deleted.values() {
            self.cleaner.configure_topic(topic.topic_id, None);
            self.metadata
                .topic_configs
                .borrow_mut()
                .remove(&topic.topic_id);
            for (partition, state) in partitions(topic).zip(&topic.partitions) {
                if self.owner(partition) == self.reactor.shard() {
                    let directory = state.directory_of(self.config.node_id);
                    let deleted = by_directory.entry(directory).or_default();
                    deleted.push((Arc::clone(topic), partition));
                }
            }
        }
        let mut deleting = Vec::with_capacity(by_directory.len());
        for (directory, deleted) in by_directory {
            let change = self.begin_log_change(directory);
            let core = Rc::clone(self);
            deleting.push(self.reactor.spawn(async move {
                for (topic, partition) in deleted {
                    core.delete_partition(&topic, partition).await;
                }
                drop(change);
            }));
        }
        deleting
    }

    async fn delete_partition(self: &Rc<Core>, topic: &TopicImage, partition: TopicIdPartition) {
        self.metadata.opening.ended(&partition).await;
        let was_offline = self.replicas.forget_offline(&partition);
        let replica = self.replicas.remove(&partition);
        self.unload_coordinator(&partition);
        let deleted = if let Some(replica) = replica {
            crate::shard::replicas::produce::retire(self, &replica);
            replica.log().delete().await
        } else if was_offline {
            self.delete_unopened(topic, partition).await
        } else {
            return;
        };
        if let Err(error) = deleted {
            let name = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
            tracing::error!(partition = %name, %error,
                "failed to mark a deleted partition's directory for removal");
        }
    }

    /// Makes the place free of a partition that damage has kept offline. What lies in a directory
    /// that is offline itself the next start puts aside.
    async fn delete_unopened(
        self: &Rc<Core>,
        topic: &TopicImage,
        partition: TopicIdPartition,
    ) -> Result<(), LogError> {
        let state = topic.partitions.get(partition.partition as usize);
        let id = state.map(|state| state.directory_of(self.config.node_id));
        let directory = id.and_then(|id| self.opened_directory(id));
        // A full one needs it most.
        let Some(directory) = directory.filter(|directory| !directory.is_lost()) else {
            return Ok(());
        };
        let name = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
        let path = directory.path().join(name.to_string());
        if self.is_of_another(&path, partition).await {
            return Ok(());
        }
        directory.delete_unopened(&name).await
    }

    /// Gives a topic's partitions their settings. Returns those in class P that have shown readers
    /// more than is durable, in class K: that is to be made so before the change is told, also to
    /// whoever asks for it again meanwhile.
    fn reconfigure(&self, image: &MetadataImage, topic_id: TopicId) -> Vec<Rc<Replica>> {
        let config = self.metadata.topic_configs.borrow().get(&topic_id).cloned();
        let (Some(topic), Some(config)) = (image.topic(topic_id), config) else {
            return Vec::new();
        };
        let mut hardened = Vec::new();
        for partition in partitions(topic) {
            if let Some(replica) = self.replica(&partition) {
                replica.log().set_config(log_config(&self.config, &config));
                replica.set_config(self, &config);
                let is_ahead = replica.leader().high_watermark() > replica.log().durable_end();
                if is_ahead && config.ack_class() == AckClass::PowerSafe {
                    hardened.push(replica);
                }
            }
        }
        hardened
    }
}

/// Opens a log, and waits briefly for free space if the disk is full. A failed attempt leaves the
/// files as a crash during recovery would.
async fn open_with_retries(
    directory: &LogDirectory,
    options: impl Fn() -> OpenLog,
) -> Result<(Log, RecoveryReport), OpenError> {
    let mut wait = directory.space_wait();
    loop {
        match Log::open_with_cause(directory, options()).await {
            Err(failure) if wait.should_repeat(failure.error()).await => {}
            outcome => return outcome,
        }
    }
}

/// Topics that are named when many are compacted.
const COMPACTED_NAMED_MAX: usize = 5;

fn log_compacted_topics(topics: &[&str], is_cleaner_enabled: bool) {
    if topics.is_empty() {
        return;
    }
    let mut named = topics[..topics.len().min(COMPACTED_NAMED_MAX)].join(", ");
    if topics.len() > COMPACTED_NAMED_MAX {
        named.push_str(", ...");
    }
    let count = topics.len();
    if is_cleaner_enabled {
        tracing::info!(
            count,
            "these topics are now compacted, because their cleanup.policy includes compact; only \
             the latest record of each key is retained: {named}"
        );
    } else {
        tracing::warn!(
            count,
            "these topics are not compacted, because log.cleaner.enable is false or \
             log.cleaner.threads is 0: {named}"
        );
    }
}

fn all_topics(image: &MetadataImage) -> Vec<TopicId> {
    image.topics().map(|topic| topic.topic_id).collect()
}

fn partitions(topic: &TopicImage) -> impl Iterator<Item = TopicIdPartition> + use<> {
    let topic_id = topic.topic_id;
    let count = i32::try_from(topic.partitions.len()).expect("partition numbers are i32");
    (0..count).map(move |partition| TopicIdPartition {
        topic_id,
        partition,
    })
}

fn log_config(broker: &BrokerConfig, topic: &TopicConfig) -> LogConfig {
    let deletes = topic.cleanup_policy.delete;
    LogConfig {
        segment_size_max: u64::from(topic.segment_bytes).min(broker.log_segment_size_limit),
        roll_ms: topic.segment_ms,
        index_interval_bytes: u64::from(topic.index_interval_bytes),
        index_size_max: topic.segment_index_bytes as usize,
        flush_before_ack: topic.ack_class() == AckClass::PowerSafe,
        flush_messages: i64::try_from(topic.flush_messages).unwrap_or(i64::MAX),
        flush_ms: topic.flush_interval.map_or(i64::MAX, |interval| {
            i64::try_from(interval.as_millis()).unwrap_or(i64::MAX)
        }),
        unflushed_bytes_max: broker.log_unflushed_bytes_max,
        waits_for_each_batch: false,
        retention_ms: topic
            .retention
            .filter(|_| deletes)
            .map(|age| i64::try_from(age.as_millis()).unwrap_or(i64::MAX)),
        retention_size: topic.retention_bytes.filter(|_| deletes),
        file_delete_delay: topic.file_delete_delay,
    }
}

/// What recovery did not find.
fn log_missing(partition: &TopicPartition, report: &RecoveryReport) {
    if report.lost_checkpoint {
        tracing::warn!(
            %partition,
            "{CHECKPOINT_FILE} is missing or unreadable; the log was recovered from its first \
             segment, so deleted records may reappear"
        );
    } else if report.has_spoilt_slot {
        tracing::warn!(
            %partition,
            "one of the two checkpoints in {CHECKPOINT_FILE} is unreadable because of corruption \
             or a power loss while it was written; records deleted since the other checkpoint may \
             reappear"
        );
    }
    if let Some((from, to)) = report.missing {
        tracing::error!(%partition, from, to,
            "records are lost because their segment files are missing");
    }
}
