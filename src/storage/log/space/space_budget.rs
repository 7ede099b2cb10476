//! Accounting of free disk space, so that produce requests are rejected before the disk is full.
//!
//! Two counters per file system only grow: the bytes that shards have *claimed* for writes, and the
//! claimed bytes that have *settled* (were written or abandoned). Each measurement of free space
//! sets a directory's limit for claims to `settled + free - reserve`. A claim fails at the limit,
//! so the reserve holds at any write rate, however old the measurement is.
//!
//! # Non-obvious
//! - A shard claims and settles in steps of [`STEP`]; most batches touch no shared counter.
//! - Every error is on the safe side. A write into zeroed or allocated blocks is claimed although
//!   it takes no new space, and the next measurement corrects that.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize};

use ringlog_io::SharedNotify;

/// Bytes that a shard claims in advance, or settles, at a time.
const STEP: u64 = 64 << 10;

/// The default reserve is this fraction of the file system, within the bounds that follow.
const DEFAULT_RESERVE_DIVISOR: u64 = 50;
const DEFAULT_RESERVE_MIN: u64 = 8 << 20;
const DEFAULT_RESERVE_MAX: u64 = 256 << 20;

/// The reserve file has half the size of the reserve, up to this.
const RESERVE_FILE_SIZE_MAX: u64 = 64 << 20;

/// Space is low when the headroom is less than twice the reserve, up to this.
const LOW_HEADROOM_MAX: u64 = 512 << 20;

/// Writes resume at a headroom of a quarter of the reserve, within these bounds.
const RESUME_HEADROOM_MIN: u64 = 1 << 20;
const RESUME_HEADROOM_MAX: u64 = 64 << 20;

/// How much space a log directory has above its reserve.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SpaceLevel {
    Plenty,
    /// Deleted data is removed at once, and nothing is allocated ahead of writes.
    Low,
    /// Produce requests and new partitions are rejected as well.
    Full,
}

impl SpaceLevel {
    fn decode(value: u8) -> SpaceLevel {
        [SpaceLevel::Plenty, SpaceLevel::Low, SpaceLevel::Full][usize::from(value)]
    }
}

/// The claims on one file system, from all its log directories and shards. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct SpaceClaims(Arc<Claims>);

#[derive(Debug, Default)]
struct Claims {
    claimed: AtomicU64,
    settled: AtomicU64,
    /// Whether the next claim must notify `grown`.
    is_watched: AtomicBool,
    grown: SharedNotify,
}

impl Claims {
    /// A notification that is lost in a race only delays a measurement.
    fn report_growth(&self) {
        if self.is_watched.load(Relaxed) {
            self.is_watched.store(false, Relaxed);
            self.grown.notify_all();
        }
    }
}

/// The space of one log directory, as all shards see it. Clones share it.
#[derive(Clone, Debug)]
pub struct SpaceBudget(Arc<Budget>);

#[derive(Debug, Default)]
struct Budget {
    claims: SpaceClaims,
    /// `None` for a directory whose space is not managed.
    reserve: Option<u64>,
    limit: AtomicU64,
    level: AtomicU8,
    level_changed: SharedNotify,
    /// Operations that failed for lack of space and wait to be retried.
    waiter_count: AtomicUsize,
    needs_reserve_file: AtomicBool,
    is_monitored: AtomicBool,
    rejected_count: AtomicU64,
}

/// Returns the reserve of a file system of `total_bytes` when none is configured.
pub fn default_reserve(total_bytes: u64) -> u64 {
    (total_bytes / DEFAULT_RESERVE_DIVISOR).clamp(DEFAULT_RESERVE_MIN, DEFAULT_RESERVE_MAX)
}

impl SpaceBudget {
    /// Creates the budget of a directory that has `free_bytes` now.
    pub fn new(claims: SpaceClaims, reserve: u64, free_bytes: u64) -> SpaceBudget {
        let budget = SpaceBudget(Arc::new(Budget {
            claims,
            reserve: Some(reserve),
            needs_reserve_file: AtomicBool::new(true),
            ..Budget::default()
        }));
        budget.update(budget.settled(), free_bytes);
        budget
    }

    /// Creates a budget that admits everything. The first write without space fails the directory.
    pub fn unmanaged() -> SpaceBudget {
        SpaceBudget(Arc::new(Budget {
            limit: AtomicU64::new(u64::MAX),
            ..Budget::default()
        }))
    }

    pub(in crate::log) fn is_managed(&self) -> bool {
        self.0.reserve.is_some()
    }

    /// Returns the bytes that produce requests must leave free.
    pub fn reserve(&self) -> u64 {
        self.0.reserve.unwrap_or(0)
    }

    pub(in crate::log) fn reserve_file_size(&self) -> u64 {
        (self.reserve() / 2).min(RESERVE_FILE_SIZE_MAX)
    }

    /// Returns the headroom at which a full directory accepts records again.
    pub(in crate::log) fn resume_headroom(&self) -> u64 {
        (self.reserve() / 4).clamp(RESUME_HEADROOM_MIN, RESUME_HEADROOM_MAX)
    }

    fn low_headroom(&self) -> u64 {
        self.reserve().saturating_mul(2).min(LOW_HEADROOM_MAX)
    }

    pub fn level(&self) -> SpaceLevel {
        SpaceLevel::decode(self.0.level.load(Relaxed))
    }

    /// Returns how many batches were rejected for lack of space.
    pub fn rejected_count(&self) -> u64 {
        self.0.rejected_count.load(Relaxed)
    }

    /// Returns the bytes that can still be claimed.
    pub(in crate::log) fn headroom(&self) -> u64 {
        let claimed = self.0.claims.0.claimed.load(Relaxed);
        self.0.limit.load(Relaxed).saturating_sub(claimed)
    }

    /// Returns the value to pass to [`SpaceBudget::update`]. Call it before measuring.
    pub(in crate::log) fn settled(&self) -> u64 {
        self.0.claims.0.settled.load(Acquire)
    }

    /// Applies a measurement of free space and returns the level that it replaces.
    pub(in crate::log) fn update(&self, settled: u64, free_bytes: u64) -> SpaceLevel {
        let limit = settled.saturating_add(free_bytes);
        let limit = limit.saturating_sub(self.reserve());
        self.0.limit.store(limit, Relaxed);
        let headroom = self.headroom();
        let may_resume = headroom >= self.resume_headroom() && !self.needs_reserve_file();
        let stays_full = self.level() == SpaceLevel::Full && !may_resume;
        let level = if headroom == 0 || stays_full || self.has_waiters() {
            SpaceLevel::Full
        } else if headroom < self.low_headroom() {
            SpaceLevel::Low
        } else {
            SpaceLevel::Plenty
        };
        self.replace_level(level)
    }

    fn replace_level(&self, level: SpaceLevel) -> SpaceLevel {
        let before = SpaceLevel::decode(self.0.level.swap(level as u8, Relaxed));
        if before != level {
            self.0.level_changed.notify_all();
        }
        before
    }

    /// Waits until space is low or has run out.
    pub async fn until_low(&self) {
        let is_low = || self.level() != SpaceLevel::Plenty;
        self.0.level_changed.until(is_low).await;
    }

    pub(in crate::log) fn claimed(&self) -> u64 {
        self.0.claims.0.claimed.load(Relaxed)
    }

    /// Waits until [`SpaceBudget::claimed`] exceeds `size`.
    pub(in crate::log) async fn until_claimed_above(&self, size: u64) {
        let claims = &self.0.claims.0;
        let has_grown = || {
            claims.is_watched.store(true, Relaxed);
            self.claimed() > size
        };
        claims.grown.until(has_grown).await;
    }

    /// Lifts the limit when free space cannot be measured: an old limit would end all writes.
    pub(in crate::log) fn forget_measurement(&self) {
        self.update(0, u64::MAX);
    }

    pub(in crate::log) fn mark_full(&self) {
        self.replace_level(SpaceLevel::Full);
    }

    /// Claims `size` bytes if that leaves `margin` bytes of headroom.
    fn claim(&self, size: u64, margin: u64) -> bool {
        let limit = self.0.limit.load(Relaxed).saturating_sub(margin);
        let add = |claimed: u64| Some(claimed + size).filter(|&sum| sum <= limit);
        let claimed = &self.0.claims.0.claimed;
        let is_claimed = claimed.try_update(Relaxed, Relaxed, add).is_ok();
        self.0.claims.0.report_growth();
        is_claimed
    }

    pub(in crate::log) fn needs_reserve_file(&self) -> bool {
        self.0.needs_reserve_file.load(Relaxed)
    }

    pub(in crate::log) fn set_needs_reserve_file(&self, is_needed: bool) {
        self.0.needs_reserve_file.store(is_needed, Relaxed);
    }

    pub(in crate::log) fn is_monitored(&self) -> bool {
        self.0.is_monitored.load(Relaxed)
    }

    pub(in crate::log) fn set_monitored(&self) {
        self.0.is_monitored.store(true, Relaxed);
    }

    pub(in crate::log) fn has_waiters(&self) -> bool {
        self.0.waiter_count.load(Relaxed) > 0
    }

    pub(in crate::log) fn add_waiter(&self) {
        self.0.waiter_count.fetch_add(1, Relaxed);
    }

    pub(in crate::log) fn remove_waiter(&self) {
        self.0.waiter_count.fetch_sub(1, Relaxed);
    }
}

/// One shard's share of a [`SpaceBudget`].
pub(in crate::log) struct ShardSpace {
    pub(in crate::log) budget: SpaceBudget,
    /// Claimed and not yet appended.
    credit: Cell<u64>,
    /// Settled and not yet added to the shared counter.
    unreported: Cell<u64>,
}

impl ShardSpace {
    pub(in crate::log) fn new(budget: SpaceBudget) -> ShardSpace {
        ShardSpace {
            budget,
            credit: Cell::new(0),
            unreported: Cell::new(0),
        }
    }

    /// Returns whether a produced batch of `size` bytes fits, and holds the space for it if so.
    /// After one batch is rejected all are, so that small batches cannot starve large ones.
    pub(in crate::log) fn admit(&self, size: u64) -> bool {
        if self.budget.level() != SpaceLevel::Full {
            if size <= self.credit.get() {
                return true;
            }
            if self.budget.claim(size - self.credit.get() + STEP, 0) {
                self.credit.set(size + STEP);
                return true;
            }
            self.budget.mark_full();
        }
        self.budget.0.rejected_count.fetch_add(1, Relaxed);
        false
    }

    /// Charges an appended batch. The metadata log appends without admission, from the reserve.
    pub(in crate::log) fn charge(&self, size: u64) {
        let credit = self.credit.get();
        if size <= credit {
            return self.credit.set(credit - size);
        }
        let claimed = &self.budget.0.claims.0.claimed;
        claimed.fetch_add(size - credit + STEP, Relaxed);
        self.budget.0.claims.0.report_growth();
        self.credit.set(STEP);
    }

    /// Claims space for blocks ahead of the writes, unless that would make space low.
    pub(in crate::log) fn claim_optional(&self, size: u64) -> bool {
        let budget = &self.budget;
        budget.level() == SpaceLevel::Plenty && budget.claim(size, budget.low_headroom())
    }

    /// Claims space for a cleaned segment. Compaction frees space, so it may run while space is
    /// low, but it never makes the directory full.
    pub(in crate::log) fn claim_for_cleaning(&self, size: u64) -> bool {
        let budget = &self.budget;
        budget.level() != SpaceLevel::Full && budget.claim(size, budget.resume_headroom())
    }

    /// Records that claimed bytes are on the disk, or never will be.
    pub(in crate::log) fn settle(&self, size: u64) {
        let unreported = self.unreported.get() + size;
        if unreported < STEP {
            return self.unreported.set(unreported);
        }
        let settled = &self.budget.0.claims.0.settled;
        settled.fetch_add(unreported, Release);
        self.unreported.set(0);
    }
}
