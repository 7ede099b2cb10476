//! Connects the kernel to its features.

use std::rc::Rc;

use ringlog_io::Reactor;

use super::plan::ShardPlan;
use crate::shard::balance::Balance;
use crate::shard::cluster::forward;
use crate::shard::cluster::node::ClusterMember;
use crate::shard::coordinators::group_transactions;
use crate::shard::coordinators::groups::GroupCoordinators;
use crate::shard::coordinators::pacer::Pacer;
use crate::shard::coordinators::share_states::ShareStates;
use crate::shard::kernel::calls::receive_messages;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::{Feature, Features};
use crate::shard::kernel::replicas::{produce, producer_budget, producer_expiry};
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
        let config = &plan.kernel.config;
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
        let core = Core::new(reactor, mesh, plan.kernel, features, SEAMS);
        start_tasks(&core);
        Shard { core }
    }
}

fn start_tasks(core: &Rc<Core>) {
    let reactor = core.reactor();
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
