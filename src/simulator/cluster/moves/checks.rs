//! Finds the running copies in the metadata and on the disks, and compares them with the disk limit
//! and with what the balancer reports.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringlog_protocol::balance::BalanceView;
use ringlog_protocol::types::{NodeId, TopicIdPartition};
use ringlog_storage::log::{default_reserve, is_future_name, parse_moved_name};

use crate::cluster::checker::PartitionHistory;
use crate::cluster::clients::{Link, describe_balance};
use crate::cluster::event::Event;
use crate::cluster::nodes::Cluster;
use crate::cluster::recovery::RECOVERY_TIME_MAX;
use crate::segments::Replica;

/// The default of `cluster.balance.disk.max.percent`.
const DISK_PERCENT_MAX: u64 = 85;

/// Reports count the batches in a journal, which these checks do not read.
const SIZE_TOLERANCE: u64 = 16 << 10;

/// The longest lifetimes of a report and of the plan that is made from it.
const REACTION_TIME_MAX: Duration = Duration::from_secs(5);

const EXPLANATION_TIME_MAX: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Disk {
    pub(super) node: NodeId,
    pub(super) root: &'static str,
}

/// A new replica that is not in sync yet, or a replica's copy in another log directory.
#[derive(Clone, Debug)]
pub(super) struct RunningCopy {
    pub(super) of: TopicIdPartition,
    pub(super) from: Disk,
    pub(super) to: Disk,
    path: PathBuf,
}

impl Cluster {
    pub(super) fn disks_of(&self, node: NodeId) -> impl Iterator<Item = Disk> + use<> {
        let roots = self.shared.plan.directories.iter();
        roots.map(move |root| Disk { node, root })
    }

    pub(super) fn disk_of(&self, node: NodeId, history: &PartitionHistory) -> Disk {
        let path = self.replica_directory(node, history);
        let disk = self.disks_of(node).find(|it| path.starts_with(it.root));
        disk.expect("a replica is in a log directory")
    }

    fn names_on(&self, disk: Disk) -> Vec<String> {
        (self.sim).directories(self.machine(disk.node), Path::new(disk.root))
    }

    /// Returns the sources that a node has renamed in order to switch to their copies.
    pub(in crate::cluster) fn retired_sources(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = PathBuf> {
        self.disks_of(node).flat_map(|disk| {
            let names = self.names_on(disk).into_iter();
            let retired = names.filter(|it| parse_moved_name(it).is_some());
            retired.map(move |it| Path::new(disk.root).join(it))
        })
    }

    pub(in crate::cluster) fn is_moving_between_disks(&self, node: NodeId) -> bool {
        let mut names = self.disks_of(node).flat_map(|it| self.names_on(it));
        names.any(|it| is_future_name(&it) || parse_moved_name(&it).is_some())
    }

    /// Returns the copies that have a source, on the nodes that are serving.
    pub(super) fn running_copies(&self) -> Vec<RunningCopy> {
        let (metadata, mut copies) = (self.shared.metadata(), Vec::new());
        let serving = self.nodes.keys().filter(|id| self.is_serving(**id));
        for to in serving.flat_map(|id| self.disks_of(*id)) {
            let mut futures = self.names_on(to);
            futures.retain(|it| is_future_name(it));
            for (of, history) in metadata.live() {
                let mut add = |source, name: &str| {
                    let (from, path) =
                        (self.disk_of(source, history), Path::new(to.root).join(name));
                    copies.push(RunningCopy { of, from, to, path });
                };
                let state = &history.latest;
                let is_new = state.adding.contains(&to.node) && !state.isr.contains(&to.node);
                if is_new && state.leader >= 0 && self.disk_of(to.node, history) == to {
                    add(state.leader, &history.name);
                }
                let own = futures.iter().filter(|it| history.is_set_aside_as(it));
                own.for_each(|name| add(to.node, name));
            }
        }
        copies
    }

    /// Returns the used bytes of a disk, and the most that the balancer may fill it to.
    pub(super) fn used_and_limit(&self, disk: Disk) -> (u64, u64) {
        let (used, total) = (self.sim).disk_usage(self.machine(disk.node), Path::new(disk.root));
        (
            used,
            (total - default_reserve(total)) * DISK_PERCENT_MAX / 100,
        )
    }

    fn log_size(&self, node: NodeId, path: &Path) -> u64 {
        let log = Replica::read(&self.sim, self.machine(node), path, usize::MAX);
        log.batches_from(0).iter().map(|it| it.len() as u64).sum()
    }

    /// Returns whether the rest of a partition would take `disk` above its limit.
    fn would_overflow(
        &self,
        history: &PartitionHistory,
        disk: Disk,
        copy: Option<&RunningCopy>,
    ) -> bool {
        let source = copy.map_or(history.latest.leader, |it| it.from.node);
        if source < 0 {
            return false;
        }
        let size = self.log_size(source, &self.replica_directory(source, history));
        let copied = copy.map_or(0, |it| self.log_size(disk.node, &it.path));
        let remaining = size.saturating_sub(copied + SIZE_TOLERANCE);
        let (used, limit) = self.used_and_limit(disk);
        remaining > 0 && used + remaining > limit
    }

    /// Runs for a while, in which the balancer must neither start nor continue a copy that does not
    /// fit on `disk`. No operator may be moving replicas between disks.
    pub(super) fn require_disk_limit(&mut self, disk: Disk) {
        let (end, mut overflows_since) =
            (self.sim.now() + REACTION_TIME_MAX * 3 / 2, BTreeMap::new());
        while self.sim.now() < end && !self.shared.has_failed() {
            let (now, copies) = (self.sim.now(), self.running_copies());
            for (of, history) in self.shared.metadata().live() {
                let is_automatic = |it: &RunningCopy| {
                    it.from.node == disk.node || history.latest.move_reason.is_some()
                };
                let copy = copies.iter().find(|it| it.of == of && it.to == disk);
                if !self.would_overflow(history, disk, copy) {
                    overflows_since.remove(&of);
                } else if now.since(*overflows_since.entry(of).or_insert(now)) > REACTION_TIME_MAX {
                    self.shared.count(Event::DiskLimitChecked);
                    if let Some(copy) = copy.filter(|it| is_automatic(it)) {
                        let (path, node) = (copy.path.display(), disk.node);
                        self.shared.fail(format!(
                            "the copy {path} takes a disk of node {node} above its limit"
                        ));
                    }
                }
            }
            self.run_for(CHECK_INTERVAL);
        }
    }

    /// Returns the partitions that are moving, or must leave a draining broker or a failed disk.
    fn unsettled(&self, view: &BalanceView, failed: Option<Disk>) -> BTreeSet<TopicIdPartition> {
        // The files on a failed disk outlast their move.
        let copies = self.running_copies().into_iter();
        let mut all =
            BTreeSet::from_iter(copies.filter(|it| Some(it.to) != failed).map(|it| it.of));
        for (of, history) in self.shared.metadata().live() {
            let state = &history.latest;
            let mut holders = view
                .brokers
                .iter()
                .filter(|it| state.replicas.contains(&it.node_id));
            let must_leave = holders.any(|it| {
                let has_failed = Some(self.disk_of(it.node_id, history)) == failed;
                it.withdrawal.as_deref() == Some("drain")
                    || (has_failed && it.is_up && !state.isr.contains(&it.node_id))
            });
            all.extend((must_leave || state.is_reassigning()).then_some(of));
        }
        all
    }

    /// Runs until every move that is due now has ended, or the balancer has said why it cannot.
    pub(super) fn require_ends_or_causes(&mut self, failed: Option<Disk>) {
        let (deadline, mut pending) = (self.sim.now() + EXPLANATION_TIME_MAX, None);
        while let Some(view) = self.administer(describe_balance) {
            let unsettled = self.unsettled(&view, failed);
            let pending = pending.get_or_insert_with(|| unsettled.clone());
            // Waiting for a slot is a cause only if some move is reported as stalled.
            let waiting = view
                .moves
                .iter()
                .filter(|it| it.blocked_by.is_some() && view.stalled_move_count > 0);
            let explained =
                Vec::from_iter(waiting.map(|it| format!("{}-{}", it.topic, it.partition)));
            pending.retain(|of| unsettled.contains(of));
            for _ in pending.extract_if(.., |of| explained.contains(&self.shared.name(*of))) {
                self.shared.count(Event::StallExplained);
            }
            let Some(&of) = pending.first() else { return };
            if self.sim.now() > deadline {
                let name = self.shared.name(of);
                return self.shared.fail(format!(
                    "the move of {name} neither ends nor has a cause: {view:?}"
                ));
            }
            self.run_for(CHECK_INTERVAL);
        }
    }

    /// Repeats a request until it has a result. Returns `None` only after a violation.
    pub(super) fn administer<T: 'static>(
        &mut self,
        request: impl AsyncFn(&mut Link) -> Option<T> + Clone + 'static,
    ) -> Option<T> {
        let result = self.run_client(RECOVERY_TIME_MAX, |mut link| {
            let request = request.clone();
            async move {
                loop {
                    if let Some(result) = request(&mut link).await {
                        return result;
                    }
                    link.sleep_up_to(200).await;
                }
            }
        });
        if result.is_none() {
            self.shared
                .fail("an administrator's request keeps failing".to_owned());
        }
        result
    }
}
