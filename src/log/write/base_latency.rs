//! Tells a disk's own latency from the time that writes spend in its queue.
//!
//! A full window inflates every measurement, so the shortest one counts only after the window has
//! been at its floor. All shards forget it at the same moments, and so empty the queue together.

use std::time::Duration;

use crate::types::Monotonic;

/// How long a measurement holds.
const PERIOD: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Default)]
pub(super) struct BaseLatency {
    period_number: u64,
    shortest: Option<Duration>,
    was_at_floor: bool,
}

impl BaseLatency {
    /// Adds the time for which a bulk write was in the window.
    pub(super) fn with(mut self, now: Monotonic, held: Duration, is_at_floor: bool) -> BaseLatency {
        let period_number = now.0 / PERIOD.as_nanos() as u64;
        if period_number != self.period_number {
            self = BaseLatency::default();
        }
        BaseLatency {
            period_number,
            shortest: Some(self.shortest.map_or(held, |it| it.min(held))),
            was_at_floor: self.was_at_floor || is_at_floor,
        }
    }

    pub(super) fn get(self) -> Option<Duration> {
        self.shortest.filter(|_| self.was_at_floor)
    }
}
