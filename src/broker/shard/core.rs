//! One shard: what it owns, and its handle.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use super::activity::ConnectionSampler;
use super::balance::Balance;
use super::broken_promise::{Broken, BrokenPromise};
use super::broker_connection::InterBrokerSecurity;
use super::calls::{Peers, receive_messages};
use super::cluster::node::ClusterNode;
use super::coordinators::groups::GroupCoordinators;
use super::coordinators::share_states::ShareStates;
use super::directories::Directories;
use super::fetch::state::Fetches;
use super::gauges::Probe;
use super::image_log::ImageLog;
use super::message::{Incoming, ServerEvent};
use super::metadata::state::MetadataState;
use super::mirror::copy::Copies;
use super::mirror::supervisor::Supervisor;
use super::plan::ShardPlan;
use super::replicas::cleaner::Cleaner;
use super::replicas::state::Replicas;
use super::replicas::{produce, producer_expiry};
use super::replication::state::Replication;
use super::share::registry::Shares;
use super::startup::progress::StartupProgress;
use super::startup::state::Lifecycle;
use super::tiering::{self, Tiering};
use super::transactions::coordinators::Transactions;
use crate::batch::Decompressor;
use crate::config::BrokerConfig;
use crate::io::Reactor;
use crate::log::{DamageReport, Journals, Landmarks, LogError, TailBudget};
use crate::metadata::OwnerTable;
use crate::metrics::ShardMetrics;
use crate::profile::Recorder;
use crate::types::{ShardId, TopicIdPartition};

/// One core's part of the broker. Cheap to clone, stays on its shard.
#[derive(Clone)]
pub struct Shard {
    pub(super) core: Rc<Core>,
}

pub(super) struct Core {
    pub(super) reactor: Reactor,
    pub(super) config: Arc<BrokerConfig>,
    pub(super) broken: Broken,
    pub(super) landmarks: Landmarks,
    pub(super) image_log: Option<ImageLog>,
    pub(super) startup: StartupProgress,
    pub(super) peers: Peers,
    pub(super) inter_broker: InterBrokerSecurity,
    pub(super) metrics: ShardMetrics,
    pub(super) recorder: Recorder,
    /// Shared with the recorder.
    pub(super) owners: Rc<RefCell<OwnerTable>>,
    pub(super) directories: RefCell<Directories>,
    /// Shared by all directories.
    pub(super) tail_budget: TailBudget,
    pub(super) journals: Journals,
    pub(super) decompressor: RefCell<Decompressor>,
    pub(super) probe: RefCell<Option<Probe>>,
    pub(super) connection_sampler: OnceCell<ConnectionSampler>,
    // The fields of each of these are private to its submodule.
    pub(super) metadata: MetadataState,
    pub(super) replicas: Replicas,
    pub(super) cleaner: Cleaner,
    pub(super) fetches: Fetches,
    pub(super) shares: Shares,
    pub(super) groups: GroupCoordinators,
    pub(super) share_states: ShareStates,
    pub(super) transactions: Transactions,
    pub(super) lifecycle: Lifecycle,
    pub(super) replication: Replication,
    pub(super) tiering: Tiering,
    pub(super) balance: Balance,
    pub(super) supervisor: Supervisor,
    pub(super) copies: Copies,
    /// Set on shard 0 while the node takes part in a cluster.
    pub(super) cluster: RefCell<Option<Rc<ClusterNode>>>,
}

impl Shard {
    /// Joins the mesh with the other shards and begins to serve their requests.
    pub async fn join(reactor: &Reactor, plan: ShardPlan) -> Shard {
        reactor.keep_until_end(plan.locks);
        let mesh = plan.mesh.join(reactor).await;
        let metrics = ShardMetrics::new();
        let is_tracking = plan.config.tracks_slow_requests();
        let owners = OwnerTable::new(plan.config.node_id, reactor.shard_count());
        let owners = Rc::new(RefCell::new(owners));
        let (timelines, counts) = (plan.timelines, metrics.clone());
        let recorder = Recorder::new(reactor, counts, timelines, Rc::clone(&owners), is_tracking);
        let cache_size = plan.config.shard_tail_cache_bytes;
        let tail_budget =
            TailBudget::of_shard(cache_size, reactor.shard_count(), plan.produced_bytes);
        if !plan.config.has_fixed_tail_cache() {
            tail_budget.start_small();
        }
        let shard = Shard {
            core: Rc::new(Core {
                reactor: reactor.clone(),
                broken: plan.broken,
                landmarks: plan.landmarks,
                image_log: plan.image_log,
                startup: plan.startup,
                peers: Peers::new(mesh, metrics.clone()),
                metrics,
                recorder,
                owners,
                directories: RefCell::default(),
                tail_budget,
                journals: plan.journals,
                decompressor: RefCell::new(Decompressor::new()),
                probe: RefCell::new(None),
                connection_sampler: OnceCell::new(),
                metadata: MetadataState::new(&plan.config, plan.published),
                replicas: Replicas::new(plan.offline),
                cleaner: Cleaner::new(&plan.config.settings, plan.cleaner),
                fetches: Fetches::new(&plan.config, reactor),
                shares: Shares::new(plan.share_sessions),
                groups: GroupCoordinators::new(&plan.config, plan.group_memory),
                share_states: ShareStates::new(&plan.config, plan.share_state_memory),
                transactions: Transactions::new(&plan.config, plan.transaction_memory),
                lifecycle: Lifecycle::default(),
                replication: Replication::new(
                    &plan.config,
                    plan.throttles,
                    plan.broken_replication,
                ),
                tiering: Tiering::new(reactor, &plan.config, plan.store, plan.tiering),
                balance: Balance::new(plan.random_moves),
                copies: Copies::default(),
                supervisor: Supervisor::default(),
                cluster: RefCell::new(None),
                inter_broker: plan.inter_broker,
                config: plan.config,
            }),
        };
        let core = Rc::clone(&shard.core);
        reactor.spawn(receive_messages(Rc::clone(&core))).detach();
        reactor
            .spawn(produce::step_progressed(Rc::clone(&core)))
            .detach();
        reactor
            .spawn(producer_expiry::run(Rc::clone(&core)))
            .detach();
        reactor.spawn(tiering::run(Rc::clone(&core))).detach();
        reactor.spawn(produce::expire_waiters(core)).detach();
        shard
    }

    /// Returns the shard that owns a partition. That can change at any await.
    pub fn owner(&self, partition: TopicIdPartition) -> ShardId {
        self.core.owner(partition)
    }

    pub fn metrics(&self) -> &ShardMetrics {
        &self.core.metrics
    }

    /// Counts a produce request of `size` bytes, which the tail caches may keep in memory.
    pub(crate) fn produce_request_received(&self, size: usize) {
        self.core.tail_budget.request_received(size);
    }

    /// Lends the shard's decompressor, which keeps its state between batches.
    pub fn with_decompressor<T>(&self, use_it: impl FnOnce(&mut Decompressor) -> T) -> T {
        use_it(&mut self.core.decompressor.borrow_mut())
    }

    /// Gives a connection to a shard, this one included.
    pub fn hand_over(&self, to: ShardId, incoming: Incoming) {
        self.core.peers.tell(to, |core| {
            let server = core.server();
            let server = server.expect("shard 0 accepts when every shard serves");
            server(ServerEvent::Connection(incoming));
        });
    }
}

impl Core {
    pub(super) fn shard_ids(&self) -> impl Iterator<Item = ShardId> + use<> {
        let count = u16::try_from(self.reactor.shard_count()).expect("shards fit a ShardId");
        (0..count).map(ShardId)
    }

    pub(super) fn owner(&self, partition: TopicIdPartition) -> ShardId {
        self.owners.borrow().owner(partition)
    }

    /// Whether a simulation has this promise broken.
    pub(super) fn breaks(&self, promise: BrokenPromise) -> bool {
        self.broken.promise == Some(promise)
    }

    /// The same, for one time in so many.
    pub(super) fn breaks_one_in(&self, promise: BrokenPromise, count: u64) -> bool {
        self.breaks(promise) && self.reactor.random().is_multiple_of(count)
    }

    /// A read has failed, which the caller logs: a simulation compares damage with what it did.
    pub(super) fn report_unreadable(&self, error: &LogError) {
        if let LogError::Corrupt { path, position, .. } = error
            && !self.breaks(BrokenPromise::HidesDamage)
        {
            self.landmarks.report(|| DamageReport::Unreadable {
                file: path.clone(),
                position: *position,
            });
        }
    }
}
