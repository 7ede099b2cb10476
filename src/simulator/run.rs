//! Runs one seed and returns its outcome.

use ringlog_broker::shard::Broken;
use ringlog_io::sim::Random;

use super::checker::Violation;
use super::lives::{Driver, Workload};
use super::swarm::{Fault, FaultSet, Swarm};
use super::tally::Tally;

/// The options of one run.
#[derive(Clone, Copy, Debug)]
pub struct SeedOptions {
    pub seed: u64,
    /// The number of client operations after which the seed ends.
    pub steps: u64,
    /// Whether to fill [`Outcome::trace`].
    pub keep_trace: bool,
    /// Faults that are left out.
    pub without: FaultSet,
    /// The bugs to inject into the broker, to test the checkers.
    pub broken: Broken,
}

impl SeedOptions {
    /// The default number of client operations in a seed.
    pub const STEPS_DEFAULT: u64 = 600;

    pub fn new(seed: u64) -> SeedOptions {
        SeedOptions {
            seed,
            steps: SeedOptions::STEPS_DEFAULT,
            keep_trace: false,
            without: FaultSet::EMPTY,
            broken: Broken::default(),
        }
    }

    /// Returns the command line that reproduces the seed.
    pub fn command(&self) -> String {
        let (seed, steps) = (self.seed, self.steps);
        let without: Vec<&str> = self.without.iter().map(Fault::name).collect();
        let mut command = format!("ringlog sim --seed {seed} --steps {steps}");
        if !without.is_empty() {
            command += &format!(" --without {}", without.join(","));
        }
        command
    }
}

/// The result of a seed.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The violated invariant, and what was observed.
    pub violation: Option<Violation>,
    /// The faults that the seed has drawn.
    pub faults: FaultSet,
    pub tally: Tally,
    /// Identical for two runs of one seed.
    pub trace_hash: u64,
    /// One line per event, if the trace was kept.
    pub trace: Option<String>,
    /// The number of client operations.
    pub steps: u64,
    /// The number of broker incarnations.
    pub lives: u64,
    /// Steps of the simulated world.
    pub world_steps: u64,
    /// The simulated duration, in nanoseconds.
    pub virtual_nanos: u64,
}

/// The faults that a seed draws.
pub fn faults_of(options: &SeedOptions) -> FaultSet {
    let mut random = Random::stream(options.seed, "swarm", u64::MAX);
    Swarm::draw(&mut random, options.without).faults()
}

/// Runs a seed. The first violation ends it.
///
/// # Panics
/// If one of the broker's own assertions fails. The seed is written to standard error.
pub fn run_seed(options: &SeedOptions) -> Outcome {
    let mut driver = Driver::new(options);
    driver.run(options.steps);
    driver.outcome()
}

/// Like [`run_seed`], with transactional clients in place of the others. A step is a transaction.
///
/// # Panics
/// If one of the broker's own assertions fails. The seed is written to standard error.
pub fn run_transaction_seed(options: &SeedOptions) -> Outcome {
    let workload = Workload::Transactions {
        verifies_partitions: true,
    };
    let mut driver = Driver::with_workload(options, workload);
    driver.run(options.steps);
    driver.outcome()
}
