//! A sample of seeds, and proof that the checks notice a mirror that ignores a truncation.

use std::rc::Rc;

use ringlog_broker::shard::BrokenReplication;
use ringlog_io::sim::{SimOptions, Simulation};
use ringlog_protocol::types::MirrorStop;

use super::pair::{Pair, Verdict};
use super::run_mirror_seed;
use super::surprises::SURPRISES;
use crate::ClusterOptions;
use crate::directed::assert_detects;

fn violation(seed: u64) -> Option<String> {
    run_mirror_seed(&ClusterOptions {
        steps: 4,
        ..ClusterOptions::new(seed)
    })
    .violation
}

#[test]
fn the_invariants_hold_with_each_surprise() {
    for seed in 0..SURPRISES.len() as u64 {
        assert_eq!(violation(seed), None, "seed {seed}");
    }
}

#[test]
fn ignoring_a_truncation_is_caught() {
    let flag = BrokenReplication::MirrorTrustsSource;
    assert_detects(flag, "Truncated", |seed, broken| {
        let sim = Rc::new(Simulation::new(SimOptions::with_seed(seed)));
        let mut pair = Pair::new(&sim, broken);
        let verdict = truncate_source(&mut pair);
        pair.violation().or(verdict.err())
    });
}

fn truncate_source(pair: &mut Pair) -> Verdict {
    pair.start_source()?;
    pair.create_victim(MirrorStop::Truncated)?;
    pair.start_mirror()?;
    pair.settle()?;
    pair.surprise(MirrorStop::Truncated)?;
    pair.settle()
}

#[test]
fn resuming_on_restored_metadata_keeps_the_promoted_records() {
    assert_eq!(violation(9), None);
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
