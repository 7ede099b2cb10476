//! Decides whether a shard polls before it sleeps.
//!
//! Only polls are evidence. The length of a sleep includes the wake-ups of this shard and of the
//! one that it waits for, so it does not show whether a poll would have found work.

use std::time::Duration;

/// A poll that finds work pays for this many that find none.
const CREDIT_PER_HIT: u32 = 2;
const CREDIT_MAX: u32 = 8;

/// Without credit, one wait in this many polls. It is prime, so that the probes reach every step
/// of a repeating pattern.
const PROBE_INTERVAL: u32 = 31;

/// The recent results of one shard's polls.
#[derive(Default)]
pub(super) struct Polling {
    credit: u32,
    skipped_count: u32,
}

impl Polling {
    /// Returns how long the next wait polls.
    pub(super) fn duration(&self, max: Duration) -> Duration {
        if self.credit > 0 || self.skipped_count + 1 >= PROBE_INTERVAL {
            max
        } else {
            Duration::ZERO
        }
    }

    /// Records a wait that was allowed to poll for `allowed` and did so in vain for `polled`.
    pub(super) fn record(&mut self, allowed: Duration, polled: Duration) {
        if allowed.is_zero() {
            self.skipped_count = PROBE_INTERVAL.min(self.skipped_count + 1);
        } else if polled >= allowed {
            (self.credit, self.skipped_count) = (self.credit.saturating_sub(1), 0);
        } else if !polled.is_zero() {
            // Work that was ready at once would not have needed a sleep either.
            self.credit = CREDIT_MAX.min(self.credit + CREDIT_PER_HIT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_polls_only_while_polls_find_work() {
        let mut polling = Polling::default();
        // Work arrives after these times, in turn.
        let mut polls_of_3100 = |gaps_us: &[u64]| {
            let mut count = 0;
            for &gap_us in gaps_us.iter().cycle().take(3100) {
                let allowed = polling.duration(Duration::from_micros(50));
                let polled = allowed.min(Duration::from_micros(gap_us));
                polling.record(allowed, polled);
                count += u32::from(!polled.is_zero());
            }
            count
        };
        assert_eq!(polls_of_3100(&[1000]), 100);
        assert_eq!(polls_of_3100(&[20]), 3100 - 30);
        assert_eq!(polls_of_3100(&[1000, 20]), 3100);
        assert!(polls_of_3100(&[0, 1000]) <= 100 + CREDIT_MAX);
    }
}
