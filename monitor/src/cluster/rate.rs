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
}

impl Rate {
    pub fn get(self) -> f64 {
        self.value
    }

    /// Returns for how long the rate has been measured.
    pub(super) fn observed_seconds(self) -> f64 {
        f64::from(self.observed_seconds)
    }

    /// Returns for how long the amount has not increased, at most the time measured.
    pub(crate) fn idle_seconds(self) -> f64 {
        f64::from(self.idle_seconds)
    }

    /// Returns whether the amount has increased since the measurement began.
    pub(crate) fn has_increased(self) -> bool {
        self.idle_seconds < self.observed_seconds
    }

    /// Returns the rate after `amount` was added in the last `seconds`.
    pub(crate) fn updated(self, amount: f64, seconds: f64) -> Rate {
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
        }
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(self.value)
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
            rate = rate.updated(250.0 * seconds, seconds);
            assert!((rate.get() - 250.0).abs() < 1e-6, "{rate:?}");
        }
    }

    #[test]
    fn a_rate_is_never_negative_and_becomes_zero_when_idle() {
        let mut rate = Rate::default().updated(1e9, 5.0).updated(-1e12, 5.0);
        assert!(rate.get() > 0.0);
        for _ in 0..11 {
            rate = rate.updated(0.0, 5.0);
        }
        assert_eq!(rate.get(), 0.0);
    }
}
