//! Startup and shutdown, which shard 0 coordinates.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use ringlog_controller::{
    Controller, ControllerRequest, ControllerResponse, RECORDS_PER_REQUEST_MAX,
};
use ringlog_io::{StopSignal, oneshot};
use ringlog_protocol::metrics::Snapshot;
use ringlog_protocol::types::{Release, TopicId, TopicIdPartition};
use ringlog_state::metadata::{Endpoint, RegisterBroker};
use ringlog_storage::log::LogDirectory;

use super::plan::ShardPlan;
use crate::shard::balance::start_balancing;
use crate::shard::cluster;
use crate::shard::cluster::node::leave_cluster;
use crate::shard::cluster::start::Sockets;
use crate::shard::kernel::calls::ShardMoves;
use crate::shard::kernel::clock;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::directories::{LogDirState, storage};
use crate::shard::kernel::error::ShardError;
use crate::shard::kernel::items::EntriesByDirectory;
use crate::shard::kernel::metadata::descriptors;
use crate::shard::kernel::replicas::{high_watermark_file, retention, verification};
use crate::shard::mirror::restore;
use crate::shard::mirror::supervisor::{self, stop_supervising};
use crate::shard::single_node::controller_log::ControllerDriver;
use crate::shard::single_node::latest_epoch;
use crate::shard::single_node::metadata_log::MetadataLog;
use crate::shard::startup::absent::find_absent;
use crate::shard::startup::identity::KnownTopics;
use crate::shard::startup::logs::open_on_all_shards;
use crate::shard::startup::prepare::{self, Prepared};
use crate::shard::startup::survey::{check_is_first_start, survey_directories};
use crate::shard::startup::{acl_notices, bootstrap, journals};
use crate::shard::tiering::standing::set_lease_cluster;

const NOT_FINALIZED: &str =
    "so newer features are off; when every node runs this release, run `ringlog cluster finalize`";

/// How often the directories' checkpoint files are written. Kafka's
/// `log.flush.offset.checkpoint.interval.ms` is 60 s too; Ringlog's files hold less per log.
const CHECKPOINT_INTERVAL: std::time::Duration = std::time::Duration::from_secs(60);

/// The result of opening the logs, on shard 0.
pub struct Opened {
    pub cluster_id: Arc<str>,
    pub partition_count: usize,
    pub log_dirs: Vec<LogDirState>,
    /// Information about the disks for the operator, one line per entry.
    pub disk: Vec<String>,
}

/// Log directories that are checked and locked, and not yet opened.
pub(crate) struct Claimed(Prepared);

impl Claimed {
    pub(crate) fn is_cluster(&self) -> bool {
        self.0.is_cluster
    }
}

impl Shard {
    /// On shard 0: prepares the log directories, replays the metadata, lets every shard open and
    /// recover its partitions, and starts the controller. `endpoints` are the advertised addresses,
    /// and `plan` is the one that this shard has joined with. It opens no controller listener, so
    /// a voter of a cluster, or a node with TLS or SASL, must be started as a `Broker`.
    pub async fn open_all(
        &self,
        endpoints: Vec<Endpoint>,
        plan: &ShardPlan,
    ) -> Result<Opened, ShardError> {
        let (config, cluster) = (self.core.config(), self.core.config().cluster());
        for listener in [
            cluster.inter_broker_listener,
            cluster.controller_listener_name,
        ] {
            let protocol = config.security_protocol(&listener);
            if protocol.has_tls() || protocol.has_sasl() {
                let reason = "Shard::open_all supports only PLAINTEXT; use Broker".to_owned();
                return Err(ShardError::Listen { listener, reason });
            }
        }
        let sockets = Sockets {
            inter_broker: Default::default(),
            quorum: Default::default(),
            endpoints,
            controller_listener: None,
            stop: StopSignal::new(),
            must_listen: oneshot().0,
        };
        self.open(self.claim(plan).await?, sockets).await
    }

    /// On shard 0: checks and locks the log directories, which decide the node's mode.
    pub(crate) async fn claim(&self, plan: &ShardPlan) -> Result<Claimed, ShardError> {
        let prepared = prepare::prepare(self.core.reactor(), self.core.config(), &plan.locks);
        prepared.await.map(Claimed)
    }

    /// On shard 0: the rest of [`Shard::open_all`].
    pub(crate) async fn open(
        &self,
        claimed: Claimed,
        sockets: Sockets,
    ) -> Result<Opened, ShardError> {
        let opened = self.try_open(claimed.0, sockets).await;
        if opened.is_err() {
            self.core.failures_recorded().await;
        }
        opened
    }

    async fn try_open(&self, prepared: Prepared, sockets: Sockets) -> Result<Opened, ShardError> {
        let core = &self.core;
        let cluster_id: Arc<str> = Arc::from(prepared.cluster_id.as_str());
        set_lease_cluster(core, &prepared.cluster_id);
        let directories = prepared.directories.iter();
        for (directory, &was_formatted) in directories.zip(&prepared.were_formatted) {
            let is_used = was_formatted && directory.refused.is_none();
            if is_used && !directory.was_stopped_cleanly {
                logging::info!(
                    directory = %directory.path.display(),
                    "no clean shutdown marker; recovering logs from their checkpoints"
                );
            }
        }
        let directories = core.open_prepared(&prepared.directories).await?;
        let disk = prepare::report_disks(&prepared.directories, &core.opened_directories());
        journals::load_on_all_shards(core, directories).await?;
        clock::file::load(core).await?;
        let partition_count = if prepared.is_cluster {
            cluster::start::start(core, &prepared, sockets).await?
        } else {
            start_single_node(core, prepared.first_release, sockets.endpoints).await?
        };
        let release = core.published_image().finalized_release();
        if release < Release::CURRENT {
            logging::info!("the metadata is still readable by release {release}, {NOT_FINALIZED}");
        }
        acl_notices::log(core.config(), core.published_image().acls());
        for (index, directory) in core.opened_directories() {
            directory.space().start_monitor().await;
            let writing = high_watermark_file::run(Rc::clone(core), index);
            core.reactor().spawn(writing).detach();
            let writing = write_checkpoints(Rc::clone(core), index);
            core.reactor().spawn(writing).detach();
            let watching = watch_journals(Rc::clone(core), index, directory);
            core.reactor().spawn(watching).detach();
            let retaining = retention::run(Rc::clone(core), index);
            core.reactor().spawn(retaining).detach();
        }
        clock::file::start_saving(core).await;
        core.mark_open();
        verification::start(core);
        start_balancing(core);
        let supervising = supervisor::run(self.clone(), Arc::clone(&cluster_id));
        core.reactor().spawn(supervising).detach();
        Ok(Opened {
            cluster_id,
            partition_count,
            log_dirs: self.log_dirs().await,
            disk,
        })
    }

    /// On shard 0: stops all logs cleanly, and writes the clean shutdown markers if nothing has
    /// failed. If one of several directories has failed, only that one gets no marker.
    pub async fn close(&self) -> Result<(), ShardError> {
        let core = &self.core;
        core.begin_closing();
        stop_supervising(core).await;
        leave_cluster(core).await;
        clock::file::save_at_shutdown(core).await;
        let mut entries = EntriesByDirectory::new();
        let mut failure = core.first_failure();
        for reply in core.ask_all_while(ShardMoves::End, stop_logs) {
            match reply.await {
                Some(Ok(of_shard)) => merge(&mut entries, of_shard),
                Some(Err(error)) => failure = failure.or(Some(error)),
                _ => failure = failure.or(Some(ShardError::Stopped)),
            }
        }
        if let Some(error) = failure {
            return Err(error);
        }
        if !core.finish_closing() {
            return Ok(());
        }
        for (index, directory) in core.opened_directories() {
            if directory.has_failed() && core.has_several_directories() {
                let path = directory.path().display();
                logging::warn!(%path, "the log directory has failed and was not shut down cleanly");
                continue;
            }
            directory.journaling().close().await.map_err(storage)?;
            let entries = entries.remove(&index).unwrap_or_default();
            let written = directory.offset_files().write_checkpoints(&entries).await;
            written.map_err(storage)?;
            high_watermark_file::write(core, index, || true).await;
            verification::save_at_shutdown(core, index).await?;
            prepare::write_marker(directory.disk(), directory.path()).await?;
        }
        cluster::shutdown_record::write(self).await;
        Ok(())
    }

    /// The metrics of each shard, in their order. `None` when the broker stops.
    pub async fn metrics_by_shard(&self) -> Option<Vec<Snapshot>> {
        let asked = self.core.ask_all(async |core| {
            core.set_gauges();
            core.metrics().snapshot()
        });
        let mut shards = Vec::with_capacity(asked.len());
        for reply in asked {
            shards.push(reply.await?);
        }
        Some(shards)
    }
}

fn merge(all: &mut EntriesByDirectory, of_shard: EntriesByDirectory) {
    for (index, entries) in of_shard {
        all.entry(index).or_default().extend(entries);
    }
}

/// Replays the local metadata log, opens the partitions and starts the controller. Returns the
/// number of partitions.
async fn start_single_node(
    core: &Rc<Core>,
    first_release: Release,
    endpoints: Vec<Endpoint>,
) -> Result<usize, ShardError> {
    core.expect_no_voter_clocks();
    let log = MetadataLog::open(&core.metadata_directory()).await?;
    let mut controller = Controller::new(Arc::clone(core.config()));
    let deleted = log.replay_into(&mut controller).await?;
    descriptors::check_start(core, controller.image())?;
    let mut driver = ControllerDriver::new(Rc::clone(core), controller, log);
    let image = driver.controller().image();
    if image.configured_groups().len() > 0
        || !image.security().is_empty()
        || image.mirrors().len() > 0
    {
        // After an import, or a restore of the metadata log. The next startup retries a failure.
        let _ = driver.raise_format_version().await;
    }
    let previous = driver.controller().image().broker(core.config().node_id);
    let previous_epoch = previous.map(|it| it.broker_epoch);
    register(core, &mut driver, first_release, endpoints).await?;
    let missing = place(core, &mut driver, &deleted, previous_epoch).await?;
    let image = Arc::new(driver.controller().image().clone());
    let opened = open_on_all_shards(core, Arc::clone(&image), missing, None).await?;
    core.publish(image);
    if opened.has_newer_reserved_log {
        let must_pause = restore::must_pause(core, driver.controller().image(), true).await;
        driver.pause_outdated_mirrors(must_pause).await?;
    }
    driver.catch_up(opened.ahead).await?;
    if let Some(epoch) = driver.controller().latest_epoch() {
        latest_epoch::persist(core, epoch).await;
    }
    core.reactor().spawn(driver.run()).detach();
    Ok(opened.partition_count)
}

/// Registers this process. That bumps the leader epochs, which distinguishes its appends from those
/// of earlier processes.
async fn register(
    core: &Rc<Core>,
    driver: &mut ControllerDriver,
    first_release: Release,
    endpoints: Vec<Endpoint>,
) -> Result<(), ShardError> {
    if driver.end_offset() == 0 {
        check_is_first_start(core).await?;
        let directory = core.metadata_directory();
        let mut credentials = bootstrap::read(&core.reactor().disk(), directory.path()).await?;
        credentials.extend(bootstrap::from_variables(core).await);
        driver.bootstrap(first_release, credentials).await?;
    }
    let recorded = latest_epoch::persisted(core).await;
    let is_outdated = recorded > driver.controller().latest_epoch();
    if restore::must_pause(core, driver.controller().image(), is_outdated).await {
        let records = driver.controller().pause_restored_mirrors();
        driver.commit(&records).await?;
    }
    let is_behind = recorded.is_some_and(|epoch| driver.recall_epoch(epoch));
    let mut incarnation_id = [0; 16];
    incarnation_id[..8].copy_from_slice(&core.reactor().random().to_be_bytes());
    incarnation_id[8..].copy_from_slice(&core.reactor().random().to_be_bytes());
    let request = ControllerRequest::RegisterBroker(RegisterBroker {
        node_id: core.config().node_id,
        incarnation_id,
        broker_epoch: driver.end_offset(),
        endpoints,
        rack: None,
    });
    let outcome = driver.controller().decide(&[], request);
    if outcome.reply != ControllerResponse::RegisterBroker(Ok(())) {
        return Err(ShardError::Metadata(
            "the controller rejected the broker's registration".to_owned(),
        ));
    }
    driver.commit(&outcome.records).await?;
    if is_behind {
        driver.lead_all_in_latest_epoch().await
    } else {
        Ok(())
    }
}

/// Locates the partitions, and updates the metadata for those found in another directory. Returns
/// the partitions that were not found and must stay offline.
async fn place(
    core: &Rc<Core>,
    driver: &mut ControllerDriver,
    deleted: &BTreeSet<TopicId>,
    previous_epoch: Option<i64>,
) -> Result<Arc<BTreeSet<TopicIdPartition>>, ShardError> {
    let image = driver.controller().image().clone();
    let node_id = core.config().node_id;
    let known = KnownTopics {
        image: &image,
        deleted,
        is_cluster: false,
    };
    let survey = survey_directories(core, &known).await?;
    let online = core.online_directories();
    let Some((first, _)) = online.first() else {
        return Err(ShardError::Stopped);
    };
    let moved = survey.moved(&image, node_id, *first);
    for some in moved.chunks(RECORDS_PER_REQUEST_MAX) {
        let request = ControllerRequest::AssignDirectories(some.to_vec());
        let outcome = driver.controller().decide(&[], request);
        driver.commit(&outcome.records).await?;
        logging::info!(
            partitions = some.len(),
            "recorded the log directory assignments of partitions"
        );
    }
    let absent = find_absent(core, &survey, &image, previous_epoch).await;
    Ok(Arc::new(absent))
}

/// On shard 0: periodically writes a directory's checkpoint files. Each directory has its own task,
/// so that a hung disk delays no other.
async fn write_checkpoints(core: Rc<Core>, index: usize) {
    loop {
        let pause = core.reactor().until_multiple_of(CHECKPOINT_INTERVAL);
        core.reactor().sleep(pause).await;
        if !core.write_checkpoint_files(index).await {
            return;
        }
        if core.is_open() {
            core.refresh_created_replicas().await;
        }
    }
}

/// Takes a directory offline whose journal has lost a file, once the segments have its records.
async fn watch_journals(core: Rc<Core>, index: usize, directory: LogDirectory) {
    let Some(error) = directory.journaling().watch().await else {
        return;
    };
    let abandon = async move |core: Rc<Core>| {
        if let Some(directory) = core.directory_at(index)
            && let Err(error) = directory.journaling().abandon().await
        {
            directory.fail(&error);
        }
    };
    for reply in core.ask_all(abandon) {
        reply.await;
    }
    // Otherwise a shutdown stores the records, or it is not true that the segments have them.
    if core.is_open() && !directory.has_failed() {
        directory.fail(&error);
    }
}

/// Stops this shard's logs and returns their checkpoint entries. A failed directory that the broker
/// can do without contributes none.
async fn stop_logs(core: Rc<Core>) -> Result<EntriesByDirectory, ShardError> {
    core.features().notify(|it| it.stop(&core));
    if core.is_cluster() {
        core.stop_replication().await;
    }
    let mut entries = EntriesByDirectory::new();
    let mut failure = None;
    for (index, directory) in core.opened_directories() {
        match directory.stop().await {
            Ok(()) => {
                entries.insert(index, directory.checkpoint_entries());
            }
            Err(_) if directory.has_failed() && core.can_do_without(&directory) => {}
            Err(error) => failure = failure.or(Some(storage(error))),
        }
    }
    failure.map_or(Ok(entries), Err)
}
