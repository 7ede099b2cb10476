//! A sample of the seeds with transactions. `tests/long/sim` runs more.

use ringlog::sim::{
    ClusterOptions, Outcome, SeedOptions, Tally, run_cluster_seed, run_transaction_seed,
};

use crate::seeds;

/// Events that occur in each sample.
const COMMON_EVENTS: [&str; 7] = [
    "transaction: committed in the old protocol",
    "transaction: committed in version 2",
    "transaction: abandoned",
    "transaction: late request rejected",
    "transaction: aborted batch skipped",
    "transaction: stable offset checked",
    "transaction: last stable offset reached the high watermark",
];

/// Runs `count` seeds, or those that the environment selects.
fn run_sample(count: u64, run: impl Fn(u64) -> Tally) {
    let seeds = seeds(count);
    let is_range = seeds.end - seeds.start >= count;
    let mut tally = Tally::default();
    seeds.for_each(|seed| tally.merge(&run(seed)));
    for event in COMMON_EVENTS.iter().filter(|_| is_range) {
        let has_occurred = tally.iter().any(|it| it.0 == *event && it.1 > 0);
        assert!(has_occurred, "never occurred: {event}");
    }
}

fn run_single(seed: u64, steps: u64) -> Outcome {
    run_transaction_seed(&SeedOptions {
        steps,
        ..SeedOptions::new(seed)
    })
}

#[test]
fn transactions_are_atomic_on_one_broker() {
    run_sample(3, |seed| {
        let outcome = run_single(seed, 100);
        let command = format!("ringlog sim --transactions --seed {seed} --steps 100");
        assert_eq!(outcome.violation, None, "{command}");
        outcome.tally
    });
}

#[test]
fn transactions_are_atomic_in_a_cluster() {
    run_sample(2, |seed| {
        let mut options = ClusterOptions::new(seed);
        (options.has_transactions, options.steps) = (true, 5);
        let outcome = run_cluster_seed(&options);
        assert_eq!(outcome.violation, None, "{}", options.command());
        outcome.tally
    });
}

/// Seeds 3, 7, 11 and so on have a share group. Cluster seeds run until one has compared replicas
/// of pruned share state.
#[test]
fn a_share_group_finishes_every_record_once() {
    const PRUNED: &str = "queue: replica with pruned share state";
    let single = run_single(3, 100);
    let command = "ringlog sim --transactions --seed 3 --steps 100";
    assert_eq!(single.violation, None, "{command}");
    let mut tally = single.tally;
    for seed in (7..40).step_by(4) {
        let mut options = ClusterOptions::new(seed);
        (options.has_transactions, options.steps) = (true, 5);
        let cluster = run_cluster_seed(&options);
        assert_eq!(cluster.violation, None, "{}", options.command());
        tally.merge(&cluster.tally);
        if tally.iter().any(|it| it.0 == PRUNED && it.1 > 0) {
            break;
        }
    }
    for event in [
        PRUNED,
        "queue: record delivered again",
        "queue: acceptance or rejection confirmed",
        "queue: dead letter with its record",
        "queue: dead letter without a value that was too large",
        "queue: every committed record processed",
    ] {
        let has_occurred = tally.iter().any(|it| it.0 == event && it.1 > 0);
        assert!(has_occurred, "never occurred: {event}");
    }
}

#[test]
fn a_seed_with_transactions_is_deterministic() {
    let hash = |seed| run_single(seed, 30).trace_hash;
    let first = hash(1);
    assert_eq!(hash(1), first);
    assert_ne!(hash(2), first);
}
