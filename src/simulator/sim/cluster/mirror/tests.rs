//! A sample of seeds, and proof that the checks notice a mirror that ignores a truncation.

use ringlog_broker::shard::BrokenReplication;

use super::run_mirror_seed;
use super::surprises::SURPRISES;
use crate::sim::ClusterOptions;

fn violation(seed: u64, broken: Option<BrokenReplication>) -> Option<String> {
    run_mirror_seed(&ClusterOptions {
        steps: 4,
        broken,
        ..ClusterOptions::new(seed)
    })
    .violation
}

#[test]
fn the_invariants_hold_with_each_surprise() {
    for seed in 0..SURPRISES.len() as u64 {
        assert_eq!(violation(seed, None), None, "seed {seed}");
    }
}

#[test]
fn ignoring_a_truncation_is_caught() {
    let violation = violation(0, Some(BrokenReplication::MirrorTrustsSource)).unwrap();
    assert!(violation.contains("Truncated"), "{violation}");
}

#[test]
fn resuming_on_restored_metadata_keeps_the_promoted_records() {
    assert_eq!(violation(9, None), None);
}

/// In 1950 the source has records above its high watermark. In 2426 a topic is copied again.
#[test]
fn seeds_that_have_failed_pass() {
    for seed in [37, 66, 277, 287, 704, 1950, 2426] {
        let options = ClusterOptions {
            steps: 20,
            ..ClusterOptions::new(seed)
        };
        assert_eq!(run_mirror_seed(&options).violation, None, "seed {seed}");
    }
}
