//! Each promise of the broker, broken on purpose: its simulation must notice. Beside the rules of
//! durability in `rules` they make the table "Break flags" in docs/testing.md:
//!
//!     UPDATE=1 cargo test --release --test sim break_flags
//!
//! One alone, with what it is noticed by:
//!
//!     RINGLOG_SIM_BREAK=HidesCuts cargo test --release --test sim every_broken -- --nocapture

use std::fmt::Debug;
use std::panic::catch_unwind;
use std::path::PathBuf;

use ringlog::log::BrokenRule;
use ringlog::shard::{Broken, BrokenPromise};
use ringlog::sim::{Fault, Invariant, SeedOptions, run_seed};

use crate::rules;

/// Seeds within which a broken promise must be noticed, and operations of each.
const SEEDS_MAX: u64 = 1_000;
const STEPS: u64 = 300;

/// The same where others speak first as soon as somebody writes behind what is gone.
const STEPS_FEW: u64 = 60;

/// One in which a loss of power takes what a flush was believed to cover, when this was written:
/// mostly it is enough. So are one in thirty of others with as many operations.
const LOSING_SEED: u64 = 40;
const LOSING_STEPS: u64 = 400;

/// Where the table is, between two lines.
const DOCUMENT: &str = "docs/testing.md";
const BEGIN: &str = "<!-- break flags: UPDATE=1 cargo test --release --test sim break_flags -->";
const END: &str = "<!-- end of break flags -->";

/// What a broken promise must be noticed by. In some seeds others speak first.
fn noticing(promise: BrokenPromise) -> Invariant {
    match promise {
        BrokenPromise::LosesTheEnd => Invariant::Kept,
        BrokenPromise::RepeatsDuplicates | BrokenPromise::MovesDuplicates => {
            Invariant::OriginalOffset
        }
        BrokenPromise::AcceptsGaps => Invariant::InOrder,
        BrokenPromise::MiscountsOffsets => Invariant::Unchanged,
        BrokenPromise::NamesNoOffset => Invariant::Answers,
        BrokenPromise::RefusesAtRandom => Invariant::NotRefused,
        BrokenPromise::TellsOldEnds | BrokenPromise::FetchesOldEnds => Invariant::HighWatermark,
        BrokenPromise::KeepsDeletedRecords => Invariant::LogStart,
        BrokenPromise::KeepsDeletedTopics => Invariant::Topics,
        BrokenPromise::ForgetsSettings => Invariant::Settings,
        BrokenPromise::ServesUnknownIds => Invariant::DeletedIds,
        BrokenPromise::SkipsBatches => Invariant::Contiguous,
        BrokenPromise::RepeatsBatches => Invariant::Once,
        BrokenPromise::FlipsBits => Invariant::Sent,
        BrokenPromise::NeverReadsCold => Invariant::Liveness,
        BrokenPromise::EndsByItself => Invariant::Process,
        BrokenPromise::HidesCuts => Invariant::NotCutSilently,
        BrokenPromise::HidesDamage => Invariant::DamageReported,
    }
}

/// These break flags, or the one among them that `RINGLOG_SIM_BREAK` names.
pub(crate) fn chosen<T: Copy + Debug>(flags: &[T]) -> Vec<T> {
    let Ok(name) = std::env::var("RINGLOG_SIM_BREAK") else {
        return flags.to_vec();
    };
    let rules = BrokenRule::ALL.map(|rule| (format!("{rule:?}"), rules::own_test(rule)));
    let promises = BrokenPromise::ALL.map(|promise| (format!("{promise:?}"), None));
    let mut all = rules.iter().chain(&promises);
    match all.find(|(flag, _)| *flag == name) {
        None => panic!("no break flag is called {name}; they are in {DOCUMENT}"),
        Some((_, Some(file))) => panic!("the tests in {file} break {name}"),
        Some((_, None)) => {}
    }
    let named = flags.iter().copied();
    named.filter(|flag| format!("{flag:?}") == name).collect()
}

/// The first of these seeds in which a broken promise is noticed by what it must be.
fn noticed_at(promise: BrokenPromise, mut seeds: impl Iterator<Item = u64>) -> Option<u64> {
    seeds.find(|&seed| {
        let options = SeedOptions {
            steps: match promise {
                BrokenPromise::LosesTheEnd | BrokenPromise::HidesCuts => STEPS_FEW,
                _ => STEPS,
            },
            broken: Broken {
                promise: Some(promise),
                rule: None,
            },
            ..SeedOptions::new(seed)
        };
        let violation = run_seed(&options).violation;
        let violation = violation.filter(|violation| violation.invariant == noticing(promise));
        if let Some(violation) = &violation {
            eprintln!("{promise:?}: seed {seed}: {violation}");
        }
        violation.is_some()
    })
}

/// The seed of a flag in the table, which was the first when it was written.
pub(crate) fn known_seed(flag: impl Debug) -> Option<u64> {
    let document = std::fs::read_to_string(document()).expect("the document is there");
    let begin = format!("| `{flag:?}` |");
    let row = document.lines().find(|line| line.starts_with(&begin))?;
    row.trim_end_matches([' ', '|'])
        .rsplit(' ')
        .next()?
        .parse()
        .ok()
}

fn document() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(DOCUMENT)
}

/// The known seed comes first: mostly it is enough.
#[test]
fn every_broken_promise_is_noticed() {
    let is_missed = |&promise: &BrokenPromise| {
        let seeds = known_seed(promise).into_iter().chain(0..SEEDS_MAX);
        noticed_at(promise, seeds).is_none()
    };
    let promises = chosen(&BrokenPromise::ALL).into_iter();
    let missed: Vec<_> = promises.filter(is_missed).collect();
    assert!(missed.is_empty(), "not noticed: {missed:?}");
}

/// The canary of losses of power: a flush that counts for what was written after it loses what was
/// acknowledged, and the broker's simulation says so.
#[test]
fn a_flush_that_counts_for_too_much_is_found_out_by_a_loss_of_power() {
    // On a slow disk more is on its way when the power goes.
    let wanted = [Fault::PowerCut, Fault::SlowDisk];
    let others = Fault::ALL.iter().copied();
    let others = others.filter(|fault| !wanted.contains(fault));
    let options = SeedOptions {
        steps: LOSING_STEPS,
        without: others.collect(),
        ..SeedOptions::new(0)
    };
    let broken = Broken {
        rule: Some(BrokenRule::FlushCountsLaterWrites),
        promise: None,
    };
    let violation = |seed, broken| {
        let options = SeedOptions {
            seed,
            broken,
            ..options
        };
        run_seed(&options).violation
    };
    // Records are gone, or an offset has another one since, or a producer's next is out of order.
    let is_noticed = |&seed: &u64| violation(seed, broken).is_some();
    let mut seeds = [LOSING_SEED].into_iter().chain(0..SEEDS_MAX);
    let seed = seeds.find(is_noticed).expect("no seed noticed");
    eprintln!("noticed in seed {seed}");
    assert_eq!(violation(seed, Broken::default()), None, "seed {seed}");
}

/// A checker that no break flag makes speak may have gone deaf.
#[test]
fn every_invariant_has_a_break_flag() {
    let noticed = BrokenPromise::ALL.map(noticing);
    let deaf = Invariant::ALL.iter().find(|i| !noticed.contains(i));
    assert_eq!(deaf, None);
}

/// Returns a rule's row, with the first seed that detects it.
fn rule_row(rule: BrokenRule) -> String {
    if let Some(own_test) = rules::own_test(rule) {
        return format!("| `{rule:?}` | `{own_test}` | each test |\n");
    }
    let emphasis = rules::emphasis(rule);
    let failed = (0..SEEDS_MAX).find(|&seed| {
        let run = || rules::run(seed, &emphasis);
        catch_unwind(run).is_err()
    });
    let seed = failed.unwrap_or_else(|| panic!("{rule:?} is not noticed"));
    format!("| `{rule:?}` | the log's model | {seed} |\n")
}

fn promise_row(promise: BrokenPromise) -> String {
    let seed = noticed_at(promise, 0..SEEDS_MAX);
    let seed = seed.unwrap_or_else(|| panic!("{promise:?} is not noticed"));
    format!(
        "| `{promise:?}` | {} | {seed} |\n",
        noticing(promise).name()
    )
}

/// The table names every flag; with `UPDATE=1` it is written anew, seeds and all.
#[test]
fn the_table_of_break_flags_is_complete() {
    let path = document();
    let document = std::fs::read_to_string(&path).expect("the document is there");
    let (before, rest) = document
        .split_once(BEGIN)
        .expect("the table has a beginning");
    let (table, after) = rest.split_once(END).expect("the table has an end");
    if std::env::var_os("UPDATE").is_some() {
        let rules = BrokenRule::ALL.into_iter().map(rule_row);
        let promises = BrokenPromise::ALL.into_iter().map(promise_row);
        let rows: String = rules.chain(promises).collect();
        let head = "| break flag | what notices it | first seed |\n|---|---|---|\n";
        let updated = format!("{before}{BEGIN}\n\n{head}{rows}\n{END}{after}");
        std::fs::write(&path, updated).expect("the document can be written");
        return;
    }
    let rules = BrokenRule::ALL.map(|rule| format!("| `{rule:?}` |"));
    let promises = BrokenPromise::ALL.map(|promise| format!("| `{promise:?}` |"));
    let all = rules.iter().chain(&promises);
    let missing: Vec<_> = all.filter(|row| !table.contains(*row)).collect();
    assert!(
        missing.is_empty(),
        "UPDATE=1 cargo test --release --test sim: {missing:?}"
    );
}
