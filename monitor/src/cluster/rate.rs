//! A rate that is smoothed over polls at irregular intervals.

use serde::{Serialize, Serializer};

/// The time constant of the moving average. It spans several commits of a default consumer.
const SMOOTHING_SECONDS: f64 = 15.0;

/// After this long without an increase, a rate is zero and no longer just small.
const IDLE_SECONDS: f64 = 60.0;

/// An exponentially weighted moving average of an amount per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rate {
    value: f64,
    observed_seconds: f32,
    idle_seconds: f32,
    /// For how long the amount could not be read, if the latest poll failed to.
    missed_seconds: Option<f32>,
}

impl Rate {
    /// Returns `None` until two polls have read the amount, and while it cannot be read.
    pub fn get(self) -> Option<f64> {
        (self.observed_seconds > 0.0 && self.missed_seconds.is_none()).then_some(self.value)
    }

    /// Returns `None` if a part cannot be read. A new part joins the sum with its first value, so
    /// that creating a topic does not blank the cluster's rate.
    pub(super) fn sum(rates: impl IntoIterator<Item = Rate>) -> Option<f64> {
        let mut sum = None;
        let mut is_empty = true;
        for rate in rates {
            if rate.missed_seconds.is_some() {
                return None;
            }
            is_empty = false;
            if let Some(value) = rate.get() {
                *sum.get_or_insert(0.0) += value;
            }
        }
        if is_empty { Some(0.0) } else { sum }
    }

    /// Returns for how long the rate has been measured.
    pub(super) fn observed_seconds(self) -> f64 {
        f64::from(self.observed_seconds)
    }

    /// Returns for how long the amount has not increased, at most the time measured.
    pub(crate) fn idle_seconds(self) -> f64 {
        f64::from(self.idle_seconds)
    }

    /// Returns for how long the amount could not be read.
    pub(super) fn missed_seconds(self) -> f64 {
        f64::from(self.missed_seconds.unwrap_or(0.0))
    }

    /// Returns whether the amount has increased since the measurement began.
    pub(crate) fn has_increased(self) -> bool {
        self.idle_seconds < self.observed_seconds
    }

    /// Returns the rate after a poll, `seconds` after the previous one, could not read the amount.
    pub(super) fn missed(self, seconds: f64) -> Rate {
        Rate {
            missed_seconds: Some(self.missed_seconds.unwrap_or(0.0) + seconds as f32),
            ..self
        }
    }

    /// Returns a rate of zero that remembers when the amount last increased.
    pub(super) fn halted(self) -> Rate {
        Rate { value: 0.0, ..self }
    }

    /// Returns the rate after a poll, `seconds` after the previous one. `amount` was added since it
    /// was last read.
    pub(crate) fn updated(self, amount: f64, seconds: f64) -> Rate {
        let seconds = seconds + self.missed_seconds();
        if seconds <= 0.0 {
            return self;
        }
        let observed = self.observed_seconds() + seconds;
        let weight = |seconds: f64| 1.0 - (-seconds / SMOOTHING_SECONDS).exp();
        // Dividing by the weight of all observations removes the bias towards the initial zero.
        let share = weight(seconds) / weight(observed);
        let value = self.value + share * (amount.max(0.0) / seconds - self.value);
        let idle = if amount > 0.0 {
            0.0
        } else {
            f64::from(self.idle_seconds) + seconds
        };
        Rate {
            value: if idle >= IDLE_SECONDS { 0.0 } else { value },
            observed_seconds: observed as f32,
            idle_seconds: idle as f32,
            missed_seconds: None,
        }
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.get().serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_constant_rate_is_exact_at_any_intervals() {
        let (mut random, mut rate) = (fastrand::Rng::with_seed(1), Rate::default());
        for _ in 0..200 {
            let seconds = 0.01 + random.f64() * 30.0;
            let mut amount = 250.0 * seconds;
            for _ in 0..random.usize(..3) {
                rate = rate.missed(4.0);
                amount += 1000.0;
                assert_eq!(rate.get(), None);
            }
            rate = rate.updated(amount, seconds);
            assert!((rate.get().unwrap() - 250.0).abs() < 1e-3, "{rate:?}");
        }
    }

    #[test]
    fn a_rate_is_never_negative_and_becomes_zero_when_idle() {
        let mut rate = Rate::default().updated(1e9, 5.0).updated(-1e12, 5.0);
        assert!(rate.get() > Some(0.0));
        for _ in 0..11 {
            rate = rate.updated(0.0, 5.0);
        }
        assert_eq!(rate.get(), Some(0.0));
    }

    #[test]
    fn a_sum_skips_new_parts_and_is_unknown_without_a_missed_one() {
        let new = Rate::default();
        let known = new.updated(6.0, 2.0);
        assert_eq!(Rate::sum([]), Some(0.0));
        assert_eq!(Rate::sum([new]), None);
        assert_eq!(Rate::sum([known, new, known]), Some(6.0));
        assert_eq!(Rate::sum([known, known.missed(1.0)]), None);
    }
}
