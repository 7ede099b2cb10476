//! The checks of the compacted topic pass on a correct broker and fail on a broken one.

use ringlog_runtime::io::sim::{SimOptions, Simulation};
use ringlog_storage::log::BrokenCleaning;

use super::checker::{Checker, Entry};
use super::draw_settings;
use crate::sim::lives::Driver;
use crate::sim::{Invariant, Outcome, SeedOptions, Tally};

/// Returns the seeds that have a compacted topic.
fn seeds() -> impl Iterator<Item = u64> {
    (0..).filter(|&seed| {
        let sim = Simulation::new(SimOptions::with_seed(seed));
        !draw_settings(&mut sim.random("compaction")).is_empty()
    })
}

fn run(seed: u64, broken: Option<BrokenCleaning>) -> Outcome {
    let mut driver = Driver::new(&SeedOptions::new(seed));
    driver.broken_cleaning = broken;
    driver.run(SeedOptions::STEPS_DEFAULT);
    driver.outcome()
}

#[test]
fn latest_values_survive_crashes_during_cleaning() {
    let mut tally = Tally::new();
    for seed in seeds().take(8) {
        let outcome = run(seed, None);
        assert_eq!(outcome.violation, None, "seed {seed}");
        tally.merge(&outcome.tally);
    }
    let mut missing = tally.missing();
    missing.retain(|name| name.contains("compaction"));
    assert_eq!(missing, [""; 0]);
}

#[test]
fn broken_cleaners_are_caught() {
    for broken in [
        BrokenCleaning::KeepsFirstValues,
        BrokenCleaning::SwapsUnsynced,
    ] {
        let found = seeds()
            .take(30)
            .find_map(|seed| run(seed, Some(broken)).violation);
        let found = found.unwrap_or_else(|| panic!("{broken:?} was not noticed"));
        assert!(found.text.contains("compact"), "{broken:?}: {found}");
    }
}

#[test]
fn a_value_that_outlives_its_tombstone_is_caught() {
    let entry = |id, is_tombstone| Entry {
        key: 1,
        id,
        is_tombstone,
    };
    let mut checker = Checker::default();
    for (offset, entry) in [(0, entry(0, false)), (1, entry(1, true))] {
        checker.sent(entry);
        checker.placed(offset, entry).unwrap();
    }
    let value = [(0, entry(0, false))];
    assert_eq!(
        checker.read(&value),
        Ok(vec![entry(1, true)]),
        "a slow reader may see this"
    );
    assert_eq!(checker.read(&value).unwrap_err().invariant, Invariant::Kept);
}
