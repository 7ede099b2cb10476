//! The seeds and sizes that the environment asks for, and samples of seeds.

use ringlog_simulator::Tally;

/// The further seeds that a sample may need for its events.
const EXTRA_COUNT_MAX: usize = 100;

/// A number from the environment.
pub(crate) fn from_env(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(value) => value
            .parse()
            .unwrap_or_else(|_| panic!("{name}={value} is no number")),
        Err(_) => default,
    }
}

/// The seeds to run: `RINGLOG_SIM_SEED` alone, or `RINGLOG_SIM_SEEDS` from `RINGLOG_SIM_FIRST` on.
pub(crate) fn seeds(default_count: u64) -> std::ops::Range<u64> {
    let alone = from_env("RINGLOG_SIM_SEED", u64::MAX);
    if alone != u64::MAX {
        return alone..alone + 1;
    }
    let first = from_env("RINGLOG_SIM_FIRST", 0);
    first..first + from_env("RINGLOG_SIM_SEEDS", default_count)
}

/// Runs [`seeds`]. Unless the environment asks for fewer than `default_count`, `events` must occur.
pub(crate) fn run_sample(default_count: u64, events: &[&str], run: impl Fn(u64) -> Tally) -> Tally {
    let seeds = seeds(default_count);
    let is_complete = seeds.end - seeds.start >= default_count;
    let mut tally = Tally::default();
    seeds.clone().for_each(|seed| tally.merge(&run(seed)));
    if is_complete {
        reach(&mut tally, events, seeds.end.., run);
    }
    tally
}

/// Runs `seeds` for as long as `tally` lacks one of `events`, which are prefixes of its names.
pub(crate) fn reach(
    tally: &mut Tally,
    events: &[&str],
    seeds: impl Iterator<Item = u64>,
    run: impl Fn(u64) -> Tally,
) {
    let mut seeds = seeds.take(EXTRA_COUNT_MAX);
    for event in events {
        while !tally.iter().any(|it| it.0.starts_with(event) && it.1 > 0) {
            let seed = seeds.next();
            let seed = seed.unwrap_or_else(|| panic!("never occurred: {event}"));
            eprintln!("running seed {seed} for this event: {event}");
            tally.merge(&run(seed));
        }
    }
}
