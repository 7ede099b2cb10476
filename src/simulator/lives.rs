//! Runs the successive broker incarnations of a seed, and injects their faults.

#[cfg(test)]
mod broken_guarantees;
#[cfg(test)]
pub(super) mod script;
#[cfg(test)]
mod tests;
mod tiering;
mod transactions;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringlog_broker::server::{BrokerPlan, run_shard};
use ringlog_broker::shard::{Broken, BrokenGuarantee, ShardError};
use ringlog_io::StopSignal;
use ringlog_io::sim::{
    FaultCounts, FaultPlan, MachineId, ProcessId, Random, STUCK_DISK_DURATION_MAX, SimOptions,
    Simulation,
};
use ringlog_storage::log::CoveragePoint;

use super::checker::Invariant;
use super::clients::{Cast, inspect, run_clients};
use super::compaction;
use super::damage;
use super::group_plan::GroupsPlan;
use super::ledger::Ledger;
use super::regular::RegularLoad;
use super::run::{Outcome, SeedOptions};
use super::scenario::Scenario;
use super::small_files;
use super::swarm::{Fault, Swarm};
use super::tally::{State, Tally};
use super::tiering::{Store, is_tiered_seed};
use super::transactions::World;
use crate::shard_moves::{FIRST_FOLDING_SEED, ShardMoves};

/// The most simulator steps that any wait may take.
const STEP_COUNT_MAX: u64 = 5_000_000;

/// How long startup, shutdown or the last responses may take, in virtual time.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// The time that clients need, after their connections are reset, to process all responses that
/// they have received.
const CLIENTS_SETTLE: Duration = Duration::from_millis(5);

/// The most broker incarnations of a seed, however little progress its clients make.
const INCARNATIONS_MAX: u64 = 1_000;

/// The most client operations in one incarnation, so that a seed has several.
const INCARNATION_STEPS_MAX: u64 = 80;

/// The most time slices of an incarnation, and the length of each.
const SLICE_COUNT_MAX: u64 = 12;
const SLICE_MS_MAX: u64 = 12;

/// The slowdown of a calm incarnation, which lets checkpoints with intervals of seconds occur.
const CALM_PACE: u32 = 200;

/// One in this many seeds has a second log directory.
const SECOND_DIRECTORY_EVERY: u64 = 3;

/// Each seed runs with one of these values of `fetch.path`.
const FETCH_PATHS: [&str; 4] = ["auto", "sendfile", "splice", "direct"];

/// In one of this many incarnations, the disk fails operations that look up or change file names.
const NAME_ERRORS_EVERY: u64 = 4;

/// The most simulator steps of an incarnation that ends before its broker serves.
const EARLY_STEPS_MAX: u64 = 800;

/// The capacity, in bytes, that makes the disk full. It is less than the disk's contents.
const FULL_DISK_SIZE: u64 = 64 << 10;
const DISK_SIZE: u64 = 64 << 30;

/// How much a wall clock gains or loses at most, in millionths.
const DRIFT_PPM_MAX: u64 = 100_000;

/// The clients of a seed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Workload {
    Records,
    /// Tests turn the broker's verification off to show that the checks notice.
    Transactions {
        verifies_partitions: bool,
    },
}

/// One broker incarnation.
struct Incarnation {
    process: ProcessId,
    stop: StopSignal,
    /// Clients can connect.
    is_serving: Arc<AtomicBool>,
    /// The checker knows that the broker serves.
    is_notified: Cell<bool>,
    /// How each shard ended.
    ends: Rc<RefCell<Vec<Result<(), ShardError>>>>,
    /// The fault counts when the incarnation began.
    faults: FaultCounts,
    /// The count of partitions that had failed to open when the incarnation began.
    offline_count: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ending {
    Stop,
    Kill,
    PowerCut,
}

/// See the module.
pub(super) struct Driver {
    sim: Simulation,
    ledger: Rc<Ledger>,
    transactions: Option<Rc<World>>,
    chaos: Random,
    /// Draws the faults of a second log directory.
    directories: Random,
    /// Draws the corruption of segments.
    corruptions: Random,
    /// Draws the corruption of other files.
    small_files: Random,
    /// Draws the failures of operations on file names.
    names: Random,
    swarm: Swarm,
    shard_moves: ShardMoves,
    pub(super) broken: Broken,
    client_machine: MachineId,
    clients: ProcessId,
    shard_count: u64,
    /// The last incarnation ended with a kill or a power cut.
    was_interrupted: bool,
    is_network_cut: bool,
    is_disk_full: bool,
    /// Operations that were stuck and have ended since: by a power cut, or by themselves.
    once_stuck_count: u64,
}

const BROKER: MachineId = MachineId::FIRST;

/// Returns whether all batches of a seed have one size. Such seeds have no groups or tiering.
fn is_regular(options: &SeedOptions) -> bool {
    options.seed % 4 == 1 && !is_tiered_seed(options.seed) && options.broken == Broken::default()
}

/// Runs with many shards have fewer seeds, so they take the journal's rarest routes more often.
fn draw_regular_load(sim: &Simulation) -> RegularLoad {
    let random = &mut sim.random("regular");
    if sim.seed() >= FIRST_FOLDING_SEED && sim.seed() % 16 == 1 {
        RegularLoad::draw_bulk(random)
    } else {
        RegularLoad::draw(random)
    }
}

fn draw_scenario(
    sim: &Simulation,
    options: &SeedOptions,
    has_second_directory: bool,
    fetch_path: &str,
    mut tiering: Option<&mut Random>,
) -> Scenario {
    let groups = GroupsPlan::draw(options.seed, &mut sim.random("groups"));
    let mut cleaner = compaction::draw_settings(&mut sim.random("compaction"));
    if options.broken != Broken::default() {
        // Each of those flags must be caught by the checks of ordinary topics.
        cleaner.clear();
    }
    if options.broken.rule.is_some() || options.broken.guarantee == Some(BrokenGuarantee::HidesCuts)
    {
        // These flags concern segments, whose faults a journal would mostly repair.
        cleaner.push("shard.journal.bytes=0".to_owned());
    }
    let regular = is_regular(options).then(|| draw_regular_load(sim));
    let mut settings = match regular {
        Some(load) => vec![
            format!("shard.journal.bytes={}", load.ring_size),
            "message.max.bytes=131072".to_owned(),
        ],
        None => cleaner,
    };
    if let Some(route) = regular.and_then(|it| it.route) {
        settings.push(format!("shard.journal.route={route:?}").to_lowercase());
    }
    if let Some(random) = &mut tiering {
        settings.extend(Scenario::draw_tiering_settings(random));
    }
    let random = &mut sim.random("scenario");
    let mut scenario = Scenario::draw(random, has_second_directory, fetch_path, groups, &settings);
    scenario.regular = regular;
    scenario.draw_turnover(&mut sim.random("recycling"));
    if let Some(random) = tiering {
        scenario.draw_tiered_topics(random);
    }
    scenario
}

impl Driver {
    pub(super) fn new(options: &SeedOptions) -> Driver {
        Driver::with_workload(options, Workload::Records)
    }

    pub(super) fn with_workload(options: &SeedOptions, workload: Workload) -> Driver {
        let sim = Simulation::new(SimOptions {
            keep_trace: options.keep_trace,
            step_count_max: STEP_COUNT_MAX,
            ..SimOptions::with_seed(options.seed)
        })
        .with_torn_units();
        let mut directories = sim.random("directories");
        let has_second = directories.below(SECOND_DIRECTORY_EVERY) == 0;
        let fetch_path = FETCH_PATHS[sim.random("fetch path").below(4) as usize];
        // The break flags must be caught by the checks of ordinary topics.
        let is_tiered = is_tiered_seed(options.seed) && options.broken == Broken::default();
        let mut tiering = is_tiered.then(|| sim.random("tiering"));
        let scenario = match workload {
            Workload::Transactions {
                verifies_partitions,
            } => Scenario::draw_with_transactions(
                &mut sim.random("scenario"),
                options.seed,
                has_second,
                fetch_path,
                verifies_partitions,
                tiering.as_mut(),
            ),
            Workload::Records => {
                draw_scenario(&sim, options, has_second, fetch_path, tiering.as_mut())
            }
        };
        if let Some(path) = scenario.second_directory() {
            sim.mount(BROKER, path);
        }
        let ledger = Ledger::new(scenario, sim.random("operations"), tiering.map(Store::new));
        let client_machine = sim.add_machine();
        let plan = ledger.scenario.transactions.clone();
        let world = plan.map(|plan| World::new(plan, ledger.clone(), sim.random("transactions")));
        let clients = match &world {
            Some(world) => sim.start(client_machine, 1, |reactor| {
                transactions::run_clients(reactor, Rc::clone(&ledger), Rc::clone(world))
            }),
            None => sim.start(client_machine, 1, |reactor| {
                run_clients(Cast::new(reactor, Rc::clone(&ledger)))
            }),
        };
        Driver {
            transactions: world,
            chaos: sim.random("chaos"),
            directories,
            corruptions: sim.random("damages"),
            small_files: sim.random("small files"),
            names: sim.random("names"),
            swarm: Swarm::draw(&mut sim.random("swarm"), options.without),
            sim,
            ledger,
            broken: options.broken,
            shard_moves: ShardMoves::of_seed(options.seed),
            client_machine,
            clients,
            shard_count: 0,
            was_interrupted: false,
            is_network_cut: false,
            is_disk_full: false,
            once_stuck_count: 0,
        }
    }

    /// Runs incarnations until the clients have done `steps` operations, and then the final checks.
    pub(super) fn run(&mut self, steps: u64) {
        self.start_store_outages();
        for _ in 0..INCARNATIONS_MAX {
            if self.ledger.steps() >= steps || self.ledger.is_violated() {
                break;
            }
            self.live(steps);
        }
        self.sim.set_faults(FaultPlan::none());
        if self.is_stuck() {
            // Let all stuck disk operations end.
            self.sim.run_for(STUCK_DISK_DURATION_MAX);
            self.once_stuck_count = self.sim.fault_counts().stuck_operations;
        }
        for _ in 0..2 {
            if !self.ledger.is_violated() {
                self.last_incarnation();
            }
        }
    }

    fn tally(&self) -> Tally {
        let mut tally = self.workload_tally();
        self.shard_moves.add_to(&mut tally);
        if let Some(store) = self.store() {
            store.add_to(&mut tally);
        }
        tally
    }

    fn workload_tally(&self) -> Tally {
        if let Some(world) = &self.transactions {
            let mut tally = world.tally();
            tally.add_disk_faults(&self.sim.fault_counts());
            return tally;
        }
        let mut tally = self.ledger.tally();
        tally.add_faults(&self.sim.fault_counts());
        tally.add_coverage(&self.ledger.coverage);
        tally
    }

    pub(super) fn outcome(&self) -> Outcome {
        Outcome {
            violation: self.ledger.violation(),
            faults: self.swarm.faults(),
            tally: self.tally(),
            trace_hash: self.sim.trace_hash(),
            trace: self.sim.trace_text(),
            steps: self.ledger.steps(),
            lives: self.ledger.incarnation.get(),
            world_steps: self.sim.step_count(),
            virtual_nanos: self.sim.now().0,
        }
    }

    fn live(&mut self, steps: u64) {
        let mut plan = self.swarm.plan(&mut self.chaos);
        if self.names.below(NAME_ERRORS_EVERY) == 0 && self.swarm.has(Fault::NameError) {
            plan.name_error = 0.01;
        }
        self.fail_second_directory(&mut plan);
        self.sim.set_faults(plan);
        if self.chaos.coin() && self.swarm.has(Fault::SlowDisk) {
            self.slow_disk();
        }
        // A log needs several segments before it loses one.
        let (calm_lives, length) = if self.ledger.scenario.has_turnover() {
            (3, 3)
        } else {
            (1, 1)
        };
        let is_calm = self.chaos.below(5) < calm_lives;
        let pace = if is_calm { CALM_PACE } else { 1 };
        self.ledger.pace.set(self.ledger.scenario.pace(pace));
        let incarnation = self.start();
        let ending = match self.chaos.below(6) {
            1..=3 if self.swarm.has(Fault::Kill) => Ending::Kill,
            4.. if self.swarm.has(Fault::PowerCut) => Ending::PowerCut,
            _ => Ending::Stop,
        };
        if self.chaos.below(5) == 0 {
            let count = self.chaos.below(EARLY_STEPS_MAX);
            self.go_on(&incarnation, count, Duration::from_secs(1), |_| false);
        } else {
            self.go_on(
                &incarnation,
                STEP_COUNT_MAX,
                WAIT_MAX,
                Incarnation::is_serving,
            );
            let slices = self.chaos.below(SLICE_COUNT_MAX);
            let most = INCARNATION_STEPS_MAX * self.ledger.pace.get().min(2) as u64;
            let until = steps.min(self.ledger.steps() + most * length);
            for _ in 0..slices {
                let slice = Duration::from_micros(self.chaos.below(SLICE_MS_MAX * 1_000));
                let slice = slice * self.ledger.pace.get();
                self.go_on(&incarnation, STEP_COUNT_MAX, slice, |_| false);
                if !self.sim.is_running(incarnation.process) || self.ledger.steps() >= until {
                    break;
                }
                self.disturb(&incarnation);
            }
        }
        if ending != Ending::Stop && incarnation.is_serving() {
            compaction::crash_point((&self.sim, BROKER), &self.ledger, |count| {
                self.go_on(&incarnation, count, Duration::from_secs(1), |_| false);
                self.sim.is_running(incarnation.process)
            });
        }
        self.end(&incarnation, ending);
        self.damage();
        if self.swarm.has(Fault::SmallFileRot) && self.small_files.coin() {
            let random = &mut self.small_files;
            small_files::rot((&self.sim, BROKER), &self.ledger, random);
        }
    }

    /// Corrupts data on the disk, if the seed has such faults.
    fn damage(&mut self) {
        if let Some(fault) = self.swarm.damage(&mut self.corruptions) {
            let random = &mut self.corruptions;
            damage::strike((&self.sim, BROKER), &self.ledger, random, fault);
        }
    }

    /// In half of the incarnations, confines errors to the second of two log directories and makes
    /// them frequent.
    fn fail_second_directory(&mut self, plan: &mut FaultPlan) {
        let second = self.ledger.scenario.second_directory();
        let Some(second) = second.filter(|_| self.directories.coin()) else {
            return;
        };
        plan.disk_errors_below = Some(second.to_owned());
        match self.directories.below(4) {
            0 if self.swarm.has(Fault::FlushError) => plan.flush_error = 0.03,
            1 if self.swarm.has(Fault::WriteError) => plan.write_error = 0.03,
            2 if self.swarm.has(Fault::ReadError) => plan.read_error = 0.1,
            3 if self.swarm.has(Fault::NameError) => plan.name_error = 0.05,
            _ => {}
        }
    }

    /// Runs an incarnation without faults, in which all clients finish and everything is inspected.
    fn last_incarnation(&mut self) {
        self.ledger.pace.set(1);
        // Clients must finish even while the store is down.
        let has_outage = !self.ledger.is_over.get() && self.may_begin_store_outage();
        let incarnation = self.start();
        self.ledger.is_over.set(true);
        let ledger = Rc::clone(&self.ledger);
        self.go_on(&incarnation, STEP_COUNT_MAX, WAIT_MAX, |_| {
            ledger.clients().is_empty()
        });
        if !self.sim.is_running(incarnation.process) {
            self.ended_by_itself(&incarnation);
            // Even an exit with a valid cause is a violation, because nothing was inspected.
            return ledger
                .violated(Invariant::Process.broken("the broker exited after faults stopped"));
        }
        if !ledger.clients().is_empty() {
            let clients = ledger.clients();
            ledger.violated(Invariant::Liveness.broken(format!(
                "these clients did not finish after faults stopped: {clients:?}"
            )));
        }
        self.heal_store(&incarnation, has_outage);
        let is_inspected = Rc::new(Cell::new(false));
        let (told, cast) = (Rc::clone(&is_inspected), Rc::clone(&self.ledger));
        let world = self.transactions.clone();
        self.sim.start(self.client_machine, 1, move |reactor| {
            let (told, cast) = (Rc::clone(&told), Cast::new(reactor, Rc::clone(&cast)));
            let world = world.clone();
            async move {
                match world {
                    Some(world) => super::transactions::inspect(cast.reactor, world).await,
                    None => inspect(cast).await,
                }
                told.set(true);
            }
        });
        self.go_on(&incarnation, STEP_COUNT_MAX, WAIT_MAX, |_| {
            is_inspected.get()
        });
        if !is_inspected.get() {
            ledger.violated(
                Invariant::Liveness.broken("some records could not be read after faults stopped"),
            );
        }
        self.await_tiering(&incarnation);
        self.end(&incarnation, Ending::Stop);
    }

    fn start(&mut self) -> Incarnation {
        let most = self.ledger.scenario.shard_count_max;
        let shard_count = self.chaos.between(1, most) + self.shard_moves.extra_shard_count();
        if self.shard_count != 0 && self.shard_count != shard_count {
            self.ledger.reached(State::ShardsChanged);
        }
        self.shard_count = shard_count;
        self.ledger
            .incarnation
            .set(self.ledger.incarnation.get() + 1);
        self.ledger.groups.borrow_mut().broker_starts();
        if self.ledger.has_corruption() {
            // Afterwards, no client reports records that this recovery may truncate.
            self.settle_clients();
        }
        let stop = StopSignal::new();
        let is_serving = Arc::new(AtomicBool::new(false));
        let reported = Arc::clone(&is_serving);
        let report = move |result: Result<_, ShardError>| {
            reported.store(result.is_ok(), Ordering::Relaxed);
        };
        let config = self.ledger.scenario.config.clone();
        let plan = BrokerPlan::new(config, shard_count as usize, stop.clone(), Arc::new(report));
        let plan = plan.instrumented(self.broken, self.ledger.coverage.clone());
        let mut plan = plan.with_random_moves(self.shard_moves.0.clone());
        if let Some(store) = self.store() {
            plan = plan.with_store(store.connect(self.ledger.scenario.config.node_id));
        }
        let ends: Rc<RefCell<Vec<_>>> = Rc::default();
        let ended = Rc::clone(&ends);
        let faults = self.sim.fault_counts();
        logging::debug!("{} ns: starting {shard_count} shards", self.sim.now().0);
        let process = self.sim.start(BROKER, shard_count as usize, |reactor| {
            let (plan, ended) = (plan.clone(), Rc::clone(&ended));
            async move {
                let end = run_shard(reactor, plan).await;
                ended.borrow_mut().push(end);
            }
        });
        Incarnation {
            process,
            stop,
            is_serving,
            is_notified: Cell::new(false),
            ends,
            faults,
            offline_count: self.ledger.coverage.count(CoveragePoint::PartitionOffline),
        }
    }

    /// Runs the simulation until `condition` holds, the broker exits, a violation occurs, or the
    /// limit of steps or time is reached.
    fn go_on(
        &self,
        incarnation: &Incarnation,
        count: u64,
        time: Duration,
        condition: impl Fn(&Incarnation) -> bool,
    ) {
        let until = self.sim.now() + time;
        for _ in 0..count {
            let is_done = condition(incarnation)
                || !self.sim.is_running(incarnation.process)
                || self.ledger.is_violated()
                || self.sim.now() >= until;
            if is_done || !self.sim.step() {
                return;
            }
            if incarnation.is_serving() && !incarnation.is_notified.replace(true) {
                self.serves(incarnation);
            }
        }
    }

    /// Records that a broker has begun to serve, which is brief if it was stopped meanwhile.
    fn serves(&self, incarnation: &Incarnation) {
        let offline_count = self.ledger.coverage.count(CoveragePoint::PartitionOffline);
        self.ledger
            .opened(offline_count == incarnation.offline_count);
        if incarnation.stop.is_set() {
            self.ledger.broker_leaves(self.sim.now());
        }
        logging::debug!("{} ns: serving", self.sim.now().0);
    }

    /// Injects or heals a fault between two slices of an incarnation.
    fn disturb(&mut self, incarnation: &Incarnation) {
        self.record_disk(incarnation);
        if self.is_network_cut && self.chaos.coin() {
            self.heal();
        }
        if self.is_disk_full && self.chaos.coin() {
            self.free_disk();
        }
        let drawn = self.chaos.below(24);
        let fault = match drawn {
            0..=2 => Fault::ConnectionReset,
            3..=5 => Fault::NetworkCut,
            6 | 7 => Fault::Pause,
            8 | 9 => Fault::SlowDisk,
            10 => Fault::ClockJump,
            11 => Fault::ClockDrift,
            12 => Fault::FullDisk,
            13 => Fault::HalfOpen,
            14 => return self.damage(),
            _ => return,
        };
        if self.swarm.has(fault) {
            self.befall(incarnation, fault);
        }
    }

    fn befall(&mut self, incarnation: &Incarnation, fault: Fault) {
        match fault {
            Fault::ConnectionReset => self.sim.reset_connections(self.clients),
            Fault::NetworkCut => {
                self.ledger.reached(State::NetworkCut);
                self.is_network_cut = true;
                match self.chaos.below(3) {
                    0 => self.sim.partition(BROKER, self.client_machine),
                    1 => self.sim.partition_one_way(BROKER, self.client_machine),
                    _ => self.sim.partition_one_way(self.client_machine, BROKER),
                }
            }
            Fault::Pause => {
                self.ledger.reached(State::BrokerPaused);
                self.sim.pause(incarnation.process);
                let pause = Duration::from_millis(self.chaos.below(400));
                self.go_on(incarnation, STEP_COUNT_MAX, pause, |_| false);
                self.sim.resume(incarnation.process);
            }
            Fault::SlowDisk => self.slow_disk(),
            Fault::ClockJump => {
                let milliseconds = self.chaos.below(4_000) as i64 - 2_000;
                self.sim.jump_wall_clock(BROKER, milliseconds);
            }
            Fault::ClockDrift => {
                let ppm = self.chaos.below(2 * DRIFT_PPM_MAX) as i64;
                let ppm = ppm - DRIFT_PPM_MAX as i64;
                self.sim.drift_wall_clock(BROKER, ppm);
            }
            Fault::FullDisk => {
                self.ledger.reached(State::DiskFull);
                self.is_disk_full = true;
                self.sim.set_disk_capacity(BROKER, FULL_DISK_SIZE);
            }
            Fault::HalfOpen => self.sim.forget_a_connection(self.clients),
            other => unreachable!("{other} does not befall a life at one moment"),
        }
    }

    fn slow_disk(&mut self) {
        self.ledger.reached(State::DiskSlow);
        let factor = 1 << self.chaos.below(7);
        self.sim.set_disk_slowness(BROKER, factor);
    }

    fn free_disk(&mut self) {
        self.is_disk_full = false;
        self.sim.set_disk_capacity(BROKER, DISK_SIZE);
    }

    fn heal(&mut self) {
        self.is_network_cut = false;
        self.sim.heal(BROKER, self.client_machine);
    }

    fn end(&mut self, incarnation: &Incarnation, ending: Ending) {
        logging::debug!("{} ns: {ending:?}", self.sim.now().0);
        self.heal();
        self.sim.set_disk_slowness(BROKER, 1);
        let was_serving = incarnation.is_serving();
        // Clients can do nothing while shutdown waits for a hung disk.
        self.ledger.broker_leaves(self.sim.now());
        match ending {
            _ if !self.sim.is_running(incarnation.process) => self.ended_by_itself(incarnation),
            Ending::Stop => self.stop(incarnation),
            Ending::Kill | Ending::PowerCut => {
                if !was_serving && self.was_interrupted {
                    self.ledger.reached(State::RecoveryInsideRecovery);
                }
                self.was_interrupted = true;
                if ending == Ending::Kill {
                    self.sim.kill(incarnation.process);
                }
            }
        }
        self.free_disk();
        self.record_disk(incarnation);
        let flush_errors = self.sim.fault_counts().flush_errors - incarnation.faults.flush_errors
            + self.sim.take_failed_durable_writes();
        // Data that a failed flush has dropped stays readable but never becomes durable. Only a
        // reboot shows what the disk has.
        if ending == Ending::PowerCut || flush_errors > 0 {
            self.power_cut();
        }
    }

    fn power_cut(&mut self) {
        self.once_stuck_count = self.sim.fault_counts().stuck_operations;
        self.sim.power_cut(BROKER);
        self.settle_clients();
        self.ledger.power_cut();
    }

    /// Lets the clients process the responses that they have. No more arrive from the last broker.
    fn settle_clients(&self) {
        self.sim.reset_connections(self.clients);
        self.sim.run_for(CLIENTS_SETTLE);
    }

    fn stop(&mut self, incarnation: &Incarnation) {
        incarnation.stop.set();
        self.go_on(incarnation, STEP_COUNT_MAX, WAIT_MAX, |_| false);
        if self.sim.is_running(incarnation.process) {
            self.ledger
                .violated(Invariant::Process.broken("the broker did not shut down"));
            return;
        }
        self.ended_by_itself(incarnation);
    }

    /// Checks a broker that has exited. Only its disk may have made it fail.
    fn ended_by_itself(&mut self, incarnation: &Incarnation) {
        let failure = incarnation
            .ends
            .borrow()
            .iter()
            .find_map(|end| end.clone().err());
        self.was_interrupted = failure.is_some();
        let Some(failure) = failure else {
            if incarnation.stop.is_set() {
                self.ledger.reached(State::CleanRestart);
            } else if !self.ledger.is_violated() {
                self.ledger
                    .violated(Invariant::Process.broken("the broker exited without being stopped"));
            }
            return;
        };
        if !self.has_disk_failed(incarnation) {
            self.ledger.violated(
                Invariant::Process
                    .broken(format!("the broker failed on a healthy disk: {failure}")),
            );
        }
        self.ledger.reached(if incarnation.is_serving() {
            State::EndedByDisk
        } else {
            State::StartFailed
        });
    }

    fn has_disk_failed(&self, incarnation: &Incarnation) -> bool {
        let errors = |counts: &FaultCounts| {
            let of_files = counts.read_errors + counts.write_errors + counts.flush_errors;
            of_files + counts.name_errors + counts.no_space
        };
        errors(&self.sim.fault_counts()) > errors(&incarnation.faults) || self.is_stuck()
    }

    /// Returns whether an abandoned disk operation may still be in progress.
    fn is_stuck(&self) -> bool {
        self.sim.fault_counts().stuck_operations > self.once_stuck_count
    }

    fn record_disk(&self, incarnation: &Incarnation) {
        if self.sim.fault_counts().flush_errors > incarnation.faults.flush_errors {
            self.ledger.is_disk_suspect.set(true);
        }
    }
}

impl Incarnation {
    fn is_serving(&self) -> bool {
        self.is_serving.load(Ordering::Relaxed)
    }
}
