//! Seeds with tiered topics on a faulty store. `tests/long/sim --tiered` runs more.

use ringlog_simulator::{
    ClusterOptions, Outcome, SeedOptions, Tally, run_cluster_seed, run_seed,
    run_store_operator_seed, run_transaction_seed,
};

use crate::reach;

/// Nearly every tiered seed has this event.
const UPLOADED: &str = "tiering: segment data uploaded";

/// Runs tiered seeds from `first` on until `events` have occurred.
fn assert_reached(first: u64, events: &[&str], run: fn(u64) -> Tally) {
    let seeds = (first..).filter(|seed| seed % 7 >= 5);
    reach(&mut Tally::default(), events, seeds, run);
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

fn check_broker(seed: u64) -> Tally {
    run_single(run_seed, seed, 200)
}

fn check_transactions(seed: u64) -> Tally {
    run_single(run_transaction_seed, seed, 60)
}

fn check_cluster(seed: u64) -> Tally {
    let options = cluster_options(seed, 5);
    let outcome = run_cluster_seed(&options);
    assert_eq!(outcome.violation, None, "{}", options.command());
    outcome.tally
}

#[test]
fn the_invariants_hold_on_one_broker() {
    assert_reached(0, &[UPLOADED], check_broker);
}

/// Seed 19 is the first tiered one with a share group.
#[test]
fn the_invariants_hold_with_transactions_and_share_groups() {
    assert_reached(19, &[UPLOADED], check_transactions);
}

#[test]
fn the_invariants_hold_in_a_cluster() {
    assert_reached(6, &[UPLOADED], check_cluster);
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_every_use_of_remote_records() {
    let search = |events: &[&str], run: fn(u64) -> Tally| {
        let common = [
            "store: ",
            "tiering: segment data downloaded",
            "tiering: remote records read",
            "tiering: partition caught up",
        ];
        assert_reached(0, &[events, &common].concat(), run);
    };
    let lookups = [
        "tiering: remote lookup by time",
        "tiering: live during an outage",
    ];
    search(&lookups, check_broker);
    let reads = [
        "tiering: remote read_committed",
        "tiering: remote share delivery",
    ];
    search(&reads, check_transactions);
    search(&["tiering: replica restarted"], check_cluster);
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
