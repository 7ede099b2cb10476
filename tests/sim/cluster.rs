//! A sample of the cluster simulation's seeds. `tests/long/sim cluster` runs more.

use ringlog::sim::{ClusterOptions, Tally, run_cluster_seed};

use crate::seeds;

const SEED_COUNT: u64 = 6;

/// Events that occur in every range of that many seeds.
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
    let seeds = seeds(SEED_COUNT);
    let is_range = seeds.end - seeds.start >= SEED_COUNT;
    let mut tally = Tally::default();
    for options in seeds.map(ClusterOptions::new) {
        let outcome = run_cluster_seed(&options);
        assert_eq!(outcome.violation, None, "{}", options.command());
        tally.merge(&outcome.tally);
    }
    for event in COMMON_EVENTS.iter().filter(|_| is_range) {
        let has_occurred = tally
            .iter()
            .any(|(name, count)| name == *event && count > 0);
        assert!(has_occurred, "never occurred: {event}");
    }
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
