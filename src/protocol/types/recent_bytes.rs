//! Measures how many bytes a path can be given without a long wait.

use std::time::Duration;

use super::Monotonic;

/// The bytes that a path has completed within the last half to whole horizon.
///
/// By Little's law, as many again take no longer than the horizon. Used as a limit, the value
/// doubles with each round trip of a fast path.
#[derive(Debug)]
pub struct RecentBytes {
    pub horizon: Duration,
    /// The bytes of the half horizon before `period_start`, and since then.
    sizes: [usize; 2],
    period_start: Monotonic,
}

impl Default for RecentBytes {
    fn default() -> RecentBytes {
        RecentBytes {
            horizon: Duration::from_secs(2),
            sizes: [0; 2],
            period_start: Monotonic::default(),
        }
    }
}

impl RecentBytes {
    pub fn get(&mut self, now: Monotonic) -> usize {
        self.advance(now);
        self.sizes[0] + self.sizes[1]
    }

    /// Records bytes that have been under way since `began`. If that is longer than the horizon,
    /// only their share within it counts.
    pub fn add(&mut self, began: Monotonic, now: Monotonic, mut size: usize) {
        self.advance(now);
        if now.since(began) > self.horizon {
            size = (size as f64 * self.horizon.div_duration_f64(now.since(began))) as usize;
        }
        self.sizes[1] += size;
    }

    fn advance(&mut self, now: Monotonic) {
        let age = now.since(self.period_start);
        if age >= self.horizon {
            (self.sizes, self.period_start) = ([0, 0], now);
        } else if age >= self.horizon / 2 {
            self.sizes = [self.sizes[1], 0];
            self.period_start = self.period_start + self.horizon / 2;
        }
    }
}
