//! What the directed test of a break flag must show.

use std::fmt::{Debug, Display};

/// Its multiples have neither tiered topics nor groups.
const SEED_STRIDE: u64 = 28;

/// Requires `script` to find no violation without `flag`, and with it one that has the text
/// `failure`, in each of `RINGLOG_SCRIPT_SEEDS` seeds.
#[track_caller]
pub(super) fn assert_detects<F: Copy + Debug, V: Display>(
    flag: F,
    failure: &str,
    script: impl Fn(u64, Option<F>) -> Option<V>,
) {
    let count = std::env::var("RINGLOG_SCRIPT_SEEDS").map_or(1, |it| it.parse().unwrap());
    for seed in (0..count).map(|it| it * SEED_STRIDE) {
        let violation_with = |broken| script(seed, broken).map(|it| it.to_string());
        assert_eq!(violation_with(None), None, "without {flag:?}, seed {seed}");
        let found = violation_with(Some(flag));
        let is_expected = found.as_ref().is_some_and(|it| it.contains(failure));
        assert!(is_expected, "{flag:?}, seed {seed}: {found:?}");
    }
}
