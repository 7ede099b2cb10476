//! The limits on the broker's disk traffic.

use std::fmt;

use crate::{BrokerConfig, CleanerConfig};

/// Up to this many shards each have the default I/O budgets and journal size. More shards share.
pub const FULL_BUDGET_SHARDS_MAX: usize = 4;

/// The I/O budgets in the static configuration. Sizes are in bytes, per shard and log directory.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct IoBudgets {
    pub write_window_max: usize,
    pub background_max: usize,
    pub is_background_set: bool,
    pub flush_step: usize,
    /// Otherwise a disk with slow flushes gets a larger step.
    pub is_flush_step_set: bool,
    pub allows_dsync: bool,
    /// Per shard, for all log directories.
    pub kernel_workers_max: u32,
    /// Bytes per second for the whole broker. `None` is unlimited.
    cleaner_rate: Option<f64>,
    /// Bytes per second for the whole broker. `None` is off.
    verify_rate: Option<u64>,
}

impl IoBudgets {
    /// Returns the background bytes that all shards have together, if that limits them.
    pub fn shared_background(&self, shard_count: usize) -> Option<usize> {
        let is_shared = shard_count >= FULL_BUDGET_SHARDS_MAX && !self.is_background_set;
        is_shared.then_some(self.background_max * FULL_BUDGET_SHARDS_MAX)
    }
}

impl BrokerConfig {
    #[doc(hidden)]
    pub fn io_budgets(&self) -> IoBudgets {
        // The table keeps these keys between 1 and 2^30.
        let number = |name| self.settings.number(name) as u32;
        let mut kernel_workers_max = number("shard.kernel.workers.max");
        if !self.settings.is_set("shard.kernel.workers.max") {
            kernel_workers_max *= self.log_dirs.len().max(1) as u32;
        }
        IoBudgets {
            write_window_max: number("shard.write.window.max.bytes") as usize,
            background_max: number("shard.background.io.max.bytes") as usize,
            is_background_set: self.settings.is_set("shard.background.io.max.bytes"),
            flush_step: number("shard.flush.step.bytes") as usize,
            is_flush_step_set: self.settings.is_set("shard.flush.step.bytes"),
            allows_dsync: self.settings.boolean("shard.write.dsync.enable"),
            kernel_workers_max,
            cleaner_rate: CleanerConfig::of(&self.settings).bytes_per_second,
            verify_rate: self.log_verify_bytes_per_second,
        }
    }
}

impl fmt::Display for IoBudgets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = |bytes: f64| (bytes / f64::from(1 << 20) * 1000.0).round() / 1000.0;
        let rate = |rate: Option<f64>, otherwise: &str| {
            rate.map_or(otherwise.to_owned(), |it| format!("{} MiB/s", mib(it)))
        };
        write!(
            f,
            "I/O budgets: cleaner {}, verification {}; per shard: write window {} MiB, \
             background {} MiB, flush step {} MiB{}, {} kernel workers",
            rate(self.cleaner_rate, "unlimited"),
            rate(self.verify_rate.map(|it| it as f64), "off"),
            mib(self.write_window_max as f64),
            mib(self.background_max as f64),
            mib(self.flush_step as f64),
            if self.is_flush_step_set {
                ""
            } else {
                " or more"
            },
            self.kernel_workers_max,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_workers_grow_with_the_directories() {
        let overrides = ["log.dirs=/a,/b,/c", "shard.kernel.workers.max=32"].map(str::to_owned);
        let load = |count: usize| BrokerConfig::load(None, &overrides[..count]).unwrap();
        let workers = [1, 2].map(|count| load(count).io_budgets().kernel_workers_max);
        assert_eq!(workers, [96, 32]);
    }

    #[test]
    fn many_shards_share_only_the_default_background_budget() {
        let default = BrokerConfig::default().io_budgets();
        let sizes = [2, 4, 32].map(|count| default.shared_background(count));
        assert_eq!(sizes, [None, Some(8 << 20), Some(8 << 20)]);
        let overrides = ["shard.background.io.max.bytes=2097152".to_owned()];
        let explicit = BrokerConfig::load(None, &overrides).unwrap().io_budgets();
        assert_eq!(explicit.shared_background(32), None);
    }

    #[test]
    fn every_key_sets_its_own_budget() {
        assert_eq!(
            BrokerConfig::default().io_budgets().to_string(),
            "I/O budgets: cleaner unlimited, verification 1 MiB/s; per shard: write window \
             16 MiB, background 2 MiB, flush step 16 MiB or more, 32 kernel workers"
        );
        let overrides = [
            "shard.write.window.max.bytes=3145728",
            "shard.background.io.max.bytes=262144",
            "shard.flush.step.bytes=5242880",
            "shard.kernel.workers.max=7",
            "log.cleaner.io.max.bytes.per.second=9437184",
            "log.verify.bytes.per.second=0",
        ];
        let config = BrokerConfig::load(None, &overrides.map(str::to_owned)).unwrap();
        assert_eq!(
            config.io_budgets().to_string(),
            "I/O budgets: cleaner 9 MiB/s, verification off; per shard: write window 3 MiB, \
             background 0.25 MiB, flush step 5 MiB, 7 kernel workers"
        );
    }
}
