//! The seeds and sizes that the environment asks for.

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
