//! The replication throttles of a broker, shared by its shards (KIP-73).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::types::Monotonic;

/// One transfer is limited to a second's bytes divided by this, so that the rate is even.
const TRANSFERS_PER_SECOND: u64 = 4;

#[derive(Clone, Default)]
pub(in crate::shard) struct Throttles {
    pub(in crate::shard) leader: Throttle,
    pub(in crate::shard) follower: Throttle,
    /// For moves between log directories.
    pub(in crate::shard) log_dirs: Throttle,
    /// For the replicas that the balancer adds to this broker.
    pub(super) balancer: Throttle,
    /// The bytes per second that are written to those replicas' partitions.
    inflow: Arc<AtomicU64>,
}

impl Throttles {
    pub(in crate::shard) fn set_inflow(&self, rate: u64) {
        self.inflow.store(rate, Ordering::Relaxed);
    }

    /// Returns the rate at which the balancer's copies gain `configured` on their leaders.
    pub(super) fn balancer_rate(&self, configured: u64) -> u64 {
        configured.saturating_add(self.inflow.load(Ordering::Relaxed))
    }
}

/// A token bucket that holds one second of its rate. Transfers are charged afterwards, so it can
/// be overdrawn; the next transfer then waits until the debt is paid.
#[derive(Clone, Default)]
pub(in crate::shard) struct Throttle(Arc<Mutex<Bucket>>);

#[derive(Default)]
struct Bucket {
    bytes: f64,
    filled_at: Monotonic,
}

impl Throttle {
    /// Returns the size limit of the next transfer at `rate` bytes per second; `None` to wait.
    pub(in crate::shard) fn allowance(&self, now: Monotonic, rate: u64) -> Option<usize> {
        let mut bucket = self.bucket();
        let earned = now.since(bucket.filled_at).as_secs_f64() * rate as f64;
        bucket.bytes = (bucket.bytes + earned).min(rate as f64);
        bucket.filled_at = bucket.filled_at.max(now);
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
    use std::time::Duration;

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
}
