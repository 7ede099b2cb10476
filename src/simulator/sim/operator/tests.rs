//! A sample of seeds, and proof that the checks fail when rule 15 is broken.

use ringlog_storage::log::BrokenJournal;

use super::{OperatorOptions, run_operator_seed};

fn violation(seed: u64, broken: Option<BrokenJournal>) -> Option<String> {
    let options = OperatorOptions {
        seed,
        steps: 10,
        keep_trace: false,
        broken,
    };
    run_operator_seed(&options).violation
}

#[test]
fn no_change_of_an_operator_loses_acknowledged_records() {
    for seed in 0..6 {
        assert_eq!(violation(seed, None), None, "seed {seed}");
    }
}

#[test]
fn separating_a_log_from_its_journal_is_caught() {
    for broken in [
        BrokenJournal::IgnoresMissingJournal,
        BrokenJournal::DropsUnclaimed,
    ] {
        let seed = (0..100).find(|&seed| violation(seed, Some(broken)).is_some());
        let seed = seed.unwrap_or_else(|| panic!("{broken:?} was not noticed"));
        assert_eq!(violation(seed, None), None, "{broken:?}, seed {seed}");
    }
}
