//! A sample of the cluster simulation's seeds. `tests/long/sim cluster` runs more.

use ringlog_simulator::{ClusterOptions, run_cluster_seed};

use crate::run_sample;

const SEED_COUNT: u64 = 6;

/// Events that occur in nearly every range of that many seeds.
const COMMON_EVENTS: [&str; 8] = [
    "client: batch retried on another leader",
    "client: read from a follower",
    "client: offset commit checked after failover",
    "cluster: leader changed",
    "cluster: ISR shrank",
    "cluster: ISR expanded",
    "check: replicas identical",
    "check: partition that must lose nothing",
];

#[test]
fn the_invariants_hold_under_every_seed() {
    run_sample(SEED_COUNT, &COMMON_EVENTS, |seed| {
        let options = ClusterOptions::new(seed);
        let outcome = run_cluster_seed(&options);
        assert_eq!(outcome.violation, None, "{}", options.command());
        outcome.tally
    });
}

#[test]
fn a_seed_is_deterministic() {
    let run = |seed| {
        let mut options = ClusterOptions::new(seed);
        options.steps = 6;
        let outcome = run_cluster_seed(&options);
        (outcome.trace_hash, outcome.tally)
    };
    let first = run(1);
    assert_eq!(run(1), first);
    assert_ne!(run(2).0, first.0);
}
