//! A broker's registration: which of its replicas it can vouch for, and where they are.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use ringlog_config::{AckClass, DynamicBrokerConfig, Overrides, TopicConfig};
use ringlog_controller::{ClusterReply, ClusterRequest, Registration, ReplicaFault};
use ringlog_protocol::types::{DirectoryId, Monotonic, NodeId, TopicIdPartition, TopicPartition};
use ringlog_state::metadata::{
    ConfigResource, Endpoint, MetadataDelta, MetadataImage, RegisterBroker,
};
use ringlog_storage::log::{LogDirectory, LogError};

use super::forward::{NodeReply, NodeRequest};
use super::start::Starting;
use super::{recovery_marker, shutdown_record};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;
use crate::shard::kernel::metadata::descriptors;
use crate::shard::startup::absent::find_absent;
use crate::shard::startup::identity::KnownTopics;
use crate::shard::startup::offline::continue_without;
use crate::shard::startup::prepare::Prepared;
use crate::shard::startup::survey::{Survey, survey_directories};

/// The metadata by which a node opens its logs.
pub(super) struct Registered {
    pub(super) broker_epoch: i64,
    pub(super) index: u64,
    pub(super) image: Arc<MetadataImage>,
    /// Replicas that are absent or in an offline log directory, and must not be created again.
    pub(super) missing: BTreeSet<TopicIdPartition>,
}

/// Registers the broker before it opens any log. Opening creates missing logs, so their loss must
/// be recorded first.
pub(super) async fn register(
    starting: &Starting<'_>,
    prepared: &Prepared,
    endpoints: Vec<Endpoint>,
) -> Result<Registered, ShardError> {
    let (core, node) = (starting.core, starting.node);
    let (node_id, mut image) = (core.config().node_id, node.loader.image());
    descriptors::check_start(core, &image)?;
    let mut survey = survey_by(core, &image).await?;
    let previous_epoch = image.broker(node_id).map(|it| it.broker_epoch);
    let offline = find_absent(core, &survey, &image, previous_epoch).await;
    let mut request = registration(core, prepared, (&image, &survey), endpoints)?;
    for (partition, fault) in &mut request.faults {
        if offline.contains(partition) {
            *fault = ReplicaFault::MayLackTail;
        }
    }
    if recovery_marker::exists(core).await? {
        logging::warn!(
            "the previous start ended during recovery; this broker's replicas must catch up before \
             they are elected"
        );
        let doubtful = survey
            .places()
            .map(|(it, _)| (it, ReplicaFault::MayLackTail));
        request.faults.extend(doubtful);
    }
    shutdown_record::load(core, &image).await;
    let broker_epoch = submit(starting, request).await?;
    shutdown_record::remove(core).await;
    recovery_marker::create(core).await?;
    // The metadata may have changed since the directory scan.
    loop {
        let (index, latest) = (node.quorum.applied_index(), node.loader.image());
        let has_deletions = !MetadataDelta::between(&image, &latest)
            .topics_deleted
            .is_empty();
        image = latest;
        if has_deletions || survey.unassigned(&image, node_id).next().is_some() {
            survey = survey_by(core, &image).await?;
        }
        survey.forget_offline(core);
        let replicas = survey.relocated(&image, node_id);
        if replicas.is_empty() {
            let missing = survey.missing(&image, node_id).into_iter();
            return Ok(Registered {
                broker_epoch,
                index,
                missing: missing
                    .filter(|it| core.misses_directories() || offline.contains(it))
                    .collect(),
                image,
            });
        }
        starting
            .control(ClusterRequest::AssignDirectories { node_id, replicas })
            .await?;
    }
}

/// Finds the replicas on disk, and deletes those that were reassigned while the broker was down.
async fn survey_by(core: &Rc<Core>, image: &MetadataImage) -> Result<Survey, ShardError> {
    let deleted = &image.deleted_topics();
    let mut survey = survey_directories(
        core,
        &KnownTopics {
            image,
            deleted,
            is_cluster: true,
        },
    )
    .await?;
    let unassigned: Vec<_> = survey.unassigned(image, core.config().node_id).collect();
    for (partition, directory_id) in unassigned {
        let (topic, directory) = (
            image.topic(partition.topic_id),
            core.log_directory(directory_id),
        );
        if let (Some(topic), Some(directory)) = (topic, directory) {
            let name = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
            remove_unassigned(&directory, image, partition, &name)
                .await
                .or_else(|error| continue_without(core, &directory, error))?;
        }
        survey.forget(&partition);
    }
    for (_, directory) in core.online_directories() {
        let released = release_reassigned(&directory, image, core.config().node_id).await;
        released.or_else(|error| continue_without(core, &directory, error))?;
    }
    survey.forget_offline(core);
    Ok(survey)
}

/// Releases the journaled batches and the quarantined copies of other brokers' partitions.
async fn release_reassigned(
    directory: &LogDirectory,
    image: &MetadataImage,
    node_id: NodeId,
) -> Result<(), LogError> {
    let is_reassigned = |of: &TopicIdPartition| {
        let state = image.partition(*of);
        state.is_some_and(|it| !it.replicas.contains(&node_id))
    };
    // The newest records of a replica that is kept may be only in a journal.
    let present = directory
        .journaling()
        .old()
        .find_journaled(is_reassigned)
        .await?;
    directory
        .journaling()
        .old()
        .release_batches_where(|of| is_reassigned(of) && !present.contains(of))
        .await;
    directory
        .quarantines()
        .keep_where(|of| is_reassigned(of) && !image.has_records_of(*of, None))
        .await?;
    directory.quarantines().release_where(is_reassigned).await
}

/// Deletes a replica of another broker's partition, unless it may have the only copy of records.
async fn remove_unassigned(
    directory: &LogDirectory,
    image: &MetadataImage,
    of: TopicIdPartition,
    name: &TopicPartition,
) -> Result<(), LogError> {
    let path = directory.path().join(name.to_string());
    let own_epoch = directory.partitions().peek_latest_epoch(&path).await;
    if image.has_records_of(of, own_epoch)
        && directory.partitions().save_unserved(name).await.is_ok()
    {
        logging::info!(partition = %name,
            "deleting a replica that was reassigned to another broker");
        return directory.partitions().delete_unopened(name).await;
    }
    directory.partitions().keep_unassigned(name).await
}

fn registration(
    core: &Core,
    prepared: &Prepared,
    (image, survey): (&MetadataImage, &Survey),
    endpoints: Vec<Endpoint>,
) -> Result<Registration, ShardError> {
    let node_id = core.config().node_id;
    let directories: Vec<_> = core.online_directories().iter().map(|it| it.0).collect();
    if directories.first() != prepared.directories[0].directory_id.as_ref() {
        return Err(ShardError::Stopped);
    }
    let incarnation =
        (u128::from(core.reactor().random()) << 64) | u128::from(core.reactor().random());
    let previous = image.broker_directories(node_id).first();
    let defaults = TopicConfig::defaults(&core.config().settings);
    let mut unused = survey.missing(image, node_id);
    unused.retain(|it| core.created_replicas().was_unused(*it));
    Ok(Registration {
        broker: RegisterBroker {
            node_id,
            incarnation_id: incarnation.to_be_bytes(),
            broker_epoch: -1,
            endpoints,
            rack: core.cluster_config().rack.as_deref().map(Arc::from),
        },
        min_insync_replicas: defaults.min_insync_replicas.unwrap_or(0),
        has_offline_directories: core.misses_directories(),
        // With a new first directory, the controller takes every other replica as lost.
        found: if previous == directories.first() {
            survey.relocated(image, node_id)
        } else {
            survey.places().collect()
        },
        directories,
        faults: faults(core, prepared, image, survey),
        unused,
    })
}

/// Returns the replicas that may lack records which this broker has acknowledged.
fn faults(
    core: &Core,
    prepared: &Prepared,
    image: &MetadataImage,
    survey: &Survey,
) -> Vec<(TopicIdPartition, ReplicaFault)> {
    let node_id = core.config().node_id;
    let when_missing = if core.misses_directories() {
        ReplicaFault::MayLackTail
    } else {
        ReplicaFault::Lost
    };
    let missing = survey.missing(image, node_id).into_iter();
    let mut faults: Vec<_> = missing.map(|it| (it, when_missing)).collect();
    let (of_cluster, of_node) = image.broker_configs(node_id);
    let dynamic = DynamicBrokerConfig::new(Arc::clone(core.config()));
    let (dynamic, none) = (dynamic.with(of_cluster, of_node).0, Overrides::new());
    let kill_safe = image.topics().filter(|topic| {
        let overrides = image.config(&ConfigResource::topic(Arc::clone(&topic.name)));
        let overrides = overrides.map_or(&none, |it| &**it);
        let config = TopicConfig::resolve_stored(dynamic.settings(), overrides).0;
        config.ack_class() == AckClass::KillSafe
    });
    let kill_safe: BTreeSet<_> = kill_safe.map(|topic| topic.topic_id).collect();
    let was_flushed = |id: DirectoryId| {
        let mut directories = prepared.directories.iter();
        directories.any(|it| it.directory_id == Some(id) && it.was_stopped_cleanly)
    };
    for (partition, directory_id) in survey.places() {
        if kill_safe.contains(&partition.topic_id) && !was_flushed(directory_id) {
            faults.push((partition, ReplicaFault::MayLackTail));
        }
    }
    faults
}

/// Returns the broker epoch. An earlier process with this node ID has one session to expire.
async fn submit(starting: &Starting<'_>, registration: Registration) -> Result<i64, ShardError> {
    let (reactor, config) = (starting.core.reactor(), starting.core.cluster_config());
    // The term and time of the last rejection, and since when they have come without a pause.
    let mut rejected: Option<(u64, Monotonic, Monotonic)> = None;
    loop {
        let image = starting.node.loader.image();
        let known = image.broker(registration.broker.node_id);
        let reply = starting.call(NodeRequest::Register {
            registration: Box::new(registration.clone()),
            known_epoch: known.map_or(-1, |it| it.broker_epoch),
        });
        let NodeReply { term, reply, .. } = reply.await?;
        let message = match reply {
            ClusterReply::Registered { broker_epoch } => return Ok(broker_epoch),
            ClusterReply::Rejected { message, .. } => message,
            other => format!("unexpected response {other:?}"),
        };
        let now = reactor.now();
        // A controller renews every session in a new term, and after it was paused.
        let is_unbroken = |&(of, last, _): &(u64, Monotonic, Monotonic)| {
            of == term && now.since(last) < config.session_timeout / 3
        };
        let since = rejected.filter(is_unbroken).map_or(now, |it| it.2);
        if now.since(since) > config.session_timeout * 3 / 2 {
            return Err(ShardError::Cluster(format!(
                "cannot register as broker {}: {message}",
                registration.broker.node_id
            )));
        }
        if rejected.is_none() {
            logging::warn!("the registration was rejected; retrying for one session: {message}");
        }
        rejected = Some((term, now, since));
        starting
            .wait(reactor.sleep(config.heartbeat_interval / 8))
            .await?;
    }
}
