//! Chooses the rates to try. It assumes that a rate passes if a higher one does.

/// The search ends when the lowest failed rate is at most this factor above the highest passed one.
pub(super) const PRECISION: f64 = 1.05;
/// The growth of a search that starts at the rate of a run at full speed.
pub(super) const GROWTH: f64 = 1.25;

/// Rates are records per second or the steps of `scales`, with `1 <= min_rate <= max_rate`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) min_rate: u64,
    pub(super) max_rate: u64,
    pub(super) step_count_max: u32,
    /// The factor between steps while every rate passes.
    pub(super) growth: f64,
}

/// Why a search ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum End {
    /// The limit is known within [`PRECISION`].
    Converged,
    /// The highest allowed rate passed.
    MaxRate,
    /// The lowest allowed rate failed.
    MinRate,
    MaxSteps,
    Interrupted,
    /// A run ended with an error.
    Failed,
    /// The host disturbed every attempt at a step.
    Invalid,
}

impl End {
    /// Names what has ended the search.
    pub(super) fn text(self) -> &'static str {
        match self {
            End::Converged => "the bound",
            End::MaxRate => "--max-rate",
            End::MinRate => "--min-rate",
            End::MaxSteps => "--max-steps",
            End::Interrupted => "Ctrl-C",
            End::Failed => "an error",
            End::Invalid => "invalid runs",
        }
    }
}

/// Brackets the limit, then bisects on a logarithmic scale.
pub(super) struct Search {
    limits: Limits,
    first_rate: u64,
    highest_passed: Option<u64>,
    lowest_failed: Option<u64>,
    step_count: u32,
}

impl Search {
    pub(super) fn new(first_rate: u64, limits: Limits) -> Search {
        Search {
            limits,
            first_rate,
            highest_passed: None,
            lowest_failed: None,
            step_count: 0,
        }
    }

    /// Returns the rate to try, or why there is none.
    pub(super) fn next_rate(&self) -> Result<u64, End> {
        let Limits {
            min_rate, max_rate, ..
        } = self.limits;
        let rate = match (self.highest_passed, self.lowest_failed) {
            (None, None) => self.first_rate,
            (Some(passed), None) if passed >= max_rate => return Err(End::MaxRate),
            (Some(passed), None) => (passed as f64 * self.limits.growth).ceil() as u64,
            (None, Some(failed)) if failed <= min_rate => return Err(End::MinRate),
            // Divides by 2, 4, 8 and so on, to reach a low limit in few steps.
            (None, Some(failed)) => failed.checked_shr(self.step_count).unwrap_or(0),
            (Some(passed), Some(failed)) => {
                let middle = (passed as f64 * failed as f64).sqrt().round() as u64;
                if failed - passed <= 1 || failed as f64 <= passed as f64 * PRECISION {
                    return Err(End::Converged);
                }
                middle.clamp(passed + 1, failed - 1)
            }
        };
        if self.step_count < self.limits.step_count_max {
            Ok(rate.clamp(min_rate, max_rate))
        } else {
            Err(End::MaxSteps)
        }
    }

    /// Takes the result of the rate that [`Search::next_rate`] returned.
    pub(super) fn record(&mut self, rate: u64, has_passed: bool) {
        self.step_count += 1;
        if has_passed {
            self.highest_passed = Some(rate)
        } else {
            self.lowest_failed = Some(rate)
        }
    }
}
