//! The checks of the compacted topic pass on a correct broker and fail on a broken one.

use ringlog_io::sim::{SimOptions, Simulation};
use ringlog_storage::log::BrokenCleaning;

use super::checker::{Checker, Entry};
use super::{draw_settings, run_client};
use crate::directed::assert_detects;
use crate::lives::script::Script;
use crate::lives::{Driver, Ending};
use crate::tally::State;
use crate::{Invariant, Outcome, SeedOptions, Violation};

/// Returns the seeds that have a compacted topic.
fn seeds() -> impl Iterator<Item = u64> {
    (0..).filter(|&seed| {
        let sim = Simulation::new(SimOptions::with_seed(seed));
        !draw_settings(&mut sim.random("compaction")).is_empty()
    })
}

fn run(seed: u64, broken: Option<BrokenCleaning>) -> Outcome {
    let mut driver = Driver::new(&SeedOptions::new(seed));
    driver.broken.cleaning = broken;
    driver.run(SeedOptions::STEPS_DEFAULT);
    driver.outcome()
}

#[test]
fn latest_values_survive_crashes_during_cleaning() {
    for seed in seeds().take(8) {
        assert_eq!(run(seed, None).violation, None, "seed {seed}");
    }
}

/// Runs the client until the cleaner has removed values, and then cuts the power.
fn clean_and_cut_power(seed: u64, broken: Option<BrokenCleaning>) -> Option<Violation> {
    let settings = ["backoff.ms=10", "dedupe.buffer.size=1048576"];
    let mut script = Script::new(seed, &settings.map(|it| format!("log.cleaner.{it}")));
    script.driver.broken.cleaning = broken;
    script.spawn(run_client);
    script.wait_until(|ledger| ledger.count_of(State::ValueRemoved) >= 100);
    script.end(Ending::PowerCut);
    script.finish()
}

fn assert_caught(flag: BrokenCleaning) {
    let failure = match flag {
        BrokenCleaning::KeepsFirstValues => "compaction lost the latest value",
        BrokenCleaning::SwapsUnsynced => "the compacted topic",
    };
    assert_detects(flag, failure, clean_and_cut_power);
}

#[test]
fn broken_cleaners_are_caught() {
    assert_caught(BrokenCleaning::KeepsFirstValues);
    assert_caught(BrokenCleaning::SwapsUnsynced);
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_broken_cleaners() {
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
