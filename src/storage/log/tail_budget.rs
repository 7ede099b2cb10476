//! The memory budget of a shard's tail cache.
//!
//! New memory costs a page fault for every 4 KiB, which is more than all other work on it. So a
//! budget that was derived from the broker's memory starts small, and evicted frames are reused for
//! new requests. It grows towards its maximum only while readers miss the cache, or still need
//! its oldest batches.
//!
//! Beyond its floor, a shard leases the memory from the node's pool. While the pool is low, every
//! shard evicts its leased batches that are not among the newest of the node.
//!
//! # Non-obvious
//! - Memory is freed when an append needs it, because the allocator returns idle memory to the
//!   system. So unwritten batches take up to half of such a budget.
//! - A cached batch keeps its whole request frame in memory, including batches that were rejected
//!   or that other shards have already evicted. A shard therefore also evicts a batch once the
//!   broker has received as many bytes after it as all tail caches hold together.
//! - Eviction needs no I/O, so a hung disk holds only its unwritten batches. Those count for at
//!   most half of a shard's equal share.

mod byte_clock;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use ringlog_config::SharedBudget;
use ringlog_protocol::types::{Lease, Offset, ShardId};

use crate::log::log::LogInner;
use byte_clock::ByteClock;

/// A shard leases its equal share in this many steps. Quiet shards are checked as many times while
/// the node's cache is filled once.
const STEP_COUNT: usize = 64;

/// The pool is low below its capacity divided by this. The rest lasts until woken shards evict.
const LOW_DIVISOR: usize = 16;

/// The newest batches of the node, up to this many quarters of its cache, are not reclaimed.
const PROTECTED_QUARTERS: u64 = 3;

/// A growing budget starts at this size, and never shrinks below it.
const LIMIT_MIN: usize = 64 << 20;

/// It shrinks by a quarter after this multiple of itself was written without a miss.
const UNMISSED_FACTOR: usize = 4;

/// What the tail caches of a node share. Each shard has a clone.
#[derive(Clone)]
pub struct NodeTailCache {
    budget: SharedBudget,
    /// The budgets of all shards together.
    total_size: u64,
    /// One shard's equal share of them.
    share: usize,
    /// The bytes of the produce requests that were received.
    produced: ByteClock,
    /// The bytes that were charged to the caches.
    charged: ByteClock,
}

impl NodeTailCache {
    pub fn new(budget: SharedBudget, shard_count: usize) -> NodeTailCache {
        let share = budget.floor + budget.pool.capacity() / shard_count;
        let total_size = share.saturating_mul(shard_count) as u64;
        let clock = || ByteClock::new(shard_count, total_size / STEP_COUNT as u64);
        NodeTailCache {
            budget,
            total_size,
            share,
            produced: clock(),
            charged: clock(),
        }
    }

    fn is_low(&self) -> bool {
        self.budget.pool.available() < self.budget.pool.capacity() / LOW_DIVISOR
    }
}

/// Bytes that the tails of all logs of a shard may keep after they were written. The oldest go
/// first, whichever log they are of.
#[derive(Clone)]
pub struct TailBudget {
    inner: Rc<RefCell<BudgetInner>>,
}

struct BudgetInner {
    size_max: usize,
    /// The current budget, between `limit_min` and `size_max`.
    limit: usize,
    limit_min: usize,
    /// Charged since the last miss or the last shrinking.
    unmissed_size: usize,
    used: usize,
    /// Appended bytes that no segment has yet.
    unwritten_size: usize,
    /// The cached blocks of indexes, which count as unwritten bytes do.
    index_size: Rc<Cell<usize>>,
    counts_unwritten: bool,
    written: VecDeque<WrittenRun>,
    /// Logs that were dropped with their batches since their runs were last removed.
    dropped_count: usize,
    node: NodeTailCache,
    shard: ShardId,
    lease: Lease,
    /// Makes a shard call [`TailBudget::evict`] later.
    wake: Box<dyn Fn(ShardId)>,
}

impl BudgetInner {
    /// Returns the bytes that count against `limit`.
    fn held_size(&self) -> usize {
        let counted_max = if self.counts_unwritten {
            self.limit.min(self.node.share) / 2
        } else {
            0
        };
        self.used + (self.unwritten_size + self.index_size.get()).min(counted_max)
    }

    /// Adjusts the lease, and returns whether the oldest run must be evicted. Otherwise sets the
    /// deadlines at which that can change without an append on this shard.
    fn must_evict(&mut self) -> bool {
        let held_size = self.held_size();
        let granted = self.lease.resize(held_size.min(self.limit));
        let node = &self.node;
        let oldest = self.written.front();
        let expires_at = oldest.map(|it| it.produced_before.saturating_add(node.total_size));
        let leased = oldest.filter(|_| self.used > self.lease.floor());
        let protected_size = node.total_size / 4 * PROTECTED_QUARTERS;
        let protected_until = leased.map(|it| it.charged_before + protected_size);
        let is_reclaimed = |until: u64| until < node.charged.now() && node.is_low();
        if expires_at.is_some_and(|at| held_size > self.limit || at < node.produced.now())
            || protected_until.is_some_and(|until| held_size > granted || is_reclaimed(until))
        {
            return true;
        }
        node.produced.set_deadline(self.shard, expires_at);
        node.charged.set_deadline(self.shard, protected_until);
        false
    }

    /// Raises the limit instead of evicting a batch that a consumer or a follower still needs.
    fn grow_for_readers(&mut self) {
        let is_needed = |run: &WrittenRun| {
            run.log.upgrade().is_some_and(|log| {
                let offset = (log.core.borrow().tail).last_offset_of_oldest(run.batch_count);
                offset.is_some_and(|it| is_unread(&log, it))
            })
        };
        if self.held_size() > self.limit
            && self.limit < self.size_max
            && self.written.front().is_some_and(is_needed)
        {
            let others = self.unwritten_size + self.index_size.get();
            self.limit = (self.used + others).min(self.size_max);
            self.unmissed_size = 0;
        }
    }
}

/// Batches of one log that were written one after the other.
struct WrittenRun {
    log: Weak<LogInner>,
    batch_count: usize,
    charge: usize,
    /// The node's clocks when the first batch was written.
    produced_before: u64,
    charged_before: u64,
}

/// The runs are searched for those of dropped logs once this costs at most so many steps for each.
const RUNS_PER_DROPPED_LOG: usize = 256;

/// A run ends at this charge, so that eviction is even.
const RUN_CHARGE_MAX: usize = 64 << 10;

impl TailBudget {
    pub fn new(size_max: usize) -> TailBudget {
        let node = NodeTailCache::new(SharedBudget::fixed(size_max), 1);
        TailBudget::of_shard(node, ShardId(0))
    }

    /// Returns one shard's part of a node's cache.
    pub fn of_shard(node: NodeTailCache, shard: ShardId) -> TailBudget {
        let lease = node.budget.lease(node.share / STEP_COUNT);
        let size_max = lease.size_max();
        TailBudget {
            inner: Rc::new(RefCell::new(BudgetInner {
                size_max,
                limit: size_max,
                limit_min: size_max,
                unmissed_size: 0,
                used: 0,
                unwritten_size: 0,
                index_size: Rc::default(),
                counts_unwritten: false,
                written: VecDeque::new(),
                dropped_count: 0,
                node,
                shard,
                lease,
                wake: Box::new(|_| {}),
            })),
        }
    }

    /// Sets how this shard asks another, or itself, to call [`TailBudget::evict`]. `wake` must only
    /// send a message.
    pub fn on_overdue(&self, wake: Box<dyn Fn(ShardId)>) {
        self.inner.borrow_mut().wake = wake;
    }

    /// Makes the budget grow on demand.
    pub fn start_small(&self) {
        let mut inner = self.inner.borrow_mut();
        inner.limit_min = inner.node.share.min(LIMIT_MIN);
        inner.limit = inner.limit_min;
        inner.counts_unwritten = true;
    }

    /// Returns the total that the shard's index caches keep up to date.
    pub(super) fn index_size(&self) -> Rc<Cell<usize>> {
        Rc::clone(&self.inner.borrow().index_size)
    }

    pub(super) fn add_unwritten(&self, size: u64) {
        self.inner.borrow_mut().unwritten_size += size as usize;
    }

    pub(super) fn remove_unwritten(&self, size: u64) {
        self.inner.borrow_mut().unwritten_size -= size as usize;
    }

    /// Notes that a log was dropped with its batches. Its runs keep the allocation of the log
    /// itself, which is not charged, so they must not wait for their eviction.
    pub(super) fn log_dropped(&self) {
        let inner = &mut *self.inner.borrow_mut();
        inner.dropped_count += 1;
        if inner.dropped_count * RUNS_PER_DROPPED_LOG >= inner.written.len() {
            inner.dropped_count = 0;
            inner.written.retain(|run| run.log.strong_count() > 0);
            inner.used = inner.written.iter().map(|run| run.charge).sum();
        }
    }

    /// Notes that a reader wanted a batch that is no longer cached.
    pub(super) fn missed(&self) {
        let mut inner = self.inner.borrow_mut();
        inner.limit = (inner.held_size() * 2).clamp(inner.limit, inner.size_max);
        inner.unmissed_size = 0;
    }

    /// Counts a produce request of `size` bytes that this shard has received.
    pub fn request_received(&self, size: usize) {
        let mut inner = self.inner.borrow_mut();
        if let Some(time) = inner.node.produced.advance(size) {
            inner.node.produced.wake_overdue(time, &*inner.wake);
        }
    }

    /// Returns the bytes of all produce requests that the broker has received.
    pub fn received_size(&self) -> u64 {
        self.inner.borrow().node.produced.now()
    }

    /// Returns the [`TailBudget::received_size`] from which requests may stay in memory, if they
    /// may take at least `size_min` bytes.
    pub(super) fn oldest_kept(&self, size_min: u64) -> u64 {
        let size = self.inner.borrow().node.total_size.max(size_min);
        self.received_size().saturating_sub(size)
    }

    /// Bytes in use by batches that could be dropped.
    pub fn used(&self) -> usize {
        self.inner.borrow().used
    }

    /// The next unaccounted batch of `log` was written: from now on it may be dropped.
    pub(super) fn batch_written(&self, log: &Rc<LogInner>, charge: usize) {
        let mut inner = self.inner.borrow_mut();
        inner.used += charge;
        if let Some(time) = inner.node.charged.advance(charge)
            && inner.node.is_low()
        {
            inner.node.charged.wake_overdue(time, &*inner.wake);
        }
        inner.unmissed_size += charge;
        if inner.unmissed_size / UNMISSED_FACTOR > inner.limit {
            inner.limit = (inner.limit / 4 * 3).max(inner.limit_min);
            inner.unmissed_size = 0;
        }
        if let Some(last) = inner.written.back_mut()
            && last.charge < RUN_CHARGE_MAX
            && last.log.as_ptr() == Rc::as_ptr(log)
        {
            last.batch_count += 1;
            last.charge += charge;
            return;
        }
        let produced_before = inner.node.produced.now();
        let charged_before = inner.node.charged.now();
        inner.written.push_back(WrittenRun {
            produced_before,
            charged_before,
            log: Rc::downgrade(log),
            batch_count: 1,
            charge,
        });
    }

    /// Drops the oldest written batches that exceed the budget or are too old. No tail may be
    /// borrowed.
    pub fn evict(&self) {
        loop {
            let mut inner = self.inner.borrow_mut();
            inner.grow_for_readers();
            if !inner.must_evict() {
                return;
            }
            let run = inner.written.pop_front().expect("it is due");
            inner.used -= run.charge;
            if let Some(log) = run.log.upgrade() {
                drop(inner);
                let mut core = log.core.borrow_mut();
                (0..run.batch_count).for_each(|_| core.tail.evict_front());
            }
        }
    }
}

/// Returns whether a consumer or an in-sync follower lacks the record at `offset`.
fn is_unread(log: &LogInner, offset: Offset) -> bool {
    let high_watermark = log.replication.high_watermark.get();
    high_watermark.is_some_and(|it| it <= offset)
        || (log.readers.borrow_mut()).need(offset, log.reactor.recent())
}
