//! A broker's heartbeats to the active controller.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future;
use ringlog_config::security::listener::inter_broker_credential;
use ringlog_controller::{ClusterReply, ClusterRequest, Heartbeat};
use ringlog_protocol::types::{NodeId, TopicIdPartition};
use ringlog_state::metadata::{MIN_ISR_KEY, MetadataDelta, MetadataImage};

use super::forward::{NodeReply, NodeRequest};
use super::node::{ClusterNode, Phase};
use super::{drain, load};
use crate::shard::kernel::core::Core;

/// The least time between heartbeats. They follow each metadata change this closely.
const INTERVAL_MIN: Duration = Duration::from_millis(20);

/// The interval while the broker waits for the controller to unfence, release or degrade it,
/// or to elect.
const INTERVAL_WHILE_WAITING: Duration = Duration::from_millis(200);

/// A heartbeat goes without its log ends if a shard takes longer to report them.
const LOG_ENDS_TIME_MAX: Duration = Duration::from_millis(250);
const LOG_ENDS_MAX: usize = 20_000;

const LAST_HEARTBEAT_TIME_MAX: Duration = Duration::from_millis(500);

pub(super) async fn run(core: Rc<Core>, node: Rc<ClusterNode>) {
    let (config, reactor) = (core.cluster_config(), core.reactor());
    let (mut image, mut leaderless) = (Arc::default(), Vec::new());
    let mut is_connected = true;
    while !node.is_stopped() {
        let (changed, began) = (node.changed.notified(), reactor.now());
        if !Arc::ptr_eq(&image, &core.image()) {
            let before = std::mem::replace(&mut image, core.image());
            // Most changes leave every partition with a leader, and need no scan of all of them.
            if !leaderless.is_empty() || changed_without_leader(&before, &image) {
                leaderless = without_leader(&image, core.config().node_id);
            }
        }
        let mut heartbeat = heartbeat(&core, &node);
        if !leaderless.is_empty() {
            let ends = reactor.timeout(LOG_ENDS_TIME_MAX, core.log_ends(leaderless.clone()));
            heartbeat.leaderless = ends.await.unwrap_or_default();
            let recorded = core.recorded_ends();
            recorded.verify(&mut heartbeat.leaderless);
        }
        let lacks_reports = heartbeat.leaderless.len() < leaderless.len();
        // Only a response brings the order to drain, and the controller waits for a short time.
        let own_id = core.config().node_id;
        let awaits_drain = heartbeat.health.slow.iter().any(|it| it.node_id == own_id)
            && image.degradation(own_id).is_none();
        let has_response = send(&core, &node, heartbeat).await;
        if !has_response {
            drain::give_up(&core, &node);
        }
        let is_silent = node.has_lost_controller(&core);
        if std::mem::replace(&mut is_connected, !is_silent) && is_silent && !node.is_stopped() {
            logging::warn!(
                "cannot reach the active controller: {}",
                node.quorum.waiting_reason()
            );
        }
        let is_waiting = !has_response || lacks_reports || awaits_drain || !image.is_active(own_id);
        let interval = if is_waiting {
            config.heartbeat_interval.min(INTERVAL_WHILE_WAITING)
        } else {
            config.heartbeat_interval
        };
        let leader = node.quorum.leader_id();
        reactor.sleep(INTERVAL_MIN).await;
        let has_new_leader = async {
            while node.quorum.leader_id() == leader {
                node.quorum.changed().notified().await;
            }
        };
        let pause = (began + interval).since(reactor.now());
        reactor
            .timeout(pause, future::or(changed, has_new_leader))
            .await;
    }
}

fn heartbeat(core: &Core, node: &ClusterNode) -> Heartbeat {
    let (cordoned, mut directories) = (core.cordoned_directories(), node.spaces.borrow().clone());
    directories.retain(|space| !cordoned.contains(&space.directory_id));
    Heartbeat {
        node_id: core.config().node_id,
        broker_epoch: core.broker_epoch(),
        applied_index: node.published_index.get(),
        wants_fence: false,
        wants_shutdown: node.phase.get() != Phase::Running
            && core.cluster_config().controlled_shutdown,
        is_stopping: node.is_stopped(),
        directories,
        cordoned,
        leaderless: Vec::new(),
        health: node.health.reported.borrow().clone(),
        load: node.load.take().map(Box::new),
        credential: inter_broker_credential(core.config()),
        is_min_isr_unset: !core.config().settings.is_set(MIN_ISR_KEY),
    }
}

/// Returns whether the controller has accepted the heartbeat. A rejection may come from a deposed
/// controller, so only the metadata shows a broker that it has been replaced.
async fn send(core: &Rc<Core>, node: &Rc<ClusterNode>, heartbeat: Heartbeat) -> bool {
    let request = NodeRequest::Control(ClusterRequest::Heartbeat(heartbeat));
    let timeout = core.cluster_config().session_timeout / 3;
    let sent_at = core.reactor().now();
    let Ok(NodeReply { index, reply, .. }) = node.call(&request, timeout).await else {
        return false;
    };
    let ClusterReply::Heartbeat {
        is_fenced,
        should_shut_down,
        load_request,
        inflow,
        directory_moves,
        is_auto,
        drain,
    } = reply
    else {
        return false;
    };
    let throttles = core.throttles();
    throttles.set_balancer(inflow.unwrap_or(0), is_auto);
    if let Some(request) = load_request.filter(|_| !is_fenced && node.phase.get() == Phase::Running)
    {
        load::measure(core, node, request, directory_moves);
    }
    drain::follow(core, node, drain, index);
    // This heartbeat may itself have unfenced a broker that was cut off.
    let was_cut_off = node.health.condition.borrow().is_isolated && node.has_lost_controller(core);
    if is_fenced || was_cut_off {
        node.health.required_index.update(|it| it.max(index));
    }
    node.heard_at.set(core.reactor().now());
    if !is_fenced && node.published_index.get() >= index {
        core.features()
            .notify(|it| it.metadata_was_current(sent_at));
    }
    if should_shut_down && node.phase.get() == Phase::ShuttingDown {
        // Waiting producers are then sent to the new leaders instead of timing out.
        core.reactor().timeout(timeout, node.published(index)).await;
        node.enter(Phase::Released);
    }
    true
}

/// Has the broker fenced, so that clients are no longer sent to it.
pub(super) async fn send_last(core: &Core, node: &ClusterNode) {
    if core.broker_epoch() >= 0 && node.quorum.leader_id().is_some() {
        let request = NodeRequest::Control(ClusterRequest::Heartbeat(heartbeat(core, node)));
        // If this fails, the controller notices the closed listener.
        let _ = node.call(&request, LAST_HEARTBEAT_TIME_MAX).await;
    }
}

/// Returns whether a partition that is new or has changed since `before` has no leader.
fn changed_without_leader(before: &MetadataImage, image: &MetadataImage) -> bool {
    let changed = MetadataDelta::between(before, image).partitions_changed;
    let mut states = changed.into_iter().filter_map(|of| image.partition(of));
    states.any(|it| it.leader < 0)
}

fn without_leader(image: &MetadataImage, node_id: NodeId) -> Vec<TopicIdPartition> {
    let partitions = image.topics().flat_map(|topic| {
        let states = topic.partitions.iter().zip(0..);
        let own = states.filter(move |(it, _)| it.leader < 0 && it.replicas.contains(&node_id));
        let topic_id = topic.topic_id;
        own.map(move |(_, partition)| TopicIdPartition {
            topic_id,
            partition,
        })
    });
    partitions.take(LOG_ENDS_MAX).collect()
}

/// Keeps the free space of the log directories up to date for the heartbeats.
pub(super) async fn measure_spaces(core: Rc<Core>, node: Rc<ClusterNode>) {
    while !node.is_stopped() {
        let spaces = core.directory_spaces(&[]).await;
        *node.spaces.borrow_mut() = spaces;
        core.reactor()
            .sleep(core.cluster_config().heartbeat_interval)
            .await;
    }
}
