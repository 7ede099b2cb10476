//! Searches random seeds of the log's model for each broken rule of durability. The directed tests
//! are in `src/storage/log/tests/broken_rules.rs`, and `break_flags` shows how to run one search.

use std::panic::catch_unwind;

use ringlog_io::sim::FaultPlan;
use ringlog_storage::log::BrokenRule;

use crate::break_flags::chosen;
use crate::log_model::{Emphasis, Ending, run_seed_with};

/// Seeds within which a broken rule must be noticed, and operations of each.
const SEEDS_MAX: u64 = 2_000;
const STEPS: u64 = 300;

/// What shows that a rule is broken soonest.
fn emphasis(rule: BrokenRule) -> Emphasis {
    let none = FaultPlan::none();
    let (ending, faults, unflushed_bytes_max) = match rule {
        BrokenRule::LocksNothing => {
            let slow = FaultPlan {
                slow_disk: 0.3,
                ..none
            };
            (Some(Ending::Kill), Some(slow), None)
        }
        BrokenRule::IgnoresUnflushedLimit => {
            let slow = FaultPlan {
                slow_disk: 0.3,
                ..none
            };
            (Some(Ending::PowerCut), Some(slow), Some(16 << 10))
        }
        BrokenRule::CheckpointsAhead => (Some(Ending::PowerCut), Some(none), None),
        BrokenRule::RetriesFailedFlush => {
            let failing = FaultPlan {
                flush_error: 0.01,
                ..none
            };
            (Some(Ending::PowerCut), Some(failing), None)
        }
        BrokenRule::PassesTheMark => (Some(Ending::PowerCut), Some(none), None),
        _ => (None, None, None),
    };
    Emphasis {
        broken_rule: Some(rule),
        ending,
        faults,
        unflushed_bytes_max,
        is_regular: rule == BrokenRule::PassesTheMark,
    }
}

/// Only directed tests reach these. The model's disk corrupts nothing, and what hides beyond a
/// file's size comes out once in 100,000 of its seeds.
const OUT_OF_REACH: [BrokenRule; 5] = [
    BrokenRule::CutsCorruption,
    BrokenRule::LeavesHiddenBytes,
    BrokenRule::ServesUnchecked,
    BrokenRule::RecyclesWhileRead,
    BrokenRule::BelievesOldBatches,
];

/// Plays a seed, which panics where the rule is noticed.
fn run(seed: u64, emphasis: &Emphasis) {
    run_seed_with(seed, STEPS, false, emphasis);
}

/// Returns a seed that fails.
fn noticed_at(emphasis: &Emphasis) -> Option<u64> {
    (0..SEEDS_MAX).find(|&seed| catch_unwind(|| run(seed, emphasis)).is_err())
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_every_broken_rule() {
    let noticed = chosen(&BrokenRule::ALL)
        .into_iter()
        .filter(|rule| !OUT_OF_REACH.contains(rule))
        .map(|rule| (emphasis(rule), noticed_at(&emphasis(rule))));
    for (emphasis, seed) in noticed {
        let rule = emphasis.broken_rule;
        let seed = seed.unwrap_or_else(|| panic!("not noticed: {rule:?}"));
        // What was noticed is the break, and not what the disk suffers beside it.
        let unbroken = Emphasis {
            broken_rule: None,
            ..emphasis
        };
        let survived = catch_unwind(|| run(seed, &unbroken));
        assert!(survived.is_ok(), "{rule:?}: seed {seed} fails without it");
    }
}
