//! The nodes' processes and the network between them. Faults end by themselves as time advances.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringlog_broker::server::{BrokerPlan, run_shard};
use ringlog_broker::shard::{Broken, BrokenReplication, Shard, ShardError};
use ringlog_io::StopSignal;
use ringlog_io::sim::{MachineId, ProcessId, Simulation};
use ringlog_protocol::types::{Monotonic, NodeId};
use ringlog_storage::log::CoveragePoints;

use super::checker::DataLoss;
use super::clients::Link;
use super::old_format::imitate_old_format;
use super::shared::Shared;
use crate::shard_moves::ShardMoves;

/// Simulator steps between two looks at the nodes' states and the faults' deadlines.
const STEPS_PER_ROUND: u64 = 16;

/// A seed that takes more simulator steps has a busy loop.
const STEP_COUNT_MAX: u64 = 30_000_000;

pub(super) struct Process {
    pub(super) id: ProcessId,
    stop: StopSignal,
    is_serving: Arc<AtomicBool>,
    error: Rc<RefCell<Option<ShardError>>>,
    paused_until: Option<Monotonic>,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) process: Option<Process>,
    /// When the node starts again, provided that its process has ended.
    pub(super) restart_at: Option<Monotonic>,
    /// Its disk has returned errors, so it may exit by itself.
    pub(super) may_fail: bool,
    /// The replicas that it has had in both log directories at a start.
    pub(super) second_copies: BTreeSet<String>,
    /// The names of the directories that an injected error has kept it from listing.
    pub(super) unlisted: BTreeSet<String>,
    slow_until: Option<Monotonic>,
    /// The sum of the steps of its wall clock.
    clock_offset_ms: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ending {
    Stop,
    Kill,
    PowerLoss,
}

/// A corrupt byte that the cluster has not repaired yet.
pub(super) struct Corruption {
    pub(super) node: NodeId,
    pub(super) path: PathBuf,
    /// The file's contents up to and including that byte.
    pub(super) prefix: Vec<u8>,
}

pub(super) struct Cluster {
    pub(super) sim: Rc<Simulation>,
    pub(super) shared: Rc<Shared>,
    pub(super) client_machine: MachineId,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) corruption: Option<Corruption>,
    pub(super) shard_moves: ShardMoves,
    /// A replica was destroyed since all replicas were last in sync.
    pub(super) is_rebuilding: bool,
    /// Blocked directions between machines, and when each opens again.
    blocked: BTreeMap<(MachineId, MachineId), Monotonic>,
    /// The furthest that any wall clock has been ahead.
    clock_offset_ms_max: i64,
    broken: Option<BrokenReplication>,
}

impl Cluster {
    pub(super) fn new(
        sim: Rc<Simulation>,
        shared: Shared,
        broken: Option<BrokenReplication>,
    ) -> Self {
        let nodes = shared.plan.ids().into_iter();
        Cluster {
            client_machine: sim.add_machine(),
            shard_moves: ShardMoves::of_seed(sim.seed()),
            sim,
            shared: Rc::new(shared),
            nodes: nodes.map(|id| (id, Node::default())).collect(),
            corruption: None,
            is_rebuilding: false,
            blocked: BTreeMap::new(),
            clock_offset_ms_max: 0,
            broken,
        }
    }

    pub(super) fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("a planned node")
    }

    pub(super) fn machine(&self, id: NodeId) -> MachineId {
        self.shared.plan.node(id).machine
    }

    pub(super) fn log(&self, text: std::fmt::Arguments<'_>) {
        logging::info!("{:.6} s: {text}", self.sim.now().0 as f64 / 1e9);
    }

    pub(super) fn is_running(&self, id: NodeId) -> bool {
        self.nodes[&id].process.is_some()
    }

    /// Whether the node has started, and is neither paused nor stopping.
    pub(super) fn is_serving(&self, id: NodeId) -> bool {
        self.nodes[&id].process.as_ref().is_some_and(|process| {
            let is_active = process.paused_until.is_none() && !process.stop.is_set();
            is_active && process.is_serving.load(Ordering::Relaxed)
        })
    }

    pub(super) fn format(&self, id: NodeId) {
        let config = self.shared.plan.config(id, self.shared.is_clustered.get());
        let formatted = self.sim.run(self.machine(id), |reactor| async move {
            Shard::format(&reactor, &config).await.map(drop)
        });
        let verdict = formatted.map_err(|error| format!("cannot format node {id}: {error}"));
        self.shared.check(verdict);
    }

    pub(super) fn start(&mut self, id: NodeId) {
        if let [first, second] = self.shared.plan.directories {
            let [mut names, others] =
                [first, second].map(|it| self.sim.directories(self.machine(id), Path::new(it)));
            names.retain(|name| others.contains(name));
            self.node(id).second_copies.extend(names);
        }
        let shard_count =
            (1 + self.shared.below(2) + self.shard_moves.extra_shard_count()) as usize;
        self.log(format_args!("starting node {id} with {shard_count} shards"));
        let config = self.shared.plan.config(id, self.shared.is_clustered.get());
        let (stop, is_serving) = (StopSignal::new(), Arc::new(AtomicBool::new(false)));
        let reported = Arc::clone(&is_serving);
        let report = move |result: Result<_, ShardError>| {
            reported.store(result.is_ok(), Ordering::Relaxed);
        };
        let broken = Broken {
            replication: self.broken,
            ..Broken::default()
        };
        let mut plan = BrokerPlan::new(config, shard_count, stop.clone(), Arc::new(report))
            .instrumented(broken, CoveragePoints::default())
            .with_source_fault(imitate_old_format)
            .with_random_moves(self.shard_moves.0.clone())
            .with_image_log(self.shared.images.clone());
        if let Some(store) = &self.shared.store {
            plan = plan.with_store(store.connect(id));
        }
        let error: Rc<RefCell<Option<ShardError>>> = Rc::default();
        let process = self.sim.start(self.machine(id), shard_count, |reactor| {
            let (plan, error) = (plan.clone(), Rc::clone(&error));
            async move {
                if let Err(failure) = run_shard(reactor, plan).await {
                    error.borrow_mut().get_or_insert(failure);
                }
            }
        });
        let node = self.node(id);
        node.restart_at = None;
        node.process = Some(Process {
            id: process,
            stop,
            is_serving,
            error,
            paused_until: None,
        });
    }

    /// Ends a node's process. A clean stop only begins here.
    pub(super) fn end(&mut self, id: NodeId, ending: Ending) {
        self.reap(id);
        self.log(format_args!("{ending:?} of node {id}"));
        if ending == Ending::Stop {
            if let Some(process) = &self.nodes[&id].process {
                process.stop.set();
            }
            return;
        }
        let process = self.node(id).process.take();
        if ending == Ending::PowerLoss {
            self.sim.power_cut(self.machine(id));
            for history in self.shared.metadata().partitions.values_mut() {
                history.loss.lost(id, DataLoss::Unflushed);
            }
        } else if let Some(process) = process {
            self.sim.kill(process.id);
        }
        self.shared.metadata().node_ended(id);
    }

    pub(super) fn restart_after(&mut self, id: NodeId, delay: Duration) {
        self.node(id).restart_at = Some(self.sim.now() + delay);
    }

    pub(super) fn pause(&mut self, id: NodeId, duration: Duration) {
        self.log(format_args!("pausing node {id} for {duration:?}"));
        let node = self.nodes.get_mut(&id).expect("a planned node");
        if let Some(process) = &mut node.process {
            self.sim.pause(process.id);
            process.paused_until = Some(self.sim.now() + duration);
        }
    }

    pub(super) fn slow_disk(&mut self, id: NodeId, factor: u64, duration: Duration) {
        self.log(format_args!("node {id}'s disk is {factor}x slower"));
        self.sim.set_disk_slowness(self.machine(id), factor);
        self.node(id).slow_until = Some(self.sim.now() + duration);
    }

    pub(super) fn delay_writes(&mut self, id: NodeId, delay: Duration, duration: Duration) {
        self.log(format_args!("node {id}'s writes take {delay:?} longer"));
        let kind = ringlog_io::sim::DiskFault::Write;
        self.sim.delay_disk(self.machine(id), kind, delay);
        self.node(id).slow_until = Some(self.sim.now() + duration);
    }

    pub(super) fn step_clock(&mut self, id: NodeId, step_ms: i64) {
        self.log(format_args!("stepping node {id}'s clock by {step_ms} ms"));
        self.sim.jump_wall_clock(self.machine(id), step_ms);
        self.node(id).clock_offset_ms += step_ms;
        self.clock_offset_ms_max = (self.clock_offset_ms_max).max(self.nodes[&id].clock_offset_ms);
    }

    /// Steps all clocks to the latest time that any has shown. Timeouts and retention use them.
    pub(super) fn align_clocks(&mut self) {
        for id in self.shared.plan.ids() {
            self.step_clock(
                id,
                self.clock_offset_ms_max - self.nodes[&id].clock_offset_ms,
            );
        }
    }

    pub(super) fn block(&mut self, from: MachineId, to: MachineId, duration: Duration) {
        let (source, target) = (from.address(), to.address());
        self.log(format_args!("blocking {source} to {target}: {duration:?}"));
        self.sim.partition_one_way(from, to);
        self.blocked.insert((from, to), self.sim.now() + duration);
    }

    /// Ends all temporary faults now.
    pub(super) fn heal(&mut self) {
        self.log(format_args!("healing"));
        self.end_faults(Monotonic::MAX);
    }

    fn end_faults(&mut self, now: Monotonic) {
        let is_due = |at: &mut Monotonic| *at <= now;
        for (link, _) in self.blocked.extract_if(.., |_, until| is_due(until)) {
            self.sim.heal_one_way(link.0, link.1);
        }
        for id in 1..=self.nodes.len() as NodeId {
            self.reap(id);
            let machine = self.machine(id);
            let node = self.nodes.get_mut(&id).expect("a planned node");
            if node.slow_until.take_if(is_due).is_some() {
                self.sim.set_disk_slowness(machine, 1);
                self.sim.end_disk_delays(machine);
            }
            if let Some(process) = &mut node.process {
                if process.paused_until.take_if(is_due).is_some() {
                    self.sim.resume(process.id);
                }
            } else if node.restart_at.take_if(is_due).is_some() {
                self.start(id);
            }
        }
    }

    /// Notices that a process has exited, which it may do only on request or after a disk error.
    fn reap(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("a planned node");
        let Some(process) = node.process.take_if(|it| !self.sim.is_running(it.id)) else {
            return;
        };
        self.log(format_args!("node {id} exited"));
        self.shared.metadata().node_ended(id);
        if let Some(error) = process
            .error
            .take()
            .filter(|it| *it != ShardError::Interrupted)
        {
            if !self.nodes[&id].may_fail {
                self.shared.fail(format!("node {id} failed: {error}"));
            }
        } else if !process.stop.is_set() {
            self.shared.fail(format!("node {id} exited by itself"));
        }
    }

    /// Runs until `is_done` holds, and returns whether it did so in time and without a violation.
    pub(super) fn run_until(&mut self, limit: Duration, is_done: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.sim.now() + limit;
        while !self.shared.has_failed() {
            if is_done(self) {
                return true;
            }
            if self.sim.now() >= deadline {
                break;
            }
            if self.sim.run_steps(STEPS_PER_ROUND) == 0 {
                self.sim.run_for(Duration::from_millis(1));
            }
            if self.sim.step_count() > STEP_COUNT_MAX {
                let text = format!("the seed has not ended after {STEP_COUNT_MAX} steps");
                self.shared.fail(text);
            }
            drop(self.shared.metadata());
            self.end_faults(self.sim.now());
        }
        false
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        self.run_until(duration, |_| false);
    }

    /// Runs a client, and returns its result unless it exceeds the time limit.
    pub(super) fn run_client<T: 'static, F: Future<Output = T> + 'static>(
        &mut self,
        limit: Duration,
        client: impl Fn(Link) -> F,
    ) -> Option<T> {
        let result = Rc::new(RefCell::new(None));
        let process = self.sim.start(self.client_machine, 1, |reactor| {
            let (future, result) = (client(Link::new(&reactor, &self.shared)), result.clone());
            async move { drop(result.replace(Some(future.await))) }
        });
        self.run_until(limit, |cluster| !cluster.sim.is_running(process));
        self.sim.kill(process);
        result.take()
    }
}
