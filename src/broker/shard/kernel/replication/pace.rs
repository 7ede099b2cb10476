//! Slows the balancer's copies down while the disks, the network or the CPUs are busy.
//!
//! A transfer lasts from its request until its records are stored, so it meets the queues of both
//! brokers in which producers wait too. Copies take a share of the speed at which transfers run.

use std::time::Duration;

use ringlog_protocol::types::Monotonic;

/// Copies take the speed of their transfers divided by this.
const SPEED_DIVISOR: f64 = 3.0;

/// They gain at least the configured rate divided by this, so that every move ends.
const SLOWDOWN_MAX: u64 = 4;

/// The rate falls at once, and rises by this factor with each transfer.
const GROWTH: f64 = 1.25;

/// How long an urgent copy keeps the full rate for all copies, because they share one throttle.
const URGENT_TIME: Duration = Duration::from_secs(1);

/// One for each broker. Rates are bytes per second.
#[derive(Default)]
pub(super) struct Pace {
    rate: u64,
    urgent_until: Monotonic,
}

impl Pace {
    pub(super) fn hurry(&mut self, now: Monotonic) {
        self.urgent_until = now + URGENT_TIME;
    }

    /// Returns the rate of the copies. `inflow` is written to their partitions.
    pub(super) fn rate(&mut self, now: Monotonic, configured: u64, inflow: u64) -> u64 {
        let lowest = inflow.saturating_add(configured.div_ceil(SLOWDOWN_MAX));
        let highest = inflow.saturating_add(configured);
        self.rate = self.rate.clamp(lowest, highest);
        if now < self.urgent_until {
            highest
        } else {
            self.rate
        }
    }

    /// Records a transfer of `size` bytes. `busy_time` excludes the latency of an idle link.
    pub(super) fn record(&mut self, size: usize, busy_time: Duration) {
        let share = size as f64 / busy_time.as_secs_f64() / SPEED_DIVISOR;
        self.rate = share.min(self.rate as f64 * GROWTH).ceil() as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_follows_the_transfers_between_its_bounds_unless_a_copy_is_urgent() {
        let (mut pace, now) = (Pace::default(), Monotonic(0));
        assert_eq!(pace.rate(now, 800, 200), 400);
        for (busy_ms, expected) in [
            (0, 500),
            (1, 625),
            (1, 782),
            (1, 978),
            (1, 1_000),
            (500, 600),
            (500, 600),
            (9_000, 400),
            (1, 500),
        ] {
            pace.record(900, Duration::from_millis(busy_ms));
            assert_eq!(pace.rate(now, 800, 200), expected);
        }
        pace.hurry(now);
        assert_eq!(pace.rate(now, 800, 200), 1_000);
        assert_eq!(pace.rate(now + URGENT_TIME, 800, 200), 500);
        assert_eq!(pace.rate(now + URGENT_TIME, 1, 0), 1);
    }
}
