//! The replication throttles of a broker, shared by its shards (KIP-73).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlog_protocol::types::Monotonic;

use super::pace::Pace;
use super::rebuild::Rebuild;

/// One transfer is limited to a second's bytes divided by this, so that the rate is even.
const TRANSFERS_PER_SECOND: u64 = 4;

/// A reservation has the bytes of at least this time. At the balancer's default rate, that is a
/// write that bypasses the journal but does not hold up a flush for long.
const RESERVED_TIME_MIN: Duration = Duration::from_millis(16);

/// Reservations grow up to the bytes of this time when transfers are slow, which keeps the rate.
const RESERVED_TIME_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
pub(in crate::shard) struct Throttles {
    pub(in crate::shard) leader: Throttle,
    pub(in crate::shard) follower: Throttle,
    /// For moves between log directories.
    pub(in crate::shard) log_dirs: Throttle,
    /// For the replicas that the balancer adds to this broker or moves within it.
    pub(in crate::shard) balancer: Throttle,
    pace: Arc<Mutex<Pace>>,
    /// For the other replicas that copy a backlog.
    pub(super) backlogs: Throttle,
    rebuild: Arc<Mutex<Rebuild>>,
    /// The bytes per second that are written to those replicas' partitions.
    inflow: Arc<AtomicU64>,
    /// Whether the active controller's balancer is in the mode `auto`.
    is_auto: Arc<AtomicBool>,
}

impl Throttles {
    /// Takes the balancer's state from a heartbeat response.
    pub(in crate::shard) fn set_balancer(&self, inflow: u64, is_auto: bool) {
        self.inflow.store(inflow, Ordering::Relaxed);
        self.is_auto.store(is_auto, Ordering::Relaxed);
    }

    pub(in crate::shard) fn allows_automatic_moves(&self) -> bool {
        self.is_auto.load(Ordering::Relaxed)
    }

    pub(super) fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::shard) fn rebuild(&self) -> MutexGuard<'_, Rebuild> {
        self.rebuild.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reserves up to `size_max` bytes for paced backlogs, or returns how long to wait.
    pub(super) fn reserve_backlog(
        &self,
        now: Monotonic,
        rate: u64,
        size_max: usize,
    ) -> Result<Reservation<'_>, Duration> {
        let size_min = RESERVED_TIME_MIN.as_secs_f64() * rate as f64;
        self.backlogs.reserve(now, rate, size_min, size_max)
    }

    /// Reserves up to `size_max` bytes for the balancer's copies, or returns how long to wait.
    pub(in crate::shard) fn reserve_copy(
        &self,
        now: Monotonic,
        limit: CopyLimit,
        size_max: usize,
    ) -> Result<Reservation<'_>, Duration> {
        if limit.is_urgent {
            self.pace().hurry(now);
        }
        let rate = self
            .pace()
            .rate(now, limit.rate, self.inflow.load(Ordering::Relaxed));
        // Copies that yield make fewer transfers, not smaller ones.
        let size_min = RESERVED_TIME_MIN.as_secs_f64() * rate.max(limit.rate) as f64;
        self.balancer.reserve(now, rate, size_min, size_max)
    }
}

#[derive(Clone, Copy)]
pub(in crate::shard) struct CopyLimit {
    /// The most bytes per second that the copies gain on their sources.
    pub(in crate::shard) rate: u64,
    /// The copy does not yield to producers.
    pub(in crate::shard) is_urgent: bool,
}

/// A token bucket. Transfers are charged afterwards, so it can be overdrawn; the next transfer then
/// waits until the debt is paid.
#[derive(Clone, Default)]
pub(in crate::shard) struct Throttle(Arc<Mutex<Bucket>>);

#[derive(Default)]
struct Bucket {
    bytes: f64,
    filled_at: Monotonic,
}

impl Bucket {
    fn fill(&mut self, now: Monotonic, rate: u64, held_time: Duration) {
        let earned = now.since(self.filled_at).as_secs_f64() * rate as f64;
        self.bytes = (self.bytes + earned).min(held_time.as_secs_f64() * rate as f64);
        self.filled_at = self.filled_at.max(now);
    }
}

/// Bytes that no other transfer can use. Drop it after the transfer has been charged.
pub(in crate::shard) struct Reservation<'a> {
    throttle: &'a Throttle,
    pub(in crate::shard) size: usize,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.throttle.bucket().bytes += self.size as f64;
    }
}

impl Throttle {
    /// Returns whether it has a clone.
    pub(in crate::shard) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Reserves up to `size_max` bytes, or returns how long to wait. Concurrent transfers thus
    /// alternate instead of adding up to a burst.
    fn reserve(
        &self,
        now: Monotonic,
        rate: u64,
        size_min: f64,
        size_max: usize,
    ) -> Result<Reservation<'_>, Duration> {
        let mut bucket = self.bucket();
        bucket.fill(now, rate, RESERVED_TIME_MAX);
        let size_min = size_min.min(size_max as f64);
        if bucket.bytes < size_min {
            let wait_ms = ((size_min - bucket.bytes) * 1000.0 / rate as f64).ceil();
            return Err(Duration::from_millis(wait_ms as u64).min(RESERVED_TIME_MAX));
        }
        let size = (bucket.bytes as usize).min(size_max).max(1);
        bucket.bytes -= size as f64;
        Ok(Reservation {
            throttle: self,
            size,
        })
    }

    /// Returns the size limit of the next transfer at `rate` bytes per second; `None` to wait. It
    /// allows a burst of one second's bytes.
    pub(in crate::shard) fn allowance(&self, now: Monotonic, rate: u64) -> Option<usize> {
        let mut bucket = self.bucket();
        bucket.fill(now, rate, Duration::from_secs(1));
        let size = usize::try_from(rate / TRANSFERS_PER_SECOND).unwrap_or(usize::MAX);
        (bucket.bytes > 0.0).then_some(size.max(1))
    }

    pub(in crate::shard) fn charge(&self, size: usize) {
        self.bucket().bytes -= size as f64;
    }

    fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transferred(rate: u64, batch_size: usize, seconds: u64) -> u64 {
        let (throttle, mut total) = (Throttle::default(), 0);
        for step in 0..seconds * 100 {
            let now = Monotonic(0) + Duration::from_millis(step * 10);
            if let Some(size) = throttle.allowance(now, rate) {
                throttle.charge(size.max(batch_size));
                total += size.max(batch_size) as u64;
            }
        }
        total
    }

    #[test]
    fn keeps_the_rate_even_if_batches_exceed_the_allowance() {
        for batch_size in [1, 100_000, 3_000_000] {
            let total = transferred(1_000_000, batch_size, 100);
            assert!((97_000_000..=103_000_000).contains(&total), "{total}");
        }
        assert_eq!(transferred(0, 1, 10), 0);
    }

    #[test]
    fn reservations_take_turns_and_keep_the_rate_with_slow_or_partial_transfers() {
        for (step_ms, batch_size, size_max) in [(1, 1, 17_000), (1, 9_000, 17_000), (80, 1, 80_001)]
        {
            let (throttles, mut total) = (Throttles::default(), 0);
            let limit = CopyLimit {
                rate: 1_000_000,
                is_urgent: true,
            };
            for time_ms in (0..10_000).step_by(step_ms) {
                let now = Monotonic(0) + Duration::from_millis(time_ms);
                if let Ok(reserved) = throttles.reserve_copy(now, limit, usize::MAX) {
                    assert!(reserved.size <= size_max, "{}", reserved.size);
                    assert!(throttles.reserve_copy(now, limit, usize::MAX).is_err());
                    let size = reserved.size / batch_size * batch_size;
                    throttles.balancer.charge(size);
                    total += size;
                }
            }
            assert!((9_900_000..=10_000_000).contains(&total), "{total}");
        }
    }
}
