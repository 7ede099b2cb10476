//! Distinguishes an idle shard from a loaded one by how often it sleeps.

use std::time::Duration;

use ringlog_protocol::types::Monotonic;

pub(super) const WINDOW: Duration = Duration::from_millis(250);

/// Timers and heartbeats stay below this many sleeps in a window.
const IDLE_SLEEPS_MAX: u32 = 100;

#[derive(Default)]
pub(super) struct SleepRate {
    window_start: Monotonic,
    count: u32,
    previous_count: u32,
}

impl SleepRate {
    /// Counts a sleep, and returns whether the shard was idle in this window and the previous one.
    pub(super) fn record(&mut self, now: Monotonic) -> bool {
        if now.since(self.window_start) >= WINDOW {
            self.window_start = now;
            self.previous_count = std::mem::take(&mut self.count);
        }
        self.count += 1;
        self.count.max(self.previous_count) <= IDLE_SLEEPS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_sleep_under_sustained_load_is_idle() {
        let (mut rate, mut now) = (SleepRate::default(), Monotonic::default());
        let mut idle_of_1000 = |interval_ms| {
            let is_idle = |_: &u32| {
                now = now + Duration::from_millis(interval_ms);
                rate.record(now)
            };
            (0..1000).filter(is_idle).count()
        };
        assert_eq!(idle_of_1000(1), IDLE_SLEEPS_MAX as usize);
        assert_eq!(idle_of_1000(1), 0);
        assert!(idle_of_1000(50) >= 990);
        assert_eq!(idle_of_1000(50), 1000);
    }
}
