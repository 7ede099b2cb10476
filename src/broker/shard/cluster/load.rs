//! Measures a broker's replicas and disks when the controller asks. Heartbeats never wait for it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_controller::{
    DegradedLag, DirectoryMove, DiskLoad, LeaderTraffic, LoadReport, ReplicaLoad,
};
use ringlog_protocol::types::TopicIdPartition;

use super::node::ClusterNode;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::metadata::descriptors::replica_count_max;
use crate::shard::kernel::replication::lag::replica_lags;
use crate::shard::kernel::replication::status::copy_error;

/// The replicas that a shard measures before it lets other work in.
const REPLICAS_PER_STEP: usize = 512;

/// The most errors of new replicas in one report.
const COPY_ERRORS_MAX: usize = 200;

/// One shard's part of a report.
#[derive(Default)]
pub(in crate::shard) struct MeasuredReplicas {
    replicas: Vec<(TopicIdPartition, ReplicaLoad)>,
    copy_errors: Vec<(TopicIdPartition, String)>,
    lags: Vec<DegradedLag>,
}

#[derive(Default)]
pub(super) struct LoadMeter {
    /// Set from a request until a heartbeat takes its report.
    is_busy: Cell<bool>,
    report: Cell<Option<LoadReport>>,
}

impl LoadMeter {
    pub(super) fn take(&self) -> Option<LoadReport> {
        self.report.take().inspect(|_| self.is_busy.set(false))
    }
}

/// Starts `moves` and prepares a report for a later heartbeat, unless one is under way.
pub(super) fn measure(
    core: &Rc<Core>,
    node: &Rc<ClusterNode>,
    request: u64,
    moves: Vec<DirectoryMove>,
) {
    if !node.load.is_busy.replace(true) {
        let measuring = report(Rc::clone(core), Rc::clone(node), request, moves);
        core.reactor().spawn(measuring).detach();
    }
}

async fn report(core: Rc<Core>, node: Rc<ClusterNode>, request: u64, moves: Vec<DirectoryMove>) {
    core.start_directory_moves(moves).await;
    let Some(directory_moves) = core.directory_moves().await else {
        return;
    };
    let (measured_at, mut replicas) = (core.reactor().now(), Vec::new());
    let mut copy_errors = Vec::new();
    let mut lags = Vec::new();
    for reply in core.ask_all(async |core| replica_loads(&core).await) {
        let Some(of_shard) = reply.await else {
            return;
        };
        replicas.extend(of_shard.replicas);
        copy_errors.extend(of_shard.copy_errors);
        lags.extend(of_shard.lags);
    }
    // Disks come last, so that bytes that arrive in between count twice instead of never.
    let mut disks: BTreeMap<u64, DiskLoad> = BTreeMap::new();
    for (id, directory) in core.online_directories() {
        if let Ok(space) = directory.current_space(&core.reactor().disk()).await
            && let Ok(for_root) = core.reactor().disk().reserved_size(directory.path()).await
        {
            let usable = space.total_bytes.saturating_sub(for_root);
            let (device, reserve) = (space.directory.0, directory.space().budget().reserve());
            let disk = disks.entry(device).or_insert(DiskLoad {
                directories: Vec::new(),
                used_bytes: usable.saturating_sub(space.free_bytes),
                total_bytes: usable.saturating_sub(reserve),
            });
            disk.directories.push(id);
        }
    }
    let mut report = LoadReport::new(
        request,
        measured_at.0,
        disks.into_values().collect(),
        replicas,
    );
    report.directory_moves = directory_moves;
    copy_errors.truncate(COPY_ERRORS_MAX);
    report.copy_errors = copy_errors;
    report.set_lags(lags);
    report.replica_count_max = replica_count_max(&core, &core.image());
    node.load.report.set(Some(report));
}

/// On any shard: measures its replicas.
pub(in crate::shard) async fn replica_loads(core: &Core) -> MeasuredReplicas {
    let replicas = core.open_replicas().into_iter();
    let partitions: Vec<_> = replicas.map(|it| it.partition()).collect();
    let mut load = MeasuredReplicas::default();
    for some in partitions.chunks(REPLICAS_PER_STEP) {
        core.reactor().yield_now().await;
        let image = core.image();
        for replica in some.iter().filter_map(|of| core.replica(of)) {
            let (of, counter) = (replica.partition(), replica.current_traffic());
            let led = image.partition(of).filter(|_| replica.is_leader());
            let (written, consumed) = counter.written_and_consumed();
            let traffic = led.map(|it| LeaderTraffic(it.leader_epoch, written, consumed));
            load.copy_errors
                .extend(copy_error(core, &image, of).map(|it| (of, it)));
            for lag in replica_lags(&image, &replica) {
                if lag.is_degraded_and_behind {
                    // A follower that does not even fetch gains no ground.
                    let size = lag.measured.map_or(u64::MAX, |it| it.bytes);
                    load.lags.push(DegradedLag(of, lag.node_id, size));
                }
            }
            load.replicas
                .push((of, ReplicaLoad(replica.log().size_in_bytes(), traffic)));
        }
    }
    load
}
