//! What a shard's reads and writes show about their disk.

use std::cell::Cell;
use std::ops::AddAssign;
use std::time::Duration;

use ringlog_base::metrics::Distribution;
use ringlog_base::types::Monotonic;

use super::Disk;

/// A local disk's round trip is shorter, and a network volume's longer.
const LOCAL_ROUND_TRIP_MAX: Duration = Duration::from_micros(500);
const DISTANCE_MAX: u128 = 8;

/// Cloud volumes count a larger transfer as several operations.
const OPERATION_SIZE_MAX: u64 = 256 << 10;

/// A transfer that takes this much longer than its round trips has waited in a queue.
const QUEUE_TIME_MIN: Duration = Duration::from_micros(1500);

/// Completed reads and writes.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub struct Transfers {
    pub operation_count: u64,
    pub size: u64,
    pub read_size: u64,
    /// The bytes of those that waited in a queue.
    pub queued_size: u64,
    /// The sum of their sizes times their durations in seconds.
    pub size_seconds: f64,
}

impl AddAssign for Transfers {
    fn add_assign(&mut self, other: Transfers) {
        self.operation_count += other.operation_count;
        self.size += other.size;
        self.read_size += other.read_size;
        self.queued_size += other.queued_size;
        self.size_seconds += other.size_seconds;
    }
}

#[derive(Default)]
pub(super) struct Meter {
    shortest_write: Cell<Option<Duration>>,
    untaken: Cell<Transfers>,
    running_count: Cell<i64>,
    /// Up to `counted_to`.
    busy_time: Cell<Duration>,
    counted_to: Cell<Monotonic>,
}

impl Meter {
    /// Notes that operations begin or end.
    pub(super) fn adjust_running(&self, change: i64, now: Monotonic) {
        let elapsed = now.since(self.counted_to.replace(now));
        if self.running_count.get() > 0 {
            self.busy_time.update(|it| it + elapsed);
        }
        self.running_count.update(|it| it + change);
    }

    /// Counts a transfer whose duration is recorded in `kind`.
    pub(super) fn record(&self, kind: Distribution, size: usize, time: Duration) {
        let round_trip = self.shortest_write.get().map_or(time, |it| it.min(time));
        if kind == Distribution::DiskWriteTime {
            self.shortest_write.set(Some(round_trip));
        }
        // A durable write may also wait for two commits of the file system.
        let trip_count = if kind == Distribution::DiskFlushTime {
            3
        } else {
            1
        };
        let size = size as u64;
        let size_if = |condition: bool| if condition { size } else { 0 };
        let mut transfers = self.untaken.get();
        transfers += Transfers {
            operation_count: size.div_ceil(OPERATION_SIZE_MAX),
            size,
            read_size: size_if(kind == Distribution::DiskReadTime),
            queued_size: size_if(time > round_trip * trip_count + round_trip / 2 + QUEUE_TIME_MIN),
            size_seconds: size as f64 * time.as_secs_f64(),
        };
        self.untaken.set(transfers);
    }
}

impl Disk {
    /// Returns the time of this shard's shortest write so far. A lasting queue would hide it from
    /// any later measurement.
    #[doc(hidden)]
    pub fn round_trip(&self) -> Option<Duration> {
        self.meter.shortest_write.get()
    }

    /// Returns by which factor background work needs more in flight than on a local disk.
    #[doc(hidden)]
    pub fn distance(&self) -> usize {
        let round_trip = self.round_trip().unwrap_or_default();
        (round_trip.as_nanos() / LOCAL_ROUND_TRIP_MAX.as_nanos()).clamp(1, DISTANCE_MAX) as usize
    }

    /// Returns the total time for which this disk or a clone has had a transfer or sync running.
    #[doc(hidden)]
    pub fn busy_time(&self) -> Duration {
        self.meter.adjust_running(0, self.reactor.now());
        self.meter.busy_time.get()
    }

    /// Returns what this disk and its clones have completed since the last call.
    #[doc(hidden)]
    pub fn take_transfers(&self) -> Transfers {
        self.meter.untaken.take()
    }
}
