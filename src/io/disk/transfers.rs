//! Measures a disk from a shard's reads and writes.

use std::cell::Cell;
use std::ops::AddAssign;
use std::time::Duration;

use ringlog_protocol::metrics::Distribution;

use super::Disk;

/// A local disk's round trip is shorter, and a network volume's longer.
const LOCAL_ROUND_TRIP_MAX: Duration = Duration::from_micros(500);
const DISTANCE_MAX: u128 = 8;

/// Queues seldom delay a write for longer on a healthy disk.
const QUEUED_WRITE_TIME_MAX: Duration = Duration::from_millis(25);

/// Cloud volumes count a larger transfer as several operations.
pub const OPERATION_SIZE_MAX: u64 = 256 << 10;

/// Completed reads and writes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Transfers {
    pub operation_count: u64,
    pub size: u64,
    pub read_size: u64,
}

impl AddAssign for Transfers {
    fn add_assign(&mut self, other: Transfers) {
        self.operation_count += other.operation_count;
        self.size += other.size;
        self.read_size += other.read_size;
    }
}

#[derive(Default)]
pub(super) struct Meter {
    shortest_write: Cell<Option<Duration>>,
    latest_write: Cell<Duration>,
    untaken: Cell<Transfers>,
}

impl Meter {
    /// Counts a transfer whose duration is recorded in `kind`.
    pub(super) fn record(&self, kind: Distribution, size: usize, time: Duration) {
        let round_trip = self.shortest_write.get().map_or(time, |it| it.min(time));
        if kind == Distribution::DiskWriteTime {
            self.shortest_write.set(Some(round_trip));
            self.latest_write.set(time);
        }
        let size = size as u64;
        let mut transfers = self.untaken.get();
        transfers += Transfers {
            operation_count: size.div_ceil(OPERATION_SIZE_MAX),
            size,
            read_size: u64::from(kind == Distribution::DiskReadTime) * size,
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

    /// Returns the same factor for a disk that has become slow, or 0.
    pub(super) fn slowness(&self) -> usize {
        let time = self.meter.latest_write.get();
        (time.as_nanos() / QUEUED_WRITE_TIME_MAX.as_nanos()).min(DISTANCE_MAX) as usize
    }

    /// Returns what this disk and its clones have completed since the last call.
    #[doc(hidden)]
    pub fn take_transfers(&self) -> Transfers {
        self.meter.untaken.take()
    }
}
