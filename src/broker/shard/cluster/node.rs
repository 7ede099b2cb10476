//! The state that the tasks of a cluster node share, its readiness, and its controlled shutdown.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_controller::DirectorySpace;
use ringlog_controller::quorum::Quorum;
use ringlog_io::{Notify, Semaphore};
use ringlog_protocol::BalanceView;
use ringlog_protocol::types::{Monotonic, NodeId, ShardId, TopicIdPartition};
use ringlog_state::metadata::MetadataImage;

use super::health::Health;
use super::heartbeat;
use super::load::LoadMeter;
use super::loader::{AcceptClient, Loader};
use super::trial::Member;
use crate::shard::kernel::calls::{ShardMoves, command};
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::metadata::log_work;

/// How long a broker that stops waits for its partitions' leadership to move.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(30);

/// The same, in election timeouts, since the controller last responded.
const SHUTDOWN_ELECTIONS_MAX: u32 = 3;

/// The election timeouts for which a voter that stops waits for a degraded broker to replace it.
const REPLACEMENT_ELECTIONS_MAX: u32 = 5;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Phase {
    Running,
    /// The broker has asked the controller to move its leaders, and still serves.
    ShuttingDown,
    /// The controller has let it go, or it has stopped waiting.
    Released,
    Stopped,
}

pub(in crate::shard) struct ClusterNode {
    pub(super) quorum: Quorum,
    pub(super) loader: Rc<Loader>,
    pub(super) phase: Cell<Phase>,
    /// The index of the last entry by which all shards serve.
    pub(super) published_index: Cell<u64>,
    /// Held while the shards apply an image.
    pub(super) publishing: Semaphore,
    /// When the controller last responded to a heartbeat.
    pub(super) heard_at: Cell<Monotonic>,
    /// Measured beside the heartbeats, which must not wait for a disk.
    pub(super) spaces: RefCell<Vec<DirectorySpace>>,
    pub(super) health: Health,
    pub(super) load: LoadMeter,
    has_caught_up: Cell<bool>,
    /// Notified when the phase, the published index or the reported health changes.
    pub(super) changed: Notify,
}

impl ClusterNode {
    pub(super) fn new(quorum: Quorum, loader: Rc<Loader>) -> ClusterNode {
        ClusterNode {
            quorum,
            loader,
            phase: Cell::new(Phase::Running),
            published_index: Cell::new(0),
            publishing: Semaphore::new(1),
            heard_at: Cell::default(),
            spaces: RefCell::default(),
            health: Health::default(),
            load: LoadMeter::default(),
            has_caught_up: Cell::new(false),
            changed: Notify::new(),
        }
    }

    pub(super) fn enter(&self, phase: Phase) {
        self.phase.set(self.phase.get().max(phase));
        self.changed.notify_all();
    }

    /// Returns the totals of the balancer's plan, if this node is the active controller.
    pub(in crate::shard) fn balance_totals(&self) -> Option<BalanceView> {
        self.quorum.active_term()?;
        Some(self.loader.controller.borrow().balance_totals())
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.phase.get() == Phase::Stopped
    }

    /// Waits until the quorum has applied entry `index` on this node.
    pub(super) async fn applied(&self, index: u64) {
        while self.quorum.applied_index() < index {
            self.quorum.changed().notified().await;
        }
    }

    /// Waits until the shards serve by entry `index`, or the node stops.
    pub(super) async fn published(&self, index: u64) {
        while self.published_index.get() < index && !self.is_stopped() {
            self.changed.notified().await;
        }
    }

    /// Returns whether no heartbeat has had a response for a session.
    pub(super) fn has_lost_controller(&self, core: &Core) -> bool {
        core.reactor().now().since(self.heard_at.get()) > core.cluster_config().session_timeout
    }

    /// Stays in the quorum while a degraded broker joins the ISRs that this one has left. Without
    /// this voter, those changes could have to wait for the degraded one's disk.
    async fn await_replacement(&self, core: &Core) {
        let is_awaited = || {
            let image = core.image();
            let mut degraded = image.degradations().map(|(id, _)| id);
            degraded.any(|id| image.is_active(id) && is_catching_up(&image, id))
        };
        if !is_awaited() {
            return;
        }
        logging::info!("waiting for a degraded broker to rejoin its ISRs before shutdown");
        let replaced = async {
            while is_awaited() {
                self.changed.notified().await;
            }
        };
        let time_max = core.cluster_config().election_timeout * REPLACEMENT_ELECTIONS_MAX;
        core.reactor().timeout(time_max, replaced).await;
    }

    fn check_ready(&self, core: &Core) -> Result<(), &'static str> {
        let config = core.cluster_config();
        if self.phase.get() != Phase::Running {
            return Err("the node is shutting down");
        }
        let (image, node_id) = (core.image(), core.config().node_id);
        let is_active = image.is_active(node_id) && !self.health.condition.borrow().is_isolated;
        // A broker that nothing replaces stays ready, or a common fault would remove all of them.
        if self.health.reported.borrow().is_impaired()
            && (!is_active || is_catching_up(&image, node_id))
        {
            return Err("a log directory is full, or a disk or shard has stalled");
        }
        if !config.is_broker {
            let leader = self.quorum.leader_id();
            return leader.map(drop).ok_or("the metadata quorum has no leader");
        }
        if self.has_lost_controller(core) {
            return Err("the broker cannot reach the active controller");
        }
        if !is_active {
            return Err("the broker is fenced");
        }
        // Only once, so that a rolling restart waits but a slow replica does not remove a broker.
        if !self.has_caught_up.get() && is_catching_up(&image, node_id) {
            return Err("the broker's replicas are catching up");
        }
        self.has_caught_up.set(true);
        Ok(())
    }
}

fn is_catching_up(image: &MetadataImage, node_id: NodeId) -> bool {
    image.topics().any(|topic| {
        topic.partitions.iter().zip(0..).any(|(state, partition)| {
            let topic_id = topic.topic_id;
            let of = TopicIdPartition {
                topic_id,
                partition,
            };
            state.leader >= 0
                && state.replicas.contains(&node_id)
                && !state.isr.contains(&node_id)
                && !image.partition_extra(of).adding.contains(&node_id)
                && !image.offline_replicas(of).contains(&node_id)
                && !image.is_left_out(of, node_id)
        })
    })
}

/// Set on shard 0 while the node takes part in a cluster.
#[derive(Default)]
pub(in crate::shard) struct ClusterMember {
    pub(super) node: RefCell<Option<Rc<ClusterNode>>>,
}

impl Feature for ClusterMember {
    fn commit_delayed(&self, core: &Rc<Core>, members: [Member; 3]) {
        let suspect = async move |core: Rc<Core>| {
            if let Some(node) = cluster_node(&core) {
                node.health.examiner.suspect(core.reactor().now(), members);
            }
        };
        drop(core.ask(ShardId(0), command(ShardMoves::Continue, suspect)));
    }
}

/// On shard 0 of a cluster node, until it stops.
pub(in crate::shard) fn cluster_node(core: &Core) -> Option<Rc<ClusterNode>> {
    ClusterMember::of(core).node.borrow().clone()
}

/// On shard 0: applies no more metadata, and leaves the quorum. The logs can then be closed.
pub(in crate::shard) async fn leave_cluster(core: &Core) {
    let Some(node) = ClusterMember::of(core).node.take() else {
        return;
    };
    node.enter(Phase::Stopped);
    heartbeat::send_last(core, &node).await;
    node.quorum.stop().await;
    drop(node.publishing.acquire(1).await);
    // At the next start, a replica that was never created would count as lost.
    core.unless_it_hangs(log_work::finished(core)).await;
}

impl Shard {
    /// On shard 0: has `accept` serve the Kafka clients of the controller listener.
    pub(crate) fn on_controller_client(&self, accept: AcceptClient) {
        if let Some(node) = cluster_node(&self.core) {
            node.loader.on_client.get_or_init(|| accept);
        }
    }

    /// On shard 0: returns the addresses of the voters and of this controller.
    pub(crate) fn controllers(&self) -> BTreeMap<NodeId, (String, u16)> {
        let node = cluster_node(&self.core);
        node.map(|it| it.quorum.controllers()).unwrap_or_default()
    }

    /// On shard 0: returns the leader of the quorum, if this node knows one.
    pub(crate) fn quorum_leader(&self) -> Option<NodeId> {
        cluster_node(&self.core)?.quorum.leader_id()
    }

    /// On shard 0: returns why the node should get no clients now, if it should not.
    pub(crate) fn check_ready(&self) -> Result<(), &'static str> {
        match cluster_node(&self.core) {
            Some(node) => node.check_ready(&self.core),
            None if self.core.is_cluster() => Err("the node is shutting down"),
            None => Ok(()),
        }
    }

    /// On shard 0: returns whether a log directory is full, or a disk or shard has stalled.
    pub(in crate::shard) fn is_impaired(&self) -> bool {
        let node = cluster_node(&self.core);
        node.is_some_and(|it| it.health.reported.borrow().is_impaired())
    }

    /// On shard 0: returns whether this node is the active controller.
    pub(crate) fn is_active_controller(&self) -> bool {
        match cluster_node(&self.core) {
            Some(node) => node.quorum.active_term().is_some(),
            None => !self.core.is_cluster(),
        }
    }

    /// On shard 0: has the controller move this broker's leaders to other brokers. The broker must
    /// keep serving meanwhile.
    pub(crate) async fn shut_down_in_order(&self) {
        let (core, config) = (&self.core, self.core.cluster_config());
        let Some(node) = cluster_node(core) else {
            return;
        };
        if config.is_broker && config.controlled_shutdown {
            logging::info!("moving partition leadership to other brokers before shutdown");
            // Partitions that no other broker can lead are about to go offline.
            core.finish_all_produces().await;
            node.enter(Phase::ShuttingDown);
            let began = core.reactor().now();
            while node.phase.get() == Phase::ShuttingDown {
                let silence_max = config.election_timeout * SHUTDOWN_ELECTIONS_MAX;
                let silence_end = node.heard_at.get().max(began) + silence_max;
                let left = silence_end
                    .min(began + SHUTDOWN_TIME_MAX)
                    .since(core.reactor().now());
                if left.is_zero() {
                    logging::warn!("the controller did not confirm the shutdown; stopping anyway");
                    break;
                }
                core.reactor().timeout(left, node.changed.notified()).await;
            }
            core.finish_all_produces().await;
            if config.is_controller && node.phase.get() == Phase::Released {
                node.await_replacement(core).await;
            }
        }
        node.enter(Phase::Released);
    }
}
