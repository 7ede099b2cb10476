//! Connects the kernel to its features.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

use ringlog_base::batch::Decompressor;
use ringlog_base::metrics::ShardMetrics;
use ringlog_machines::metadata::OwnerTable;
use ringlog_runtime::io::Reactor;
use ringlog_storage::log::TailBudget;

use super::plan::ShardPlan;
use crate::profile::Recorder;
use crate::shard::balance::Balance;
use crate::shard::cluster::forward;
use crate::shard::cluster::node::ClusterMember;
use crate::shard::coordinators::group_transactions;
use crate::shard::coordinators::groups::GroupCoordinators;
use crate::shard::coordinators::pacer::Pacer;
use crate::shard::coordinators::share_states::ShareStates;
use crate::shard::kernel::calls::{Peers, receive_messages};
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::{Feature, Features};
use crate::shard::kernel::fetch::state::Fetches;
use crate::shard::kernel::lifecycle::Lifecycle;
use crate::shard::kernel::metadata::state::MetadataState;
use crate::shard::kernel::replicas::cleaner::Cleaner;
use crate::shard::kernel::replicas::state::Replicas;
use crate::shard::kernel::replicas::{produce, producer_budget, producer_expiry};
use crate::shard::kernel::replication::state::Replication;
use crate::shard::kernel::routing::Routing;
use crate::shard::kernel::seams::Seams;
use crate::shard::kernel::tick;
use crate::shard::mirror::copy::Copies;
use crate::shard::mirror::supervisor::Supervisor;
use crate::shard::mirror::writer::MirrorWriter;
use crate::shard::share::registry::Shares;
use crate::shard::single_node::controller_log::SingleNode;
use crate::shard::tiering::{self, Tier, Tiering};
use crate::shard::transactions::coordinators::Transactions;

const SEAMS: Seams = Seams {
    sole_writer: &MirrorWriter,
    new_history: || Box::<Tier>::default(),
    control: forward::start,
    enlist: |shard, enlistment| Box::pin(shard.enlist(enlistment)),
    offsets_marker: group_transactions::end,
    wake_readers: |core, partition| Shares::of(core).partition_changed(partition),
};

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
        let tail_budget = TailBudget::of_shard(plan.tail_cache, reactor.shard());
        if !plan.config.has_fixed_tail_cache() {
            tail_budget.start_small();
        }
        let config = &plan.config;
        let features = Features::default()
            .with(Tiering::new(reactor, config, plan.store, plan.tiering))
            .with(Transactions::new(config, plan.transaction_memory))
            .with(ShareStates::new(config, plan.share_state_memory))
            .with(Shares::new(plan.share_sessions))
            .with(GroupCoordinators::new(config, plan.group_memory))
            .with(Pacer::new())
            .with(Copies::new(plan.copies))
            .with(Supervisor::default())
            .with(Balance::new(plan.random_moves))
            .with(SingleNode::default())
            .with(ClusterMember::default());
        let shard = Shard {
            core: Rc::new(Core {
                reactor: reactor.clone(),
                broken: plan.broken,
                landmarks: plan.landmarks,
                image_log: plan.image_log,
                startup: plan.startup,
                peers: Peers::new(mesh, metrics.clone(), reactor.shard_count()),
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
                replicas: Replicas::new(plan.offline, plan.producer_usage),
                cleaner: Cleaner::new(&plan.config.settings, plan.cleaner),
                fetches: Fetches::new(plan.budgets.lease_sessions(), reactor),
                budgets: plan.budgets,
                lifecycle: Lifecycle::default(),
                replication: Replication::new(
                    &plan.config,
                    plan.throttles,
                    plan.push_windows,
                    plan.peer_addresses,
                    plan.broken_replication,
                ),
                routing: Routing::default(),
                features,
                seams: SEAMS,
                inter_broker: plan.inter_broker,
                config: plan.config,
            }),
        };
        shard.core.connect_tail_cache();
        start_tasks(&shard.core);
        shard
    }
}

fn start_tasks(core: &Rc<Core>) {
    let reactor = &core.reactor;
    reactor.spawn(receive_messages(Rc::clone(core))).detach();
    reactor
        .spawn(produce::step_progressed(Rc::clone(core)))
        .detach();
    reactor
        .spawn(producer_expiry::run(Rc::clone(core)))
        .detach();
    reactor
        .spawn(producer_budget::run(Rc::clone(core)))
        .detach();
    reactor.spawn(tiering::run(Rc::clone(core))).detach();
    reactor.spawn(tick::run(Rc::clone(core))).detach();
}
