//! The memory limit that all coordinators of a broker share.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// Counts the estimated bytes of coordinator state across shards. A limit per shard would reject
/// requests early when a few large groups hash to one core.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    used: Arc<AtomicUsize>,
    limit: usize,
}

impl MemoryBudget {
    pub fn new(limit: usize) -> MemoryBudget {
        MemoryBudget {
            used: Arc::default(),
            limit,
        }
    }

    pub(super) fn share(&self) -> MemoryShare {
        MemoryShare {
            budget: self.clone(),
            size: 0,
        }
    }
}

/// One state machine's part of the budget, returned when it is dropped.
#[derive(Debug)]
pub(super) struct MemoryShare {
    budget: MemoryBudget,
    size: usize,
}

impl MemoryShare {
    /// Returns whether the state may grow by `size` bytes. Shards that ask at the same time can
    /// exceed the limit by one request each.
    pub(super) fn has_room(&self, size: usize) -> bool {
        size == 0 || self.budget.used.load(Relaxed) + size <= self.budget.limit
    }

    /// Records that a part of the state changed its size. Loaded state may exceed the limit.
    pub(super) fn resize(&mut self, before: usize, after: usize) {
        if after > before {
            self.budget.used.fetch_add(after - before, Relaxed);
        } else if after < before {
            self.budget.used.fetch_sub(before - after, Relaxed);
        }
        self.size = self.size + after - before;
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.resize(self.size, 0);
    }
}
