//! The memory for records in responses: a guaranteed minimum for each shard, and a pool for the
//! node.
//!
//! No response waits for memory, because a client that does not read would stop those that do.
//!
//! # Non-obvious
//! - Memory is reserved before a read, so a hung disk keeps it, as does a stalled client. Only a
//!   response's first direct reads may therefore take the last half of the budget, and the reads of
//!   one of several log directories reserve at most a quarter.

pub(super) mod unsent;
pub(super) mod zero_copy;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use ringlog_config::{BrokerConfig, SharedBudget};
use ringlog_protocol::types::{Lease, LeasePool, TopicIdPartition};

use crate::shard::Shard;

/// The usual bytes of records that a connection holds at a time.
pub(super) const WINDOW_SIZE_MAX: usize = 1 << 20;

/// A connection may hold this much beyond the budget, so that every client makes progress.
pub(super) const WINDOW_SIZE_MIN: usize = 64 << 10;

/// Further bytes from the tail cache that a response holds while memory is plentiful. It then needs
/// no more messages to the owners while it is sent.
const EXTRA_SIZE_MAX: usize = 16 << 20;

/// The eighths of the budget that stay free after a fetch's first window, and after further bytes.
const WINDOW_FREE_EIGHTHS: usize = 4;
const EXTRA_FREE_EIGHTHS: usize = 5;

/// The eighths that consumers' reads from disk leave to followers.
const FOLLOWER_EIGHTHS: usize = 1;

/// One large batch, and the pending reads of one directory, get the budget divided by these.
const BATCH_DIVISOR: usize = 4;
const DIRECTORY_DIVISOR: usize = 4;

const LEASE_STEP: usize = 256 << 10;

/// Shared by all shards.
#[derive(Clone)]
pub(super) struct ResponsePools {
    records: SharedBudget,
    /// The limits on pending reads; empty with one log directory.
    directories: Vec<SharedBudget>,
}

impl ResponsePools {
    pub(super) fn new(config: &BrokerConfig, shard_count: usize) -> ResponsePools {
        let records = config.response_budget(shard_count);
        let directories = config.log_dirs.iter().filter(|_| config.log_dirs.len() > 1);
        let directories = directories.map(|_| SharedBudget {
            floor: records.floor / DIRECTORY_DIVISOR,
            pool: LeasePool::new(records.pool.capacity() / DIRECTORY_DIVISOR),
        });
        ResponsePools {
            directories: directories.collect(),
            records,
        }
    }

    pub(super) fn for_shard(&self) -> ResponseMemory {
        let account = |budget: &SharedBudget| Account::new(budget.lease(LEASE_STEP));
        ResponseMemory {
            records: account(&self.records),
            directories: self.directories.iter().map(account).collect(),
            unlimited: Account::new(Lease::fixed(usize::MAX)),
        }
    }
}

/// The memory of the responses on one shard's connections.
pub(super) struct ResponseMemory {
    records: Rc<Account>,
    directories: Vec<Rc<Account>>,
    unlimited: Rc<Account>,
}

impl ResponseMemory {
    pub(super) fn used(&self) -> usize {
        self.records.used.get()
    }

    /// Reserves as much of `size` as is available.
    pub(super) fn reserve(&self, size: usize) -> Reservation {
        self.records.reserve(size)
    }

    /// Returns how much of `size` a reader may reserve for a read.
    pub(super) fn allowed(&self, size: usize, is_follower: bool) -> usize {
        if is_follower {
            size
        } else {
            size.min(self.records.spare(FOLLOWER_EIGHTHS))
        }
    }

    /// Counts as much of `size` as possible among the pending reads of a partition's directory.
    pub(super) fn begin_read(
        &self,
        shard: &Shard,
        partition: TopicIdPartition,
        size: usize,
    ) -> Reservation {
        let index = (!self.directories.is_empty()).then(|| shard.directory_index_of(partition));
        let account = index.flatten().and_then(|it| self.directories.get(it));
        account.unwrap_or(&self.unlimited).reserve(size)
    }

    /// Returns the bytes to reserve for the cached records of a response of up to `size_max`.
    pub(super) fn cached_size_max(&self, size_max: usize) -> usize {
        let window = self.records.spare(WINDOW_FREE_EIGHTHS).min(WINDOW_SIZE_MAX);
        let wanted = WINDOW_SIZE_MAX + size_max.min(EXTRA_SIZE_MAX);
        window.max(self.records.spare(EXTRA_FREE_EIGHTHS).min(wanted))
    }

    /// Returns the bytes that a response may reserve for direct reads beyond its first ones.
    pub(super) fn spare_for_reads(&self) -> usize {
        self.records.spare(WINDOW_FREE_EIGHTHS)
    }

    /// Returns the size of the largest batch that is sent in one chunk.
    pub(super) fn batch_size_max(&self) -> usize {
        (self.records.lease.borrow().size_max() / BATCH_DIVISOR).max(WINDOW_SIZE_MAX)
    }
}

struct Account {
    lease: RefCell<Lease>,
    used: Cell<usize>,
}

impl Account {
    fn new(lease: Lease) -> Rc<Account> {
        Rc::new(Account {
            lease: RefCell::new(lease),
            used: Cell::new(0),
        })
    }

    fn reserve(self: &Rc<Account>, size: usize) -> Reservation {
        let mut reservation = Reservation {
            account: Rc::clone(self),
            size: 0,
        };
        reservation.resize(size);
        reservation
    }

    /// Returns the free bytes beyond this many eighths of the shard's minimum and of the pool.
    fn spare(&self, eighths: usize) -> usize {
        let lease = self.lease.borrow();
        let beyond = |free: usize, capacity: usize| free.saturating_sub(capacity / 8 * eighths);
        beyond(lease.size() - self.used.get(), lease.floor())
            + beyond(lease.pool().available(), lease.pool().capacity())
    }
}

/// Bytes of a budget, which are released when this is dropped.
pub(super) struct Reservation {
    account: Rc<Account>,
    size: usize,
}

impl Reservation {
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Shrinks to `size`, or grows towards it as far as the budget allows.
    pub(super) fn resize(&mut self, size: usize) {
        let others = self.account.used.get() - self.size;
        let mut lease = self.account.lease.borrow_mut();
        let used = lease.resize(others.saturating_add(size));
        self.account.used.set(used);
        self.size = used - others;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Returns the memory of two of four shards.
    fn shards(setting: &str) -> [ResponseMemory; 2] {
        let config = BrokerConfig::load(None, &[setting.to_owned()]).unwrap();
        let pools = ResponsePools::new(&config, 4);
        [pools.for_shard(), pools.for_shard()]
    }

    #[test]
    fn a_shard_can_lease_all_but_the_floors_of_the_others() {
        let [busy, other] = shards("log.dirs=/a");
        let held = busy.reserve(usize::MAX);
        assert_eq!((held.size(), busy.cached_size_max(MIB)), (160 * MIB, 0));
        assert_eq!(other.reserve(usize::MAX).size(), 32 * MIB);
        assert_eq!(other.cached_size_max(MIB), 2 * MIB);
        drop(held);
        assert_eq!(other.reserve(usize::MAX).size(), 160 * MIB);
    }

    #[test]
    fn consumers_leave_a_reserve_to_followers() {
        let [memory, _] = shards("shard.response.memory.bytes=8388608");
        let reserve = |is_follower| memory.reserve(memory.allowed(MIB, is_follower));
        let held = [false; 20].map(reserve);
        assert_eq!(held.iter().map(Reservation::size).sum::<usize>(), 7 * MIB);
        assert_eq!(reserve(true).size(), MIB);
    }

    #[test]
    fn an_explicit_size_applies_to_each_shard() {
        let shards = shards("shard.response.memory.bytes=2097152");
        let held = shards.each_ref().map(|it| it.reserve(usize::MAX));
        assert_eq!(held.map(|it| it.size()), [2 * MIB; 2]);
    }
}
