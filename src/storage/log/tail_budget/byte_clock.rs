//! Measures the age of cached batches in bytes of the node's traffic.
//!
//! A shard without appends runs no eviction. It sets a deadline on the clock instead, and the shard
//! that advances the clock past that deadline wakes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ringlog_protocol::types::ShardId;

/// A shard advances the clock in steps of this size, so that cores rarely share a write. A choice:
/// larger steps make the clock less exact.
const PUBLISHED_SIZE_MIN: u64 = 256 << 10;

const NEVER: u64 = u64::MAX;

/// Each shard has a clone. Clones share the time and the deadlines.
#[derive(Clone)]
pub(super) struct ByteClock {
    now: Arc<CacheLine>,
    /// Indexed by shard.
    deadlines: Arc<[CacheLine]>,
    /// Deadlines are checked whenever the time passes a multiple of this.
    check_interval: u64,
    unpublished_size: u64,
}

#[repr(align(64))]
struct CacheLine(AtomicU64);

impl ByteClock {
    pub(super) fn new(shard_count: usize, check_interval: u64) -> ByteClock {
        let deadlines = (0..shard_count).map(|_| CacheLine(AtomicU64::new(NEVER)));
        ByteClock {
            now: Arc::new(CacheLine(AtomicU64::new(0))),
            deadlines: deadlines.collect(),
            check_interval: check_interval.max(1),
            unpublished_size: 0,
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.now.0.load(Ordering::Relaxed)
    }

    /// Adds `size` bytes. If the deadlines are due for a check, returns the time before this step.
    /// Busy shards have already acted on that time, so they need not be woken.
    pub(super) fn advance(&mut self, size: usize) -> Option<u64> {
        self.unpublished_size += size as u64;
        if self.unpublished_size < PUBLISHED_SIZE_MIN {
            return None;
        }
        let size = std::mem::take(&mut self.unpublished_size);
        let before = self.now.0.fetch_add(size, Ordering::Relaxed);
        (before % self.check_interval + size >= self.check_interval).then_some(before)
    }

    pub(super) fn set_deadline(&self, shard: ShardId, deadline: Option<u64>) {
        let slot = &self.deadlines[shard.index()].0;
        slot.store(deadline.unwrap_or(NEVER), Ordering::Relaxed);
    }

    /// Wakes the shards with a deadline before `time`. Clears those deadlines, so that a blocked
    /// shard gets one message.
    pub(super) fn wake_overdue(&self, time: u64, wake: &dyn Fn(ShardId)) {
        for (CacheLine(slot), shard) in self.deadlines.iter().zip(0..) {
            if slot.load(Ordering::Relaxed) >= time {
                continue;
            }
            // Another shard may have cleared it meanwhile.
            let deadline = slot.swap(NEVER, Ordering::Relaxed);
            if deadline != NEVER {
                wake(ShardId(shard));
            }
        }
    }
}
