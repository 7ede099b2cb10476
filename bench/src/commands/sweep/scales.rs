//! Searches the scales of a shape. [`Search`] takes whole numbers, so it gets thousandths.

use super::search::{Limits, Search};
use crate::shape::replay::SCALES;

const STEPS_PER_SCALE: f64 = 1000.0;
const SCALE_MIN: f64 = 0.01;
/// A recorded load is often far below a broker's limit.
const GROWTH: f64 = 4.0;
/// Enough to reach any scale, and to narrow it down.
const STEP_COUNT_DEFAULT: u32 = 14;

/// Returns a search that starts at the recorded load.
pub(super) fn search(scale_max: Option<f64>, step_count_max: Option<u32>) -> Search {
    let rate = |scale: f64| (scale * STEPS_PER_SCALE).round() as u64;
    let max_rate = rate(scale_max.unwrap_or(*SCALES.end()));
    let limits = Limits {
        min_rate: rate(SCALE_MIN).min(max_rate),
        max_rate,
        step_count_max: step_count_max.unwrap_or(STEP_COUNT_DEFAULT),
        growth: GROWTH,
    };
    Search::new(rate(1.0), limits)
}

/// Converts a rate of that search.
pub(super) fn scale_of(rate: u64) -> f64 {
    rate as f64 / STEPS_PER_SCALE
}
