//! The fault phase. Faults overlap, except that data is destroyed only in a recovered cluster.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ringlog_io::sim::{DiskFault, PortFault};
use ringlog_protocol::batch::HEADER_SIZE;
use ringlog_protocol::types::{NodeId, TopicIdPartition};

use super::checker::DataLoss;
use super::event::Event;
use super::nodes::{Cluster, Corruption, Ending};
use super::plan::LOG_DIRECTORY;
use crate::segments::Replica;

/// How long a fault waits for the cluster to recover before it is skipped.
const RECOVERY_WAIT: Duration = Duration::from_secs(4);

/// Longer than a killed process's writes stay in flight, even on a slow disk.
pub(super) const LATE_WRITE_WAIT: Duration = Duration::from_millis(1_100);

/// The longest `replica.lag.time.max.ms` of a seed, plus the interval at which leaders check it.
const SHRINK_DELAY_MAX: Duration = Duration::from_secs(3);

const STOP_TIME_MAX: Duration = Duration::from_secs(120);
pub(super) const ENDINGS: [Ending; 3] = [Ending::Stop, Ending::Kill, Ending::PowerLoss];

/// The next `count` operations of a kind fail in one log directory.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskErrors {
    pub(super) root: &'static str,
    pub(super) kind: DiskFault,
    pub(super) count: u64,
}

impl Cluster {
    /// Lets the workload run for a while, and then injects one of the seed's faults.
    pub(super) fn inject_next_fault(&mut self) {
        self.run_for(self.up_to(&[20, 400, 1_200]));
        if self.shared.one_in(2) {
            self.run_until_acknowledgement();
        }
        self.check_candidates();
        // This also resets the rules for permissible loss.
        let _ = self.check_in_sync();
        let fault = self.shared.pick(&self.shared.plan.faults);
        if !self.shared.has_failed() && self.inject(fault).is_some() {
            self.shared.count(fault);
        }
        self.check_candidates();
    }

    /// The moment after an acknowledgement is the most likely one to lose it.
    pub(super) fn run_until_acknowledgement(&mut self) {
        let count = self.shared.count_of(Event::Acknowledged);
        let is_due = |it: &Cluster| it.shared.count_of(Event::Acknowledged) > count;
        self.run_until(Duration::from_millis(300), is_due);
    }

    /// Usually lets a power loss come while a node's flushes trail an acknowledgement.
    fn delay_flushes(&mut self, id: NodeId) {
        if !self.shared.one_in(3) {
            self.slow_disk(id, 64, Duration::from_millis(500));
            self.run_for(Duration::from_millis(50));
            self.run_until_acknowledgement();
        }
    }

    /// Slows a node's link for a time, or its disk until after the next faults.
    fn slow_node(&mut self, id: NodeId) {
        let time = Duration::from_secs(2) + self.up_to(&[4_000]);
        if self.shared.one_in(3) {
            let fault = PortFault::Slow(4_000 << self.shared.below(4));
            self.log(format_args!("{fault:?} to node {id}"));
            return self.with_port_fault(&[id], fault, |it| it.run_for(time));
        }
        let delay = Duration::from_millis(300 + self.shared.below(400));
        self.delay_writes(id, delay, time);
        self.run_for(self.up_to(&[2_000]));
    }

    /// A random duration below one of some limits in milliseconds.
    pub(super) fn up_to(&self, limits_ms: &[u64]) -> Duration {
        Duration::from_micros(self.shared.below(self.shared.pick(limits_ms) * 1_000))
    }

    fn outage(&self) -> Duration {
        self.up_to(&[50, 1_000, 3_000])
    }

    /// Returns `None` if the fault is not possible now.
    pub(super) fn inject(&mut self, fault: Event) -> Option<()> {
        let id = self.shared.pick(&self.shared.plan.ids());
        let session_timeout = self.shared.plan.session_timeout;
        match fault {
            Event::Kill => self.restart(id, Ending::Kill),
            Event::Stop => self.restart(id, Ending::Stop),
            Event::PowerLoss => {
                self.delay_flushes(id);
                self.restart(id, Ending::PowerLoss);
            }
            Event::KillAll => self.restart_all(Ending::Kill),
            Event::PowerLossAll => {
                self.delay_flushes(id);
                self.restart_all(Ending::PowerLoss);
            }
            Event::MajorityReturns => self.restart_majority(id)?,
            Event::RollingRestart => self.roll()?,
            Event::InterruptedStart => {
                let has_power_loss = self.shared.plan.faults.contains(&Event::PowerLoss);
                let endings = &ENDINGS[..2 + usize::from(has_power_loss)];
                self.end_and_wait(id, self.shared.pick(&endings[1..]));
                self.interrupt_start(id, self.shared.pick(endings));
                self.restart_after(id, self.outage());
            }
            Event::Pause => self.pause(id, self.up_to(&[500])),
            Event::LongPause => self.pause(id, session_timeout + self.outage()),
            Event::Partition | Event::OneWayPartition | Event::BridgingPartition => {
                self.partition(fault);
            }
            Event::ConnectionReset => {
                let process = self.nodes[&id].process.as_ref()?.id;
                self.log(format_args!("resetting node {id}'s connections"));
                if self.shared.one_in(3) {
                    self.sim.forget_a_connection(process)
                } else {
                    self.sim.reset_connections(process)
                }
            }
            Event::SlowDisk => self.slow_disk(id, 4 << self.shared.below(7), self.up_to(&[4_000])),
            Event::SlowNode => self.slow_node(id),
            Event::ClockStep => {
                let step_ms = self.shared.below(120_000) as i64 - 60_000;
                self.step_clock(id, step_ms);
            }
            Event::DiskReplaced => self.replace_disk(id)?,
            Event::SnapshotRestored => self.restore_snapshot(id)?,
            Event::DiskErrors => self.inject_disk_errors(id),
            Event::HungDisk
            | Event::FailedDisk
            | Event::Isolation
            | Event::OneWayIsolation
            | Event::BlockedPort
            | Event::Outage => self.outlast(id, fault)?,
            Event::NoNewConnections | Event::SlowLinks => self.restrict_all_ports(fault)?,
            Event::ReplicaRemoved => self.remove_replica()?,
            Event::ReplicaCorrupted => self.corrupt_replica()?,
            Event::DiskFailedAtStartup => self.fail_disk_at_startup(id)?,
            Event::MoveDiskFilled
            | Event::MoveDiskFailed
            | Event::MovePortBlocked
            | Event::MoveInterrupted
            | Event::MoveRestored => self.disturb_move(fault)?,
            other => unreachable!("{other:?} is not a fault"),
        }
        Some(())
    }

    pub(super) fn restart(&mut self, id: NodeId, ending: Ending) {
        let outage = self.outage();
        self.end(id, ending);
        self.restart_after(id, outage);
        if ending == Ending::PowerLoss && self.shared.one_in(2) {
            // A machine that is off does not refuse connections.
            for other in self.shared.plan.ids().into_iter().filter(|it| *it != id) {
                self.block(self.machine(id), self.machine(other), outage);
            }
        }
    }

    fn inject_disk_errors(&mut self, id: NodeId) {
        let kinds = [
            DiskFault::Read,
            DiskFault::Write,
            DiskFault::Flush,
            DiskFault::Name,
        ];
        let errors = DiskErrors {
            root: self.shared.pick(self.shared.plan.directories),
            kind: self.shared.pick(&kinds),
            count: self.shared.pick(&[1, 3, u64::MAX]),
        };
        self.with_disk_errors(id, errors, |cluster| cluster.run_for(cluster.outage()));
    }

    /// Runs `body` while a disk returns errors, and then restarts its node as an operator would.
    pub(super) fn with_disk_errors(
        &mut self,
        id: NodeId,
        errors: DiskErrors,
        body: impl FnOnce(&mut Cluster),
    ) {
        self.log(format_args!("{errors:?} on node {id}"));
        if errors.kind == DiskFault::Flush {
            for history in self.shared.metadata().partitions.values_mut() {
                history.loss.lost(id, DataLoss::Unflushed);
            }
        }
        let root = Arc::new(errors.root);
        let failing = Arc::downgrade(&root);
        let (sender, failed_paths) = std::sync::mpsc::channel();
        let is_failing = move |path: &Path| {
            failing.upgrade().is_some_and(|it| path.starts_with(*it))
                && sender.send(path.to_owned()).is_ok()
        };
        self.sim
            .fail_disk(self.machine(id), errors.kind, errors.count, is_failing);
        self.node(id).may_fail = true;
        body(self);
        drop(root);
        if errors.kind == DiskFault::Name {
            let names = failed_paths
                .try_iter()
                .filter_map(|it| Some(it.file_name()?.to_str()?.to_owned()));
            self.node(id).unlisted.extend(names);
        }
        self.end_and_wait(id, self.shared.pick(&ENDINGS[..2]));
        if self.sim.take_failed_durable_writes() > 0 || errors.kind == DiskFault::Flush {
            // The directory stays offline until a reboot has discarded the cache.
            self.end(id, Ending::PowerLoss);
        }
        self.node(id).may_fail = false;
        self.restart_after(id, self.outage());
    }

    fn restart_majority(&mut self, absent: NodeId) -> Option<()> {
        // An ISR shrink that is in the metadata log at the crash is applied afterwards, and may
        // leave too few candidates. Earlier faults must have had all their effects.
        self.without_other_faults(|cluster| cluster.run_for(SHRINK_DELAY_MAX));
        self.return_without(absent, self.shared.pick(&ENDINGS[1..]))
    }

    fn restart_all(&mut self, ending: Ending) {
        for id in self.shared.plan.ids() {
            self.restart(id, ending);
        }
    }

    pub(super) fn end_and_wait(&mut self, id: NodeId, ending: Ending) {
        self.node(id).restart_at = None;
        self.end(id, ending);
        if !self.run_until(STOP_TIME_MAX, |cluster| !cluster.is_running(id)) {
            self.shared.fail(format!("node {id} did not stop"));
        }
    }

    /// Starts a node, and ends it at a random step of its startup or soon after.
    fn interrupt_start(&mut self, id: NodeId, ending: Ending) {
        if self.shared.has_failed() {
            return;
        }
        self.start(id);
        let count = self.shared.below(self.shared.pick(&[400, 1_500, 5_000]));
        self.sim.run_steps(count);
        self.end(id, ending);
    }

    fn roll(&mut self) -> Option<()> {
        for id in self.shared.shuffled(self.shared.plan.ids()) {
            let all_serve = |it: &Cluster| it.nodes.keys().all(|id| it.is_serving(*id));
            self.run_until(RECOVERY_WAIT, all_serve).then_some(())?;
            self.end(id, Ending::Stop);
            self.restart_after(id, Duration::ZERO);
        }
        Some(())
    }

    fn partition(&mut self, kind: Event) {
        let nodes = self.shared.plan.nodes.iter().map(|node| node.machine);
        let mut far = self.shared.shuffled(nodes.collect());
        let near_count = 1 + self.shared.below(far.len() as u64 / 2) as usize;
        let near: Vec<_> = far.drain(..near_count).collect();
        if kind == Event::BridgingPartition {
            // This node still reaches both sides.
            far.pop();
        } else if self.shared.one_in(4) {
            far.push(self.client_machine);
        }
        let (duration, is_outbound) = (self.up_to(&[1_000, 4_000]), self.shared.one_in(2));
        for &a in &near {
            for &b in &far {
                if kind != Event::OneWayPartition || is_outbound {
                    self.block(a, b, duration);
                }
                if kind != Event::OneWayPartition || !is_outbound {
                    self.block(b, a, duration);
                }
            }
        }
    }

    /// Runs node 1 alone, and then turns it into the first member of the cluster.
    pub(super) fn grow_from_single_node(&mut self) {
        self.format(1);
        let mut has_served = false;
        for _ in 0..=self.shared.below(2) {
            self.start(1);
            self.run_for(self.up_to(&[500, 2_000]));
            has_served |= self.is_serving(1);
            self.end_and_wait(1, self.shared.pick(&ENDINGS));
        }
        self.shared.is_clustered.set(true);
        for _ in 0..self.shared.below(4) {
            self.interrupt_start(1, self.shared.pick(&ENDINGS));
            self.end_and_wait(1, Ending::Stop);
            self.shared.count(Event::InterruptedConversion);
        }
        self.restart_after(1, Duration::ZERO);
        self.format(2);
        self.restart_after(2, self.outage());
        // A node without metadata has nothing to convert, and a new quorum waits for all voters.
        if self.shared.one_in(2) && has_served {
            self.eventually(|cluster| cluster.check_voters(vec![1, 2]));
        }
        self.format(3);
        self.restart_after(3, self.outage());
    }

    /// Waits until the cluster can afford to lose any one node's data.
    pub(super) fn wait_for_redundancy(&mut self) -> Option<()> {
        let deadline = self.sim.now() + RECOVERY_WAIT;
        while self.sim.now() < deadline && !self.shared.has_failed() {
            if self.check_in_sync().is_ok()
                && self.check_quorum().is_ok()
                && self.check_in_sync().is_ok()
            {
                let metadata = self.shared.metadata();
                let is_replicated = metadata.live().all(|(_, it)| it.latest.isr.len() > 1);
                return is_replicated.then_some(());
            }
            self.run_for(Duration::from_millis(100));
        }
        None
    }

    /// Ends a node in order to remove a partition's replica from it, or else all of its replicas.
    fn end_for_removal(&mut self, id: NodeId, partition: Option<TopicIdPartition>) {
        let ending = self.shared.pick(&ENDINGS);
        let loss = match ending {
            Ending::Stop => DataLoss::Delayed,
            _ => DataLoss::Immediate,
        };
        self.is_rebuilding = true;
        self.node(id).restart_at = None;
        self.end_and_wait(id, ending);
        for (of, history) in &mut self.shared.metadata().partitions {
            if partition.is_none_or(|partition| partition == *of) {
                history.loss.lost(id, loss);
            }
        }
        if ending == Ending::Kill {
            self.run_for(LATE_WRITE_WAIT);
        }
    }

    fn replace_disk(&mut self, id: NodeId) -> Option<()> {
        if self.shared.plan.controllers() == [id] {
            return None;
        }
        self.wait_for_redundancy()?;
        self.end_for_removal(id, None);
        self.log(format_args!("replacing node {id}'s disk"));
        self.replace_files(id, &[]);
        self.format(id);
        self.restart_after(id, self.outage());
        Some(())
    }

    /// Leaves only these files in a node's log directories.
    pub(super) fn replace_files(&self, id: NodeId, files: &[(PathBuf, Vec<u8>)]) {
        for root in self.shared.plan.directories {
            self.sim.remove_directory(self.machine(id), Path::new(root));
        }
        for (path, contents) in files {
            let put = self.sim.put_file(self.machine(id), path, contents);
            put.expect("the disk has space");
        }
    }

    fn restore_snapshot(&mut self, id: NodeId) -> Option<()> {
        self.wait_for_redundancy()?;
        self.restore_files(id, self.snapshot(id))
    }

    pub(super) fn snapshot(&self, id: NodeId) -> Vec<(PathBuf, Vec<u8>)> {
        let roots = self.shared.plan.directories.iter();
        roots
            .flat_map(|it| self.read_tree(id, Path::new(it)))
            .collect()
    }

    /// Ends all nodes or one, and takes that one back to an earlier state of its disks.
    pub(super) fn restore_files(
        &mut self,
        id: NodeId,
        mut files: Vec<(PathBuf, Vec<u8>)>,
    ) -> Option<()> {
        self.run_for(self.up_to(&[1_000]));
        self.wait_for_redundancy()?;
        let restores_quorum = self.shared.plan.controllers() != [id] && self.shared.one_in(2);
        let mut ids = self.shared.shuffled(self.shared.plan.ids());
        if restores_quorum && self.shared.one_in(2) {
            ids = vec![id];
        }
        ids.iter()
            .for_each(|&other| self.end_and_wait(other, Ending::Kill));
        self.run_for(LATE_WRITE_WAIT);
        self.log(format_args!("restoring a snapshot of node {id}'s disk"));
        if !restores_quorum {
            let metadata = Path::new(LOG_DIRECTORY).join("__cluster_metadata-0");
            files.retain(|(path, _)| !path.starts_with(&metadata));
            files.extend(self.read_tree(id, &metadata));
        }
        self.replace_files(id, &files);
        self.is_rebuilding = true;
        for history in self.shared.metadata().partitions.values_mut() {
            history.loss.lost(id, DataLoss::Delayed);
        }
        ids.iter()
            .for_each(|&other| self.restart_after(other, self.outage()));
        if restores_quorum {
            // An older quorum file is safe only if the complete voters start in time.
            self.without_other_faults(|cluster| cluster.eventually(Cluster::check_quorum));
        }
        Some(())
    }

    /// Reads the files below a directory, except for the large and empty reserve file.
    pub(super) fn read_tree(&self, id: NodeId, directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
        let (machine, mut files) = (self.machine(id), Vec::new());
        for name in self.sim.files(machine, directory) {
            let path = directory.join(&name);
            if name != ".ringlog-reserve" {
                files.extend(self.sim.file_contents(machine, &path).map(|it| (path, it)));
            }
        }
        for name in self.sim.directories(machine, directory) {
            files.extend(self.read_tree(id, &directory.join(name)));
        }
        files
    }

    pub(super) fn pick_replica(&mut self) -> Option<(TopicIdPartition, &'static str, NodeId)> {
        self.wait_for_redundancy()?;
        let metadata = self.shared.metadata();
        let replicas = metadata.live().flat_map(|(of, history)| {
            let nodes = history.latest.replicas.iter();
            nodes.map(move |id| (of, history.topic.name, *id))
        });
        self.shared.shuffled(replicas.collect()).pop()
    }

    fn remove_replica(&mut self) -> Option<()> {
        let (of, _, id) = self.pick_replica()?;
        self.end_for_removal(id, Some(of));
        let directory = self.replica_directory(id, &self.shared.metadata().partitions[&of]);
        self.log(format_args!("removing {directory:?} on node {id}"));
        self.sim.remove_directory(self.machine(id), &directory);
        self.restart_after(id, self.outage());
        Some(())
    }

    /// Corrupts a record in a sealed segment, where background verification finds it.
    fn corrupt_replica(&mut self) -> Option<()> {
        let (of, topic, node) = self.pick_replica()?;
        // After an unclean election, only an operator may discard a corrupt replica.
        if self.shared.plan.topic(topic)?.allows_unclean_election {
            return None;
        }
        let (machine, directory) = (
            self.machine(node),
            self.replica_directory(node, &self.shared.metadata().partitions[&of]),
        );
        let mut segments = Replica::read(&self.sim, machine, &directory, usize::MAX).segments;
        segments.truncate(segments.len().checked_sub(2)?);
        let segment = self.shared.shuffled(segments).pop()?;
        let first = segment.batches().next()?;
        let size = (first.size_in_bytes() - HEADER_SIZE) as u64;
        let position = HEADER_SIZE as u64 + self.shared.below(size.checked_sub(1)? + 1);
        let path = segment.path.clone();
        self.log(format_args!("corrupting {path:?} on node {node}"));
        self.sim.corrupt(machine, &path, position).then_some(())?;
        let mut prefix = self.sim.file_contents(machine, &path)?;
        prefix.truncate(position as usize + 1);
        self.corruption = Some(Corruption { node, path, prefix });
        self.is_rebuilding = true;
        let mut metadata = self.shared.metadata();
        let history = metadata.partitions.get_mut(&of)?;
        history.loss.lost(node, DataLoss::Delayed);
        Some(())
    }
}
