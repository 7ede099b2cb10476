//! Provokes a throttled move, and injects a fault while it runs.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringlog_io::sim::{DiskFault, PortFault};
use ringlog_protocol::balance::WithdrawalChange;
use ringlog_protocol::types::{NodeId, Withdrawal};

use super::checks::{Disk, RunningCopy};
use crate::cluster::checker::DataLoss;
use crate::cluster::clients::{Link, move_to_directory, set_default, withdraw};
use crate::cluster::event::Event;
use crate::cluster::faults::{DiskErrors, ENDINGS};
use crate::cluster::nodes::{Cluster, Ending};
use crate::cluster::plan::{LOG_DIRECTORY, SECOND_DIRECTORY, TRANSIENT_FAULTS};
use crate::cluster::recovery::RECOVERY_TIME_MAX;

/// How long a fault waits for a move before it is skipped.
const MOVE_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// More than all replicas of a seed, and far less than the space above a disk's limit.
const EXCESS_SIZE: u64 = 1 << 30;

/// Why replicas leave a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cause {
    Drain,
    DiskLimit,
    /// AlterReplicaLogDirs.
    Operator,
}

impl Cluster {
    /// Returns `None` if no move began.
    pub(in crate::cluster) fn disturb_move(&mut self, fault: Event) -> Option<()> {
        let causes = [Cause::Drain, Cause::DiskLimit, Cause::Operator];
        let cause = self
            .shared
            .pick(&causes[..=self.shared.plan.directories.len()]);
        let (node, files) = self.without_other_faults(|cluster| {
            let (of, _, node) = cluster.pick_replica()?;
            let origin = cluster.disk_of(node, &cluster.shared.metadata().partitions[&of]);
            // At the lowest rate, a copy outlasts the time that the balancer has to react.
            cluster.throttle(cause, Some(cluster.shared.pick(&[1, 1, 500, 8_000])));
            cluster.set_cause(cause, origin, true);
            let snapshot = cluster.await_copy().map(|copy| {
                cluster.log(format_args!("{fault:?} for {cause:?}: {copy:?}"));
                if copy.from.node == copy.to.node && cause != Cause::Operator {
                    cluster.shared.count(Event::MovedBetweenDisks);
                }
                let files = (fault == Event::MoveRestored).then(|| cluster.snapshot(copy.to.node));
                cluster.disturb(&copy, cause, fault);
                (copy.to.node, files)
            });
            cluster.throttle(cause, None);
            cluster.set_cause(cause, origin, false);
            snapshot
        })?;
        if let Some(files) = files {
            self.restore_files(node, files)?;
            self.run_until(MOVE_WAIT, |it| it.is_serving(node));
            self.empty_disk(self.shared.pick(&Vec::from_iter(self.disks_of(node))));
        }
        Some(())
    }

    fn disturb(&mut self, copy: &RunningCopy, cause: Cause, fault: Event) {
        let disk = self.shared.pick(&[copy.to, copy.to, copy.from]);
        let finish = |cluster: &mut Cluster, failed| {
            cluster.run_for(cluster.up_to(&[100, 2_000]));
            cluster.throttle(cause, None);
            cluster.require_ends_or_causes(failed);
        };
        match fault {
            Event::MoveDiskFilled => self.with_filled_disk(copy.to, |cluster| {
                if cause != Cause::Operator {
                    cluster.require_disk_limit(copy.to);
                }
                finish(cluster, None);
            }),
            Event::MoveDiskFailed => {
                let errors = DiskErrors {
                    root: disk.root,
                    kind: self.shared.pick(&[DiskFault::Write, DiskFault::Flush]),
                    count: u64::MAX,
                };
                self.with_disk_errors(disk.node, errors, |it| finish(it, Some(disk)));
            }
            Event::MovePortBlocked => {
                self.with_port_fault(&[disk.node], PortFault::Blocked, |it| finish(it, None));
            }
            Event::MoveInterrupted if self.shared.one_in(2) => {
                self.throttle(cause, None);
                let is_switching = |it: &Cluster| it.retired_sources(disk.node).next().is_some();
                if copy.from.node == copy.to.node && self.run_until(MOVE_WAIT, is_switching) {
                    self.shared.count(Event::SwitchInterrupted);
                }
                self.sim.run_steps(self.shared.below(100));
                self.restart(disk.node, self.shared.pick(&ENDINGS));
                finish(self, None);
            }
            Event::MoveInterrupted => {
                self.inject(self.shared.pick(&TRANSIENT_FAULTS));
                finish(self, None);
            }
            _ => finish(self, None),
        }
    }

    /// Runs `body` while a disk is almost at its limit, above it, or without any free space.
    fn with_filled_disk(&mut self, disk: Disk, body: impl FnOnce(&mut Cluster)) {
        let (node, limit) = (disk.node, self.used_and_limit(disk).1);
        let almost = limit - self.shared.below(64 << 10);
        let used = self.shared.pick(&[almost, limit + EXCESS_SIZE, u64::MAX]);
        // Without space, a voter stops and a new replica stays offline (docs/limitations.md).
        let has_quorum_file =
            disk.root == LOG_DIRECTORY && self.shared.plan.node(node).is_controller;
        let may_stop = used == u64::MAX && has_quorum_file;
        self.node(node).may_fail = may_stop;
        self.fill(disk, Some(used));
        body(self);
        self.fill(disk, None);
        if used == u64::MAX {
            self.run_for(MOVE_WAIT);
            if may_stop || self.shared.metadata().check_in_sync().is_err() {
                self.restart(node, Ending::Kill);
            }
        }
        self.node(node).may_fail = false;
    }

    fn await_copy(&mut self) -> Option<RunningCopy> {
        let deadline = self.sim.now() + MOVE_WAIT;
        while self.running_copies().is_empty()
            && self.sim.now() < deadline
            && !self.shared.has_failed()
        {
            self.run_for(POLL_INTERVAL);
        }
        self.run_for(self.up_to(&[10, 500]));
        self.shared.shuffled(self.running_copies()).pop()
    }

    /// Sets the bytes per second of the moves for a cause, or restores the seed's rate.
    fn throttle(&mut self, cause: Cause, rate: Option<u64>) {
        let key = match cause {
            Cause::Operator => "replica.alter.log.dirs.io.max.bytes.per.second",
            Cause::Drain | Cause::DiskLimit => "cluster.balance.max.bytes.per.second",
        };
        self.administer(async move |link: &mut Link| set_default(link, key, rate).await);
    }

    fn set_cause(&mut self, cause: Cause, origin: Disk, is_present: bool) {
        match cause {
            Cause::Drain => {
                let change = WithdrawalChange {
                    node_id: origin.node,
                    withdrawal: Withdrawal::Drain,
                    is_cancelled: !is_present,
                };
                self.administer(async move |link: &mut Link| withdraw(link, change).await);
            }
            Cause::DiskLimit => {
                let used = self.used_and_limit(origin).1 + EXCESS_SIZE;
                self.fill(origin, is_present.then_some(used));
            }
            Cause::Operator if is_present => self.empty_disk(origin),
            Cause::Operator => {}
        }
    }

    fn fill(&self, disk: Disk, used: Option<u64>) {
        self.log(format_args!("filling {disk:?} to {used:?}"));
        (self.sim).fill_disk(self.machine(disk.node), Path::new(disk.root), used);
    }

    /// Asks a broker once to move all its replicas to its other disk, if it has one.
    fn empty_disk(&mut self, disk: Disk) {
        if let Some(to) = self.disks_of(disk.node).find(|it| *it != disk) {
            self.run_client(RECOVERY_TIME_MAX, |link| {
                move_to_directory(link, to.node, to.root)
            });
        }
    }

    /// Restarts a node whose second disk fails during the startup.
    pub(in crate::cluster) fn fail_disk_at_startup(&mut self, node: NodeId) -> Option<()> {
        self.shared.plan.directories.get(1)?;
        self.without_other_faults(|cluster| {
            cluster.wait_for_redundancy()?;
            cluster.end_and_wait(node, cluster.shared.pick(&ENDINGS));
            cluster.run_for(cluster.up_to(&[100, 3_000]));
            let count = cluster.shared.below(cluster.shared.pick(&[20, 200]));
            cluster.start_with_failing_disk(node, count, |cluster| {
                let root = SECOND_DIRECTORY;
                cluster.require_ends_or_causes(Some(Disk { node, root }));
            });
            cluster.restart_after(node, Duration::ZERO);
            Some(())
        })
    }

    /// Requires a node to start although its second disk completes only `good_count` operations.
    /// Then runs `body` and powers the node off. Returns whether the startup met an error.
    pub(super) fn start_with_failing_disk(
        &mut self,
        node: NodeId,
        good_count: u64,
        body: impl FnOnce(&mut Cluster),
    ) -> bool {
        self.log(format_args!(
            "node {node}'s second disk fails after {good_count} operations"
        ));
        for history in self.shared.metadata().partitions.values_mut() {
            history.loss.lost(node, DataLoss::Unflushed);
        }
        let count = Arc::new(AtomicU64::new(0));
        for kind in [
            DiskFault::Read,
            DiskFault::Write,
            DiskFault::Flush,
            DiskFault::Name,
        ] {
            let count = Arc::downgrade(&count);
            self.sim
                .fail_disk(self.machine(node), kind, u64::MAX, move |path| {
                    let count = count
                        .upgrade()
                        .filter(|_| path.starts_with(SECOND_DIRECTORY));
                    count.is_some_and(|it| it.fetch_add(1, Ordering::Relaxed) >= good_count)
                });
        }
        self.restart_after(node, Duration::ZERO);
        if !self.run_until(RECOVERY_TIME_MAX, |it| it.is_serving(node)) {
            self.shared.fail(format!(
                "node {node} does not start without its second disk"
            ));
        }
        let has_failed = count.load(Ordering::Relaxed) > good_count;
        body(self);
        self.end_and_wait(node, Ending::PowerLoss);
        has_failed
    }
}
