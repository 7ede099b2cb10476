//! Searches random seeds of the broker's simulation for each broken promise, to show that its
//! faults and clients reach them. The directed tests are in `src/simulator/lives/`.
//!
//!     RINGLOG_SIM_BREAK=HidesCuts cargo test --workspace --test sim every_broken -- --ignored

use std::fmt::Debug;

use ringlog_broker::shard::{Broken, BrokenGuarantee};
use ringlog_simulator::{Fault, Invariant, SeedOptions, run_seed};
use ringlog_storage::log::BrokenRule;

/// Seeds within which a broken promise must be noticed, and operations of each.
const SEEDS_MAX: u64 = 1_000;
const STEPS: u64 = 300;

/// The same where others speak first as soon as somebody writes behind what is gone.
const STEPS_FEW: u64 = 60;

/// What a broken promise must be noticed by. In some seeds others speak first.
fn noticing(guarantee: BrokenGuarantee) -> Invariant {
    match guarantee {
        BrokenGuarantee::LosesTheEnd => Invariant::Kept,
        BrokenGuarantee::RepeatsDuplicates | BrokenGuarantee::MovesDuplicates => {
            Invariant::OriginalOffset
        }
        BrokenGuarantee::AcceptsGaps => Invariant::InOrder,
        BrokenGuarantee::MiscountsOffsets => Invariant::Unchanged,
        BrokenGuarantee::NamesNoOffset => Invariant::Answers,
        BrokenGuarantee::RefusesAtRandom => Invariant::NotRefused,
        BrokenGuarantee::TellsOldEnds | BrokenGuarantee::FetchesOldEnds => Invariant::HighWatermark,
        BrokenGuarantee::KeepsDeletedRecords => Invariant::LogStart,
        BrokenGuarantee::KeepsDeletedTopics => Invariant::Topics,
        BrokenGuarantee::ForgetsSettings => Invariant::Settings,
        BrokenGuarantee::ServesUnknownIds => Invariant::DeletedIds,
        BrokenGuarantee::SkipsBatches => Invariant::Contiguous,
        BrokenGuarantee::RepeatsBatches => Invariant::Once,
        BrokenGuarantee::FlipsBits => Invariant::Sent,
        BrokenGuarantee::NeverReadsCold => Invariant::Liveness,
        BrokenGuarantee::EndsByItself => Invariant::Process,
        BrokenGuarantee::HidesCuts => Invariant::NotCutSilently,
        BrokenGuarantee::HidesDamage => Invariant::DamageReported,
    }
}

/// These break flags, or the one among them that `RINGLOG_SIM_BREAK` names.
pub(crate) fn chosen<T: Copy + Debug>(flags: &[T]) -> Vec<T> {
    let Ok(name) = std::env::var("RINGLOG_SIM_BREAK") else {
        return flags.to_vec();
    };
    let rules = BrokenRule::ALL.map(|rule| format!("{rule:?}"));
    let promises = BrokenGuarantee::ALL.map(|guarantee| format!("{guarantee:?}"));
    let is_known = rules.contains(&name) || promises.contains(&name);
    assert!(is_known, "{name} is no BrokenRule and no BrokenPromise");
    let named = flags.iter().copied();
    named.filter(|flag| format!("{flag:?}") == name).collect()
}

/// The first of these seeds in which a broken promise is noticed by what it must be.
fn noticed_at(guarantee: BrokenGuarantee, mut seeds: impl Iterator<Item = u64>) -> Option<u64> {
    seeds.find(|&seed| {
        let options = SeedOptions {
            steps: match guarantee {
                BrokenGuarantee::LosesTheEnd | BrokenGuarantee::HidesCuts => STEPS_FEW,
                _ => STEPS,
            },
            broken: Broken {
                guarantee: Some(guarantee),
                ..Broken::default()
            },
            ..SeedOptions::new(seed)
        };
        let violation = run_seed(&options).violation;
        let violation = violation.filter(|violation| violation.invariant == noticing(guarantee));
        if let Some(violation) = &violation {
            eprintln!("{guarantee:?}: seed {seed}: {violation}");
        }
        violation.is_some()
    })
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_every_broken_promise() {
    let is_missed = |&guarantee: &BrokenGuarantee| noticed_at(guarantee, 0..SEEDS_MAX).is_none();
    let promises = chosen(&BrokenGuarantee::ALL).into_iter();
    let missed: Vec<_> = promises.filter(is_missed).collect();
    assert!(missed.is_empty(), "not noticed: {missed:?}");
}

/// Requires a seed that fails with `rule` broken, and passes otherwise.
fn assert_found(rule: BrokenRule, options: SeedOptions) {
    for rule in chosen(&[rule]) {
        let violation = |seed, rule| {
            let guarantee = None;
            let options = SeedOptions {
                seed,
                broken: Broken {
                    rule,
                    guarantee,
                    ..Broken::default()
                },
                ..options
            };
            run_seed(&options).violation
        };
        let seed = (0..SEEDS_MAX).find(|&seed| violation(seed, Some(rule)).is_some());
        let seed = seed.unwrap_or_else(|| panic!("{rule:?} was not noticed"));
        eprintln!("{rule:?}: seed {seed}");
        assert_eq!(violation(seed, None), None, "seed {seed}");
    }
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_acknowledgements_from_memory() {
    assert_found(BrokenRule::AcknowledgesUnwritten, SeedOptions::new(0));
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_a_flush_that_counts_later_writes() {
    // On a slow disk, more writes are in flight at a power cut.
    let wanted = [Fault::PowerCut, Fault::SlowDisk];
    let others = Fault::ALL.iter().filter(|fault| !wanted.contains(fault));
    let options = SeedOptions {
        steps: 400,
        without: others.copied().collect(),
        ..SeedOptions::new(0)
    };
    assert_found(BrokenRule::FlushCountsLaterWrites, options);
}
