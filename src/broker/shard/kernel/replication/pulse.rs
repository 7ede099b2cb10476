//! Runs an idle shard's periodic work when the node's health check wakes the shard anyway.

use std::time::Duration;

use ringlog_io::{Notified, Notify};
use ringlog_protocol::types::Monotonic;

use crate::shard::kernel::core::Core;

/// The longest time between two health checks of a shard, unless shard 0 has stalled.
pub(in crate::shard) const PULSE_INTERVAL_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(in crate::shard) struct Pulse(Notify);

impl Pulse {
    pub(in crate::shard) fn beat(&self) {
        self.0.notify_all();
    }

    pub(in crate::shard) fn next(&self) -> Notified {
        self.0.notified()
    }
}

/// Waits for at least `time`, without a timer.
pub(super) async fn sleep(core: &Core, time: Duration) {
    let until = core.reactor.now() + time;
    while core.reactor.now() < until {
        core.replication.pulse.next().await;
    }
}

/// Recurring times, which one shard's connections share and which differ between shards.
#[derive(Clone, Copy)]
pub(super) struct Schedule {
    interval_ns: u64,
    phase_ns: u64,
}

impl Schedule {
    pub(super) fn new(core: &Core, interval: Duration) -> Schedule {
        let interval_ns = interval.as_nanos() as u64;
        let step_ns = interval_ns / core.reactor.shard_count() as u64;
        Schedule {
            interval_ns,
            phase_ns: step_ns * u64::from(core.reactor.shard().0),
        }
    }

    /// Returns the first time after `time`, which is at most one interval later.
    pub(super) fn after(self, time: Monotonic) -> Monotonic {
        let count = (time.0 + self.interval_ns - self.phase_ns) / self.interval_ns;
        Monotonic(count * self.interval_ns + self.phase_ns)
    }
}
