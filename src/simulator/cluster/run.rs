//! The phases of one seed.

use std::rc::Rc;
use std::time::Duration;

use ringlog_broker::shard::BrokenReplication;
use ringlog_io::sim::{FaultPlan, ProcessId, SimOptions, Simulation};

use super::clients::{read_everything, run_workload};
use super::event::Event;
use super::nodes::{Cluster, Ending};
use super::plan::Plan;
use super::recovery::RECOVERY_TIME_MAX;
use super::shared::Shared;
use super::transactions::Transactions;
use crate::Tally;
use crate::tiering::Store;

/// Automatic elections get this long after the last fault, before an operator requests any.
const OPERATOR_DELAY: Duration = Duration::from_secs(10);

/// What [`run_cluster_seed`] runs.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClusterOptions {
    pub seed: u64,
    /// The number of faults to inject.
    pub steps: u64,
    /// Whether to fill [`ClusterOutcome::trace`].
    pub keep_trace: bool,
    /// Whether to add transactional clients, in place of most of the other topics.
    pub has_transactions: bool,
    /// Whether the balancer runs in `auto`, on at least four brokers, with drains and maintenance.
    pub has_balancer: bool,
    pub(super) broken: Option<BrokenReplication>,
}

impl ClusterOptions {
    pub const STEPS_DEFAULT: u64 = 20;

    pub fn new(seed: u64) -> ClusterOptions {
        ClusterOptions {
            seed,
            steps: ClusterOptions::STEPS_DEFAULT,
            keep_trace: false,
            has_transactions: false,
            has_balancer: false,
            broken: None,
        }
    }

    /// The command that replays the seed.
    pub fn command(&self) -> String {
        let (seed, steps) = (self.seed, self.steps);
        let mode = if self.has_transactions {
            "--cluster --transactions"
        } else {
            "--cluster"
        };
        let balance = if self.has_balancer { " --balance" } else { "" };
        format!("ringlog sim {mode}{balance} --seed {seed} --steps {steps}")
    }
}

/// The result of one seed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterOutcome {
    /// The first invariant that did not hold.
    pub violation: Option<String>,
    /// How often each fault, operation and recovery occurred.
    pub tally: Tally,
    /// Equal in all runs of a seed on one build.
    pub trace_hash: u64,
    /// One line per simulator event.
    pub trace: Option<String>,
    pub simulator_steps: u64,
    pub simulated_nanos: u64,
}

/// Runs one seed until it ends or violates an invariant.
///
/// # Panics
/// If one of the broker's own assertions fails. The seed is written to standard error.
pub fn run_cluster_seed(options: &ClusterOptions) -> ClusterOutcome {
    run_script(
        options,
        |_| (),
        |cluster| cluster.inject_faults(options.steps),
    )
}

/// Runs a seed with a plan that `adjust` has changed, and with `script` as its fault phase.
pub(super) fn run_script(
    options: &ClusterOptions,
    adjust: impl FnOnce(&mut Plan),
    script: impl FnOnce(&mut Cluster),
) -> ClusterOutcome {
    let sim = Simulation::new(SimOptions {
        keep_trace: options.keep_trace,
        ..SimOptions::with_seed(options.seed)
    })
    .with_torn_units();
    let mut plan = Plan::draw(&sim, options.has_transactions, options.has_balancer);
    adjust(&mut plan);
    logging::info!("{plan:?}");
    let store = plan.has_tiering.then(|| Store::new(sim.random("store")));
    let shared = Shared::new(plan, sim.random("cluster"), store);
    let mut cluster = Cluster::new(Rc::new(sim), shared, options.broken);
    let workload = cluster.sim.start(cluster.client_machine, 1, |reactor| {
        run_workload(reactor, Rc::clone(&cluster.shared))
    });
    let transactions = cluster.start_transactions();
    if let Some(store) = &cluster.shared.store {
        let brokers = cluster.shared.plan.brokers();
        store.start_outages(&cluster.sim, cluster.client_machine, &brokers);
    }
    cluster.start_nodes();
    script(&mut cluster);
    cluster.run_healed_phase(workload, transactions.as_ref());
    let mut tally = transactions.map_or_else(|| cluster.shared.tally(), |it| it.tally(&cluster));
    if let Some(store) = &cluster.shared.store {
        store.add_to(&mut tally);
    }
    cluster.shard_moves.add_to(&mut tally);
    ClusterOutcome {
        violation: cluster.shared.violation(),
        tally,
        trace_hash: cluster.sim.trace_hash(),
        trace: cluster.sim.trace_text(),
        simulator_steps: cluster.sim.step_count(),
        simulated_nanos: cluster.sim.now().0,
    }
}

impl Cluster {
    fn start_nodes(&mut self) {
        let shared = Rc::clone(&self.shared);
        if shared.plan.starts_as_single_node {
            self.grow_from_single_node();
        } else {
            for id in shared.plan.ids() {
                self.format(id);
                self.start(id);
            }
        }
    }

    fn inject_faults(&mut self, fault_count: u64) {
        let shared = Rc::clone(&self.shared);
        // In the other seeds, faults also hit the formation of the quorum.
        if !shared.one_in(5) {
            self.eventually(
                |cluster| match cluster.shared.count_of(Event::Acknowledged) {
                    0 => Err("the new cluster has acknowledged nothing".to_owned()),
                    _ => Ok(()),
                },
            );
        }
        self.sim.set_faults(shared.plan.background_faults.clone());
        for _ in 0..fault_count {
            if !shared.has_failed() {
                self.inject_next_fault();
            }
        }
    }

    pub(super) fn read_all_records(&mut self) {
        let has_read = self.run_client(RECOVERY_TIME_MAX, read_everything);
        if has_read.is_none() {
            let text = "the healed cluster did not serve all records";
            self.shared.fail(text.to_owned());
        }
    }

    fn run_healed_phase(&mut self, workload: ProcessId, transactions: Option<&Transactions>) {
        let shared = Rc::clone(&self.shared);
        if shared.has_failed() {
            return;
        }
        self.sim.set_faults(FaultPlan::none());
        self.heal();
        if let Some(store) = &shared.store {
            store.heal();
        }
        if transactions.is_some() || shared.store.is_some() {
            self.align_clocks();
        }
        shared.is_healed.set(true);
        let operator_arrives_at = self.sim.now() + OPERATOR_DELAY;
        self.eventually(|cluster| {
            if cluster.sim.now() >= operator_arrives_at {
                cluster.elect_where_necessary();
                cluster.settle_disputes();
            }
            cluster.check_in_sync()?;
            if cluster.sim.is_running(workload) {
                Err(format!("these clients wait: {:?}", shared.clients.borrow()))
            } else {
                cluster.check_quorum()
            }
        });
        self.read_all_records();
        if let Some(transactions) = transactions {
            self.finish_transactions(transactions);
        }
        self.eventually(|cluster| cluster.check_in_sync().and_then(|()| cluster.check_disks()));
        self.check_candidates();
        self.await_tiering();
        if shared.has_failed() {
            return;
        }
        for (_, history) in shared.metadata().live() {
            shared.count(if history.loss.is_permitted {
                Event::LossPermitted
            } else {
                Event::LossForbidden
            });
        }
        if shared.plan.starts_as_single_node {
            shared.count(Event::Converted);
        }
        for id in shared.plan.ids() {
            self.end(id, Ending::Stop);
        }
        for id in shared.plan.ids() {
            self.end_and_wait(id, Ending::Stop);
        }
    }
}
