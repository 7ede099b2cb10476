//! Each rule of durability, broken on purpose: the log's model must notice. How to play one alone
//! is in `break_flags`.

use std::panic::catch_unwind;

use ringlog::io::sim::FaultPlan;
use ringlog::log::BrokenRule;

use crate::break_flags::{chosen, known_seed};
use crate::log_model::{Emphasis, Ending, run_seed_with};

/// Seeds within which a broken rule must be noticed, and operations of each.
const SEEDS_MAX: u64 = 200;
const STEPS: u64 = 300;

/// What shows that a rule is broken soonest.
pub(crate) fn emphasis(rule: BrokenRule) -> Emphasis {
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

/// The file with the tests of a rule that the log's model does not notice. Its disk corrupts
/// nothing, and what hides behind a size comes out once in 100,000 of its seeds.
pub(crate) fn own_test(rule: BrokenRule) -> Option<&'static str> {
    match rule {
        BrokenRule::CutsCorruption => Some("tests/sim/corruption.rs"),
        BrokenRule::LeavesHiddenBytes => Some("tests/sim/two_crashes.rs"),
        BrokenRule::ServesUnchecked => Some("tests/sim/damage.rs"),
        BrokenRule::RecyclesWhileRead => Some("src/storage/log/tests/removal.rs"),
        BrokenRule::BelievesOldBatches => Some("src/storage/log/tests/recycled.rs"),
        _ => None,
    }
}

/// Plays a seed, which panics where the rule is noticed.
pub(crate) fn run(seed: u64, emphasis: &Emphasis) {
    run_seed_with(seed, STEPS, false, emphasis);
}

/// Returns a seed that fails. Tries the one in the table of break flags first.
fn noticed_at(emphasis: &Emphasis) -> Option<u64> {
    let known = emphasis.broken_rule.and_then(known_seed);
    let mut seeds = known.into_iter().chain(0..SEEDS_MAX);
    seeds.find(|&seed| catch_unwind(|| run(seed, emphasis)).is_err())
}

#[test]
fn every_broken_rule_is_noticed() {
    let noticed = chosen(&BrokenRule::ALL)
        .into_iter()
        .filter(|&rule| own_test(rule).is_none())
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
