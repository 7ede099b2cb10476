//! The I/O budgets that the shards of a large node share in one log directory.
//!
//! The per-shard budgets suit a disk that a few shards use. On a node with more, all shards
//! together get the budgets of those few, and a shard that is alone keeps its whole budget.
//!
//! **Invariant:** nothing here delays or replaces a flush that an acknowledgement waits for.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use ringlog_base::types::Monotonic;
use ringlog_runtime::io::SharedSemaphore;
use ringlog_settings::config::{FULL_BUDGET_SHARDS_MAX, IoBudgets};

use crate::log::LogDirectory;

/// The value of `rested_at` during a flush.
const FLUSHING: u64 = u64::MAX;

/// One for each log directory, used by all shards.
pub struct DiskBudget {
    /// The shards that have more than a small write in their write window.
    pub(super) writer_count: AtomicUsize,
    /// The window's maximum is set explicitly, so every shard may reach it.
    pub(super) is_window_max_set: bool,
    /// `None` if the shards' budget is set explicitly.
    background: Option<SharedSemaphore>,
    /// Bytes that kill-safe logs have written since any shard began a flush.
    cached_bytes: AtomicUsize,
    cached_bytes_max: usize,
    /// The [`Monotonic`] time from which an early flush may start.
    rested_at: AtomicU64,
}

impl DiskBudget {
    /// Returns `None` if there are too few shards to exceed their budgets, or to be folded.
    pub fn new(budgets: &IoBudgets, shard_count: usize) -> Option<Arc<DiskBudget>> {
        let background = || SharedSemaphore::new(budgets.background_max * FULL_BUDGET_SHARDS_MAX);
        (shard_count >= FULL_BUDGET_SHARDS_MAX).then(|| {
            Arc::new(DiskBudget {
                writer_count: AtomicUsize::new(0),
                is_window_max_set: budgets.is_write_window_set,
                background: (!budgets.is_background_set).then(background),
                cached_bytes: AtomicUsize::new(0),
                cached_bytes_max: budgets.flush_step * FULL_BUDGET_SHARDS_MAX,
                rested_at: AtomicU64::new(0),
            })
        })
    }

    /// Counts a kill-safe write. Returns `true` to the one caller that must flush the device.
    pub(super) fn add_cached(&self, size: usize) -> bool {
        let before = self.cached_bytes.fetch_add(size, Relaxed);
        before < self.cached_bytes_max && before + size >= self.cached_bytes_max
    }

    /// Returns `true` to one caller after the disk has rested. That caller must flush the device.
    pub(super) fn claim_early_flush(&self, now: Monotonic) -> bool {
        let rested_at = &self.rested_at;
        let at = rested_at.load(Relaxed);
        now.0 >= at
            && rested_at
                .compare_exchange(at, FLUSHING, Relaxed, Relaxed)
                .is_ok()
    }

    pub(super) fn flush_began(&self) {
        self.cached_bytes.store(0, Relaxed);
        self.rested_at.store(FLUSHING, Relaxed);
    }

    pub(super) fn flush_ended(&self, rested_at: Monotonic) {
        self.rested_at.store(rested_at.0, Relaxed);
    }
}

impl LogDirectory {
    /// Subjects this shard to the directory's shared budgets. Call it before opening a log.
    #[doc(hidden)]
    pub fn share_budget(&self, budget: &Arc<DiskBudget>) {
        self.write_window()
            .shared
            .get_or_init(|| Arc::clone(budget));
        self.committer().shared.get_or_init(|| Arc::clone(budget));
        if let Some(background) = &budget.background {
            self.disk().share_background(background);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use ringlog_settings::config::BrokerConfig;

    use super::*;

    pub(in crate::log::write) fn of_64_shards(overrides: &[&str]) -> Arc<DiskBudget> {
        let overrides: Vec<String> = overrides.iter().map(|&it| it.to_owned()).collect();
        let config = BrokerConfig::load(None, &overrides).unwrap();
        DiskBudget::new(&config.io_budgets(), 64).unwrap()
    }

    #[test]
    fn few_shards_and_an_explicit_background_budget_share_nothing() {
        let budgets = BrokerConfig::default().io_budgets();
        assert!(DiskBudget::new(&budgets, 3).is_none());
        assert!(DiskBudget::new(&budgets, 4).unwrap().background.is_some());
        let explicit = of_64_shards(&["shard.background.io.max.bytes=2097152"]);
        assert!(explicit.background.is_none());
    }

    #[test]
    fn one_shard_flushes_after_all_have_written_64_mib() {
        let budget = of_64_shards(&[]);
        for _ in 0..2 {
            let due: Vec<u32> = (1..=100).filter(|_| budget.add_cached(1 << 20)).collect();
            assert_eq!(due, [64]);
            budget.flush_began();
        }
    }

    #[test]
    fn one_shard_flushes_early_after_each_pause() {
        let budget = of_64_shards(&[]);
        let claims = |now| {
            (0..64)
                .filter(|_| budget.claim_early_flush(Monotonic(now)))
                .count()
        };
        assert_eq!(claims(1), 1);
        budget.flush_ended(Monotonic(10));
        assert_eq!([9, 10, 11].map(claims), [0, 1, 0]);
    }
}
