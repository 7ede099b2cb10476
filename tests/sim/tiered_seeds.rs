//! Seeds with tiered topics on a faulty store. `tests/long/sim --tiered` runs more.

use ringlog::sim::{
    ClusterOptions, Outcome, SeedOptions, Tally, run_cluster_seed, run_seed,
    run_store_operator_seed, run_transaction_seed,
};

/// Seeds that a test runs at most until all of its events have occurred.
const SEED_COUNT_MAX: usize = 20;

const COMMON_EVENTS: [&str; 4] = [
    "tiering: segment data uploaded",
    "tiering: segment data downloaded",
    "tiering: remote records read",
    "tiering: partition caught up",
];

/// Runs `known_seed` and then other tiered seeds, until `events` and a store fault have occurred.
/// The known seed saves the search; a change to the simulator may call for another one.
fn assert_reached(known_seed: u64, events: &[&str], run: impl Fn(u64) -> Tally) {
    let others = (0..).filter(|seed| seed % 7 >= 5).take(SEED_COUNT_MAX);
    let mut missing = [&COMMON_EVENTS[..], &["store: "], events].concat();
    for seed in [known_seed].into_iter().chain(others) {
        for (name, _) in run(seed).iter().filter(|(_, count)| *count > 0) {
            missing.retain(|event| !name.starts_with(event));
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("never occurred: {missing:?}");
}

fn run_single(run: fn(&SeedOptions) -> Outcome, seed: u64, steps: u64) -> Tally {
    let outcome = run(&SeedOptions {
        steps,
        ..SeedOptions::new(seed)
    });
    assert_eq!(outcome.violation, None, "seed {seed}, {steps} steps");
    outcome.tally
}

fn cluster_options(seed: u64, steps: u64) -> ClusterOptions {
    let mut options = ClusterOptions::new(seed);
    options.steps = steps;
    options
}

#[test]
fn one_broker_serves_remote_records() {
    let events = [
        "tiering: remote lookup by time",
        "tiering: live during an outage",
    ];
    assert_reached(5, &events, |seed| run_single(run_seed, seed, 200));
}

#[test]
fn transactions_and_share_groups_read_remote_records() {
    let events = [
        "tiering: remote read_committed",
        "tiering: remote share delivery",
    ];
    assert_reached(19, &events, |seed| {
        run_single(run_transaction_seed, seed, 60)
    });
}

#[test]
fn a_cluster_restarts_replicas_from_the_store() {
    assert_reached(6, &["tiering: replica restarted"], |seed| {
        let options = cluster_options(seed, 5);
        let outcome = run_cluster_seed(&options);
        assert_eq!(outcome.violation, None, "{}", options.command());
        outcome.tally
    });
}

/// In seed 47 a corrupt download precedes the last read, and seed 5 has a long remote log.
#[test]
fn seeds_that_once_failed_pass() {
    run_single(run_seed, 47, 600);
    run_single(run_transaction_seed, 5, 600);
}

/// `broker` checks this for one broker, with the tiered seeds 5 and 6.
#[test]
fn a_tiered_cluster_seed_is_deterministic() {
    let run = || {
        let outcome = run_cluster_seed(&cluster_options(5, 1));
        (outcome.trace_hash, outcome.tally)
    };
    assert_eq!(run(), run());
}

/// `RINGLOG_OPERATOR_SEEDS=FIRST..END` selects other seeds.
#[test]
fn the_store_operator_loses_no_record() {
    let seeds = std::env::var("RINGLOG_OPERATOR_SEEDS").unwrap_or_else(|_| "0..6".to_owned());
    let (first, end) = seeds.split_once("..").expect("FIRST..END");
    if let Ok(filter) = std::env::var("RINGLOG_LOG") {
        let _ = tracing_subscriber::fmt().with_env_filter(filter).try_init();
    }
    let fails = |seed: &u64| std::panic::catch_unwind(|| run_store_operator_seed(*seed)).is_err();
    let failed = Vec::from_iter((first.parse().unwrap()..end.parse().unwrap()).filter(fails));
    assert!(failed.is_empty(), "seeds {failed:?} failed");
}
