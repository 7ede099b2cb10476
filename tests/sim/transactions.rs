//! A sample of the seeds with transactions. `tests/long/sim` runs more.

use ringlog_simulator::{
    ClusterOptions, Outcome, SeedOptions, Tally, run_cluster_seed, run_transaction_seed,
};

use crate::{reach, run_sample};

/// Events that occur in nearly every sample.
const COMMON_EVENTS: [&str; 7] = [
    "transaction: committed in the old protocol",
    "transaction: committed in version 2",
    "transaction: abandoned",
    "transaction: late request rejected",
    "transaction: aborted batch skipped",
    "transaction: stable offset checked",
    "transaction: last stable offset reached the high watermark",
];

fn run_single(seed: u64, steps: u64) -> Outcome {
    run_transaction_seed(&SeedOptions {
        steps,
        ..SeedOptions::new(seed)
    })
}

fn check_single(seed: u64) -> Tally {
    let outcome = run_single(seed, 100);
    let command = format!("ringlog sim --transactions --seed {seed} --steps 100");
    assert_eq!(outcome.violation, None, "{command}");
    outcome.tally
}

fn check_cluster(seed: u64) -> Tally {
    let mut options = ClusterOptions::new(seed);
    (options.has_transactions, options.steps) = (true, 5);
    let outcome = run_cluster_seed(&options);
    assert_eq!(outcome.violation, None, "{}", options.command());
    outcome.tally
}

#[test]
fn transactions_are_atomic_on_one_broker() {
    run_sample(3, &COMMON_EVENTS, check_single);
}

#[test]
fn transactions_are_atomic_in_a_cluster() {
    run_sample(2, &COMMON_EVENTS, check_cluster);
}

/// Returns the seeds that have a share group, from `first` on.
fn share_seeds(first: u64) -> impl Iterator<Item = u64> {
    (first..).filter(|seed| seed % 4 == 3)
}

#[test]
fn a_share_group_finishes_every_record_once() {
    let mut tally = check_single(3);
    tally.merge(&check_cluster(7));
    let events = [
        "queue: record delivered again",
        "queue: acceptance or rejection confirmed",
        "queue: every committed record processed",
    ];
    reach(&mut tally, &events, share_seeds(8), check_single);
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_pruned_share_state_and_dead_letters() {
    let events = [
        "queue: replica with pruned share state",
        "queue: dead letter with its record",
        "queue: dead letter without a value that was too large",
    ];
    reach(
        &mut Tally::default(),
        &events,
        share_seeds(0),
        check_cluster,
    );
}

#[test]
fn a_seed_with_transactions_is_deterministic() {
    let hash = |seed| run_single(seed, 30).trace_hash;
    let first = hash(1);
    assert_eq!(hash(1), first);
    assert_ne!(hash(2), first);
}

/// The seed limits downloads to 128 KiB/s, so the final reads wait for up to a second at a time.
#[test]
#[ignore = "takes over a minute"]
fn throttled_remote_records_are_read_after_the_faults() {
    let mut options = ClusterOptions::new(258);
    options.has_transactions = true;
    assert_eq!(run_cluster_seed(&options).violation, None);
}
