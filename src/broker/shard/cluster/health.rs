//! Finds out whether a running node can do its work. Heartbeats carry the result to the controller.
//!
//! A node is *impaired* if a log directory is full, or the probe of a disk or shard has stalled.
//! The controller marks one as *degraded* if the [`examiner`] finds it much slower than others.
//!
//! A broker is *isolated* if it has lost both the controller and its followers, or if it is fenced
//! and cannot apply the metadata that says so. It then sends clients elsewhere. It keeps its roles,
//! because only the controller may end a leader epoch. A broker that has lost only the controller
//! keeps serving, so that an outage of the quorum does not stop the cluster.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_controller::{BrokerHealth, BrokerLag};
use ringlog_io::Notify;
use ringlog_protocol::types::{DirectoryId, NodeId, ShardId};
use ringlog_storage::log::{DiskProbe, LogDirectory};

use super::drain::Drain;
use super::examiner::{self, Examiner};
use super::node::ClusterNode;
use super::pace::Pace;
use crate::shard::kernel::calls::{ShardMoves, command};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replication::condition::{NodeCondition, ShardReport};
use crate::shard::kernel::replication::pulse::PULSE_INTERVAL_MAX;

const CHECKS_PER_SESSION: u32 = 9;

/// Less than a stall takes, so that a slowdown of all disks is known before any counts as stalled.
const PERIODS_BETWEEN_DISK_PROBES: u32 = 2;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Shard(ShardId),
    Disk(DirectoryId),
}

#[derive(Default)]
pub(super) struct Health {
    paces: RefCell<BTreeMap<Part, Pace>>,
    reports: RefCell<BTreeMap<ShardId, ShardReport>>,
    /// Brokers that have fallen silent, and whether a new connection has failed too.
    suspects: RefCell<BTreeMap<NodeId, bool>>,
    pub(super) examiner: Examiner,
    pub(super) drain: RefCell<Drain>,
    /// The shards' roles are outdated until they serve by this entry.
    pub(super) required_index: Cell<u64>,
    pub(super) condition: RefCell<NodeCondition>,
    condition_changed: Notify,
    /// What the next heartbeat reports.
    pub(super) reported: RefCell<BrokerHealth>,
}

fn period(core: &Core) -> Duration {
    core.cluster_config().session_timeout / CHECKS_PER_SESSION
}

fn check_interval(core: &Core) -> Duration {
    period(core).min(PULSE_INTERVAL_MAX)
}

/// Starts the checks, which run until the node stops.
pub(super) fn start(core: &Rc<Core>, node: &Rc<ClusterNode>) {
    let examining = examiner::run(Rc::clone(core), Rc::clone(node));
    core.reactor().spawn(examining).detach();
    for (id, directory) in core.online_directories() {
        let checking = check_disk(Rc::clone(core), Rc::clone(node), id, directory);
        core.reactor().spawn(checking).detach();
    }
    for shard in core.shard_ids() {
        let checking = check_shard(Rc::clone(core), Rc::clone(node), shard);
        core.reactor().spawn(checking).detach();
    }
}

/// Waits for a probe, and updates the pace of its part meanwhile. `name` is for the log.
async fn timed<T>(
    core: &Core,
    node: &ClusterNode,
    part: Part,
    name: &str,
    probe: impl Future<Output = T>,
) -> T {
    let update = |change: fn(&mut Pace)| {
        let mut paces = node.health.paces.borrow_mut();
        let pace = paces.entry(part).or_default();
        let was_stalled = pace.is_stalled();
        change(pace);
        match (was_stalled, pace.is_stalled()) {
            (false, true) => logging::error!(
                "{name} has stalled; its partitions move to other brokers if those are healthy"
            ),
            (true, false) => logging::info!("{name} responds in time again"),
            _ => {}
        }
    };
    let mut probe = std::pin::pin!(probe);
    loop {
        if let Some(result) = core.reactor().timeout(period(core), &mut probe).await {
            update(Pace::probe_ended);
            return result;
        }
        update(Pace::period_passed);
        review(core, node);
    }
}

async fn check_disk(
    core: Rc<Core>,
    node: Rc<ClusterNode>,
    id: DirectoryId,
    directory: LogDirectory,
) {
    let mut name = format!("the disk of {}", directory.path().display());
    if let Some(journals) = core.config().journal_dir() {
        name += &format!(" or of its journals in {}", journals.display());
    }
    let mut probe = DiskProbe::new(directory);
    while !node.is_stopped() {
        timed(&core, &node, Part::Disk(id), &name, probe.run()).await;
        core.reactor()
            .sleep(period(&core) * PERIODS_BETWEEN_DISK_PROBES)
            .await;
    }
}

async fn check_shard(core: Rc<Core>, node: Rc<ClusterNode>, shard: ShardId) {
    let (health, name) = (&node.health, format!("shard {}", shard.0));
    while !node.is_stopped() {
        let changed = health.condition_changed.notified();
        let condition = health.condition.borrow().clone();
        let check = async move |core: Rc<Core>| core.check_health(condition);
        let asked = core.ask(shard, command(ShardMoves::Wait, check));
        let asked = timed(&core, &node, Part::Shard(shard), &name, asked);
        let Some(report) = asked.await else {
            return;
        };
        for suspect in report.silent_brokers.iter().filter(|it| it.is_suspect) {
            let id = suspect.node_id;
            if core.image().is_active(id) && !health.suspects.borrow().contains_key(&id) {
                health.suspects.borrow_mut().insert(id, false);
                let checking = check_suspect(Rc::clone(&core), Rc::clone(&node), id);
                core.reactor().spawn(checking).detach();
            }
        }
        health.reports.borrow_mut().insert(shard, report);
        review(&core, &node);
        core.reactor().timeout(check_interval(&core), changed).await;
    }
}

/// Dials a broker until it responds on a new connection or on those of all shards, or is fenced.
/// Leadership does not return to it meanwhile.
async fn check_suspect(core: Rc<Core>, node: Rc<ClusterNode>, id: NodeId) {
    let Health {
        suspects, reports, ..
    } = &node.health;
    let is_silent = |report: &ShardReport| report.silent_brokers.iter().any(|it| it.node_id == id);
    while !node.is_stopped() && core.image().is_active(id) {
        // The silence may have been a pause of this node, so the shards report again first.
        let next_reports = core.reactor().sleep(2 * check_interval(&core));
        let (Err(reason), ()) = future::zip(core.connect_to_broker(id), next_reports).await else {
            break;
        };
        if !reports.borrow().values().any(is_silent) {
            break;
        }
        if suspects.borrow_mut().insert(id, true) == Some(false) {
            logging::warn!(%reason, "cannot connect to broker {id}, which has stopped responding");
            review(&core, &node);
        }
    }
    suspects.borrow_mut().remove(&id);
}

/// Returns what the next heartbeat reports.
fn report(core: &Core, health: &Health) -> BrokerHealth {
    let (reports, suspects) = (health.reports.borrow(), health.suspects.borrow());
    let (paces, directories) = (health.paces.borrow(), core.online_directories());
    let is_stalled = |part| paces.get(&part).is_some_and(|it| it.is_stalled());
    let first_disk = directories.first().map(|(id, _)| Part::Disk(*id));
    let impaired = directories
        .iter()
        .filter(|(id, it)| it.space().is_at_reserve() || is_stalled(Part::Disk(*id)));
    let mut failed = core
        .image()
        .broker_directories(core.config().node_id)
        .to_vec();
    failed.retain(|id| is_stalled(Part::Disk(*id)) || directories.iter().all(|it| it.0 != *id));
    let lagging = BTreeSet::from_iter(reports.values().flat_map(|it| &it.lagging));
    let mut lags: BTreeMap<NodeId, BrokerLag> = BTreeMap::new();
    for (id, lag) in reports.values().flat_map(|it| &it.lags) {
        *lags.entry(*id).or_default() += *lag;
    }
    BrokerHealth {
        lags,
        slow: health.examiner.verdicts(),
        lagging: lagging.into_iter().copied().collect(),
        has_drained: matches!(*health.drain.borrow(), Drain::Finished(_)),
        is_slow: paces.values().any(|it| it.is_slow()),
        is_stalled: core
            .shard_ids()
            .map(Part::Shard)
            .chain(first_disk)
            .any(is_stalled),
        impaired: impaired.map(|(id, _)| *id).collect(),
        failed,
        connected: Some(core.connected_brokers()),
        unreachable: suspects.iter().filter(|it| *it.1).map(|it| *it.0).collect(),
        is_verified: reports.values().filter(|it| it.is_verified).count()
            == core.reactor().shard_count(),
    }
}

/// Updates the node's condition and what its heartbeats report.
pub(super) fn review(core: &Core, node: &ClusterNode) {
    let health = &node.health;
    let reported = report(core, health);
    let reports = health.reports.borrow();
    let can_commit = reports.values().filter_map(|it| it.can_commit).max();
    let is_outdated = node.published_index.get() < health.required_index.get()
        && core.published_image().is_active(core.config().node_id);
    let condition = NodeCondition {
        impaired: reported.impaired.clone(),
        unreachable: reported.unreachable.clone(),
        draining: health.drain.borrow().scope().cloned(),
        is_isolated: is_outdated || (node.has_lost_controller(core) && can_commit == Some(false)),
    };
    let before = health.condition.replace(condition.clone());
    match (before.is_isolated, condition.is_isolated) {
        (false, true) => logging::warn!(
            "this broker is cut off from the cluster's metadata and may have been replaced; it \
             sends the clients of replicated partitions to other brokers"
        ),
        (true, false) => logging::info!("this broker is no longer cut off"),
        _ => {}
    }
    if before != condition {
        health.condition_changed.notify_all();
    }
    let mut earlier = health.reported.replace(reported.clone());
    // Lags change at every check, so they wait for the next heartbeat.
    earlier.lags.clone_from(&reported.lags);
    if earlier != reported {
        node.changed.notify_all();
    }
}
