//! The memory limit that all coordinators of a broker share.
//!
//! *Entries* (groups and transactional IDs) outlive their clients by days. *Activity* (members and
//! open transactions) ends with its client. A reserve keeps abandoned entries from blocking it.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The reserve is the limit divided by this.
const RESERVE_DIVISOR: usize = 8;

/// Counts the estimated bytes of coordinator state across shards. A limit per shard would reject
/// requests early when a few large groups hash to one core.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Counts>);

#[derive(Default, Debug)]
struct Counts {
    limit: AtomicUsize,
    used: AtomicUsize,
    /// The part of `used` that is activity.
    activity: AtomicUsize,
}

impl MemoryBudget {
    pub fn new(limit: usize) -> MemoryBudget {
        let budget = MemoryBudget(Arc::default());
        budget.set_limit(limit);
        budget
    }

    pub fn limit(&self) -> usize {
        self.0.limit.load(Relaxed)
    }

    /// Changes the limit for all shards. State beyond a lower limit is kept.
    pub fn set_limit(&self, limit: usize) {
        self.0.limit.store(limit, Relaxed);
    }

    pub(super) fn share(&self) -> MemoryShare {
        MemoryShare {
            budget: self.clone(),
            size: 0,
            activity_size: 0,
        }
    }
}

/// One state machine's part of the budget, returned when it is dropped.
#[derive(Debug)]
pub(super) struct MemoryShare {
    budget: MemoryBudget,
    size: usize,
    activity_size: usize,
}

fn adjust(count: &AtomicUsize, before: usize, after: usize) {
    if after > before {
        count.fetch_add(after - before, Relaxed);
    } else if after < before {
        count.fetch_sub(before - after, Relaxed);
    }
}

impl MemoryShare {
    fn reserve_size(&self) -> usize {
        self.budget.limit() / RESERVE_DIVISOR
    }

    /// Returns whether the state may grow by `size` bytes. Shards that ask at the same time can
    /// exceed the limit by one request each.
    pub(super) fn has_room(&self, size: usize) -> bool {
        size == 0 || self.budget.0.used.load(Relaxed) + size <= self.budget.limit()
    }

    /// Returns whether a new entry of `size` bytes leaves the reserve free.
    pub(super) fn admits_entry(&self, size: usize) -> bool {
        self.has_room(size + self.reserve_size())
    }

    /// Returns whether activity may grow by `size` bytes. It gets the reserve even if the entries
    /// exceed the limit, as they can after a failover or after the limit was lowered.
    pub(super) fn admits_activity(&self, size: usize) -> bool {
        self.has_room(size) || self.budget.0.activity.load(Relaxed) + size <= self.reserve_size()
    }

    /// Records that a part of the state changed its size. Loaded state may exceed the limit.
    pub(super) fn resize(&mut self, before: usize, after: usize) {
        adjust(&self.budget.0.used, before, after);
        self.size = self.size + after - before;
    }

    /// Does the same as [`MemoryShare::resize`] for a part that is activity.
    pub(super) fn resize_activity(&mut self, before: usize, after: usize) {
        self.resize(before, after);
        adjust(&self.budget.0.activity, before, after);
        self.activity_size = self.activity_size + after - before;
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.resize_activity(self.activity_size, 0);
        self.resize(self.size, 0);
    }
}
