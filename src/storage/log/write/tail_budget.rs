//! The memory budget of a shard's tail cache.
//!
//! New memory costs a page fault for every 4 KiB, which is more than all other work on it. So a
//! budget that was derived from the broker's memory starts small, and evicted frames are reused for
//! new requests. It grows towards its maximum only while readers miss the cache, or still need
//! its oldest batches.
//!
//! # Non-obvious
//! - Memory is freed when an append needs it, because the allocator returns idle memory to the
//!   system. So unwritten batches take up to half of such a budget, and the batches of a large
//!   deleted log wait for their turn to be evicted.
//! - A cached batch keeps its whole request frame in memory, including batches that were rejected
//!   or that other shards have already evicted. A shard therefore also evicts a batch once the
//!   broker has received as many bytes after it as all tail caches hold together.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use super::readers;
use crate::log::log::LogInner;

/// A shard adds to [`ProducedBytes`] in steps of this size, so that cores rarely share a write.
const PUBLISHED_SIZE_MIN: usize = 256 << 10;

/// A growing budget starts at this size, and never shrinks below it.
const LIMIT_MIN: usize = 64 << 20;

/// It shrinks by a quarter after this multiple of itself was written without a miss.
const UNMISSED_FACTOR: usize = 4;

/// The bytes of produce requests that all shards of a broker have received.
#[derive(Clone, Default)]
pub struct ProducedBytes(Arc<AtomicU64>);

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
    counts_unwritten: bool,
    written: VecDeque<WrittenRun>,
    /// The charged batches of dropped logs. Their runs keep the addresses from being reused.
    retired: BTreeMap<*const LogInner, VecDeque<[Bytes; 2]>>,
    /// Logs that were dropped with their batches since their runs were last removed.
    dropped_count: usize,
    produced: ProducedBytes,
    /// Received by this shard and not yet added to `produced`.
    unpublished_size: usize,
    /// The budgets of all shards together.
    total_size_max: u64,
}

impl BudgetInner {
    /// Returns the bytes that count against `limit`.
    fn held_size(&self) -> usize {
        let counted_max = if self.counts_unwritten {
            self.limit / 2
        } else {
            0
        };
        self.used + self.unwritten_size.min(counted_max)
    }

    /// Raises the limit instead of evicting a batch that a consumer or a follower still needs.
    fn grow_for_readers(&mut self) {
        let is_needed = |run: &WrittenRun| {
            run.log
                .upgrade()
                .is_some_and(|log| readers::need_oldest(&log, run.batch_count))
        };
        if self.held_size() > self.limit
            && self.limit < self.size_max
            && self.written.front().is_some_and(is_needed)
        {
            self.limit = (self.used + self.unwritten_size).min(self.size_max);
            self.unmissed_size = 0;
        }
    }
}

/// Batches of one log that were written one after the other.
struct WrittenRun {
    log: Weak<LogInner>,
    batch_count: usize,
    charge: usize,
    /// [`ProducedBytes`] when the first batch was written.
    produced_before: u64,
}

/// A dropped log's batches stay only if they have this many bytes. Their runs keep the allocation of
/// the log itself, which is not charged.
const RETIRED_SIZE_MIN: usize = 256 << 10;

/// The runs are searched for those of dropped logs once this costs at most so many steps for each.
const RUNS_PER_DROPPED_LOG: usize = 256;

/// A run ends at this charge, so that eviction is even.
const RUN_CHARGE_MAX: usize = 64 << 10;

impl TailBudget {
    pub fn new(size_max: usize) -> TailBudget {
        TailBudget::of_shard(size_max, 1, ProducedBytes::default())
    }

    /// Returns the budget of one of `shard_count` shards that share `produced`.
    #[doc(hidden)]
    pub fn of_shard(size_max: usize, shard_count: usize, produced: ProducedBytes) -> TailBudget {
        TailBudget {
            inner: Rc::new(RefCell::new(BudgetInner {
                size_max,
                limit: size_max,
                limit_min: size_max,
                unmissed_size: 0,
                used: 0,
                unwritten_size: 0,
                counts_unwritten: false,
                written: VecDeque::new(),
                retired: BTreeMap::new(),
                dropped_count: 0,
                produced,
                unpublished_size: 0,
                total_size_max: size_max.saturating_mul(shard_count) as u64,
            })),
        }
    }

    /// Makes the budget grow on demand.
    #[doc(hidden)]
    pub fn start_small(&self) {
        let mut inner = self.inner.borrow_mut();
        inner.limit_min = inner.size_max.min(LIMIT_MIN);
        inner.limit = inner.limit_min;
        inner.counts_unwritten = true;
    }

    pub(in crate::log) fn add_unwritten(&self, size: u64) {
        self.inner.borrow_mut().unwritten_size += size as usize;
    }

    pub(in crate::log) fn remove_unwritten(&self, size: u64) {
        self.inner.borrow_mut().unwritten_size -= size as usize;
    }

    /// Keeps the written batches of a log that is dropped, if their memory is worth reusing.
    pub(in crate::log) fn retire(&self, log: &LogInner, batches: VecDeque<[Bytes; 2]>) {
        if batches.is_empty() {
            return;
        }
        let inner = &mut *self.inner.borrow_mut();
        if batches.iter().flatten().map(Bytes::len).sum::<usize>() >= RETIRED_SIZE_MIN {
            inner.retired.insert(log, batches);
            return;
        }
        inner.dropped_count += 1;
        if inner.dropped_count * RUNS_PER_DROPPED_LOG >= inner.written.len() {
            inner.dropped_count = 0;
            inner.written.retain(|run| {
                let stays =
                    run.log.strong_count() > 0 || inner.retired.contains_key(&run.log.as_ptr());
                inner.used -= if stays { 0 } else { run.charge };
                stays
            });
        }
    }

    /// Notes that a reader wanted a batch that is no longer cached.
    pub(in crate::log) fn missed(&self) {
        let mut inner = self.inner.borrow_mut();
        inner.limit = (inner.held_size() * 2).clamp(inner.limit, inner.size_max);
        inner.unmissed_size = 0;
    }

    /// Counts a produce request of `size` bytes that this shard has received.
    #[doc(hidden)]
    pub fn request_received(&self, size: usize) {
        let mut inner = self.inner.borrow_mut();
        inner.unpublished_size += size;
        if inner.unpublished_size >= PUBLISHED_SIZE_MIN {
            let size = std::mem::take(&mut inner.unpublished_size);
            inner.produced.0.fetch_add(size as u64, Ordering::Relaxed);
        }
    }

    /// Returns the bytes of all produce requests that the broker has received.
    #[doc(hidden)]
    pub fn received_size(&self) -> u64 {
        self.inner.borrow().produced.0.load(Ordering::Relaxed)
    }

    /// Returns the [`TailBudget::received_size`] from which requests may stay in memory, if they
    /// may take at least `size_min` bytes.
    pub(in crate::log) fn oldest_kept(&self, size_min: u64) -> u64 {
        let size = self.inner.borrow().total_size_max.max(size_min);
        self.received_size().saturating_sub(size)
    }

    /// Bytes in use by batches that could be dropped.
    pub fn used(&self) -> usize {
        self.inner.borrow().used
    }

    /// The next unaccounted batch of `log` was written: from now on it may be dropped.
    pub(in crate::log) fn batch_written(&self, log: &Rc<LogInner>, charge: usize) {
        let mut inner = self.inner.borrow_mut();
        inner.used += charge;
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
        let produced_before = inner.produced.0.load(Ordering::Relaxed);
        inner.written.push_back(WrittenRun {
            produced_before,
            log: Rc::downgrade(log),
            batch_count: 1,
            charge,
        });
    }

    /// Drops the oldest written batches that exceed the budget or are too old. No tail may be
    /// borrowed.
    #[doc(hidden)]
    pub fn evict(&self) {
        let oldest_kept = self.oldest_kept(0);
        loop {
            let mut inner = self.inner.borrow_mut();
            inner.grow_for_readers();
            let is_full = inner.held_size() > inner.limit;
            let is_evicted = |run: &mut WrittenRun| is_full || run.produced_before < oldest_kept;
            let Some(run) = inner.written.pop_front_if(is_evicted) else {
                return;
            };
            inner.used -= run.charge;
            if let Some(log) = run.log.upgrade() {
                drop(inner);
                let mut core = log.core.borrow_mut();
                (0..run.batch_count).for_each(|_| core.tail.evict_front());
            } else if let Some(batches) = inner.retired.get_mut(&run.log.as_ptr()) {
                batches.drain(..run.batch_count.min(batches.len()));
                if batches.is_empty() {
                    inner.retired.remove(&run.log.as_ptr());
                }
            }
        }
    }
}
