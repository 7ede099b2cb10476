//! A budget that the shards of a node share.
//!
//! Each holder owns a *floor*, and leases what it needs beyond that from a pool. A holder gets less
//! when the pool is short and never waits, so leases cannot deadlock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The part of a budget that is in no holder's floor. Clones share it. The default is empty.
#[derive(Clone, Debug, Default)]
pub struct LeasePool(Arc<Pool>);

#[derive(Debug, Default)]
struct Pool {
    capacity: usize,
    available: AtomicUsize,
    parent: Option<LeasePool>,
}

impl LeasePool {
    pub fn new(capacity: usize) -> LeasePool {
        LeasePool::within(None, capacity)
    }

    /// Returns a pool whose holders together lease at most `capacity` from this one.
    pub fn capped(&self, capacity: usize) -> LeasePool {
        LeasePool::within(Some(self.clone()), capacity)
    }

    fn within(parent: Option<LeasePool>, capacity: usize) -> LeasePool {
        LeasePool(Arc::new(Pool {
            capacity,
            available: AtomicUsize::new(capacity),
            parent,
        }))
    }

    /// Adds a holder. It leases in multiples of `step`, so most changes touch no shared memory.
    pub fn lease(&self, floor: usize, step: usize) -> Lease {
        Lease {
            pool: self.clone(),
            floor,
            step: step.max(1),
            leased: 0,
        }
    }

    pub fn capacity(&self) -> usize {
        self.0.capacity
    }

    pub fn available(&self) -> usize {
        let own = self.0.available.load(Ordering::Relaxed);
        let parent = self.0.parent.as_ref();
        parent.map_or(own, |it| own.min(it.available()))
    }

    /// Takes as much of `wanted` as is available, and returns that amount.
    fn take(&self, wanted: usize) -> usize {
        let available = &self.0.available;
        let mut before = available.load(Ordering::Relaxed);
        while before > 0 {
            let after = before.saturating_sub(wanted);
            match available.compare_exchange(before, after, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => break,
                Err(current) => before = current,
            }
        }
        let own = before.min(wanted);
        let taken = self.0.parent.as_ref().map_or(own, |it| it.take(own));
        if taken < own {
            available.fetch_add(own - taken, Ordering::Relaxed);
        }
        taken
    }

    fn release(&self, amount: usize) {
        if let Some(parent) = &self.0.parent {
            parent.release(amount);
        }
        let before = self.0.available.fetch_add(amount, Ordering::Relaxed);
        assert!(amount <= self.0.capacity - before, "it was leased");
    }
}

/// One holder's floor and what it has leased. Dropping it returns the leased part.
#[derive(Debug)]
pub struct Lease {
    pool: LeasePool,
    floor: usize,
    step: usize,
    leased: usize,
}

impl Lease {
    /// Returns a budget that shares nothing.
    pub fn fixed(size: usize) -> Lease {
        LeasePool::default().lease(size, 1)
    }

    /// Grows or shrinks to cover `wanted`, and returns how much of that the holder may use.
    #[inline]
    pub fn resize(&mut self, wanted: usize) -> usize {
        let step_count = wanted.saturating_sub(self.floor).div_ceil(self.step);
        let target = step_count.saturating_mul(self.step);
        if target < self.leased {
            self.pool.release(self.leased - target);
            self.leased = target;
        } else if wanted > self.size() {
            self.leased += self.pool.take(target - self.leased);
        }
        wanted.min(self.size())
    }

    /// Returns the floor plus the leased amount.
    pub fn size(&self) -> usize {
        self.floor.saturating_add(self.leased)
    }

    /// Returns the floor plus the whole pool.
    pub fn size_max(&self) -> usize {
        self.floor.saturating_add(self.pool.capacity())
    }

    pub fn floor(&self) -> usize {
        self.floor
    }

    pub fn pool(&self) -> &LeasePool {
        &self.pool
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holders_lease_in_steps_and_keep_their_floors() {
        let pool = LeasePool::new(100);
        let (mut busy, mut other) = (pool.lease(10, 8), pool.lease(10, 8));
        assert_eq!((busy.resize(10), pool.available()), (10, 100));
        assert_eq!((busy.resize(11), pool.available()), (11, 92));
        assert_eq!((busy.resize(usize::MAX), other.resize(50)), (110, 10));
        assert_eq!((busy.resize(90), other.resize(50)), (90, 30));
        drop((busy, other));
        assert_eq!(pool.available(), 100);
    }

    #[test]
    fn a_capped_pool_is_limited_by_its_cap_and_by_its_parent() {
        let pool = LeasePool::new(100);
        let [mut stuck, mut healthy] = [(); 2].map(|()| pool.capped(60).lease(0, 1));
        assert_eq!((stuck.resize(100), healthy.resize(100)), (60, 40));
        assert_eq!(healthy.pool().available(), 0);
        drop(stuck);
        assert_eq!((healthy.resize(100), pool.available()), (60, 40));
    }
}
