//! The time that a disk needs for a write without a queue.

use std::time::Duration;

use super::Disk;

/// A local disk's round trip is shorter, and a network volume's longer.
const LOCAL_ROUND_TRIP_MAX: Duration = Duration::from_micros(500);
const DISTANCE_MAX: u128 = 8;

impl Disk {
    /// Returns the time of this shard's shortest write so far. A lasting queue would hide it from
    /// any later measurement.
    #[doc(hidden)]
    pub fn round_trip(&self) -> Option<Duration> {
        self.shortest_write.get()
    }

    /// Returns by which factor background work needs more in flight than on a local disk.
    #[doc(hidden)]
    pub fn distance(&self) -> usize {
        let round_trip = self.round_trip().unwrap_or_default();
        (round_trip.as_nanos() / LOCAL_ROUND_TRIP_MAX.as_nanos()).clamp(1, DISTANCE_MAX) as usize
    }

    pub(super) fn record_write(&self, time: Duration) {
        let shortest = self.round_trip().map_or(time, |it| it.min(time));
        self.shortest_write.set(Some(shortest));
    }
}
