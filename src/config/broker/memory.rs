//! Dividing the broker's memory total among the shards and the pools that they share.

use std::fmt;

use ringlog_protocol::types::{Lease, LeasePool};

use crate::coordinators::memory::scale_defaults;
use crate::{BrokerConfig, FULL_BUDGET_SHARDS_MAX, Value};

const MIB: u64 = 1 << 20;

/// The default total is the process's memory limit divided by this. The rest is left to the page
/// cache, which serves older records, and to other programs.
const LIMIT_DIVISOR: u64 = 4;

/// Assumed where the system reports no limit.
const LIMIT_UNKNOWN: u64 = 4 << 30;

/// A shard's share is divided by these for requests, for responses, and for memory without a budget
/// of its own: write buffers, indexes and the allocator's overhead.
const REQUEST_DIVISOR: u64 = 8;
const RESPONSE_DIVISOR: u64 = 16;
const OVERHEAD_DIVISOR: u64 = 8;

/// The journals of a node with many shards get a shard's share divided by this.
const JOURNAL_DIVISOR: u64 = 4;

/// A journal's memory in ring sizes: the cached ring, and batches that wait for their segments.
const JOURNAL_MEMORY_FACTOR: u64 = 3;

/// The default of `shard.journal.bytes`.
const RING_SIZE_DEFAULT: usize = 32 << 20;

/// Unless that key is set, rings grow up to this size. Those of a shard stay within this fraction
/// of its tail cache, which gives up the memory.
const RING_SIZE_MAX: usize = 256 << 20;
const GROWN_RING_DIVISOR: usize = 4;

/// The pool of rings allows for this fraction more journals than placement intends.
const SPARE_JOURNALS_DIVISOR: usize = 4;

/// A holder's guaranteed minimum is its equal share of a derived budget divided by these. The rest
/// is pooled.
const TAIL_CACHE_FLOOR_DIVISOR: usize = 8;
const RESPONSE_FLOOR_DIVISOR: usize = 2;
const RING_FLOOR_DIVISOR: usize = 2;

const REQUEST_BYTES_MIN: u64 = 16 * MIB;
const RESPONSE_BYTES_MIN: u64 = 4 * MIB;

const JOURNAL_KEY: &str = "shard.journal.bytes";
const REQUEST_KEY: &str = "shard.request.memory.bytes";
const RESPONSE_KEY: &str = "shard.response.memory.bytes";
const TAIL_CACHE_KEY: &str = "shard.tail.cache.bytes";

/// The memory budgets of a running broker, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct MemoryBudget {
    /// The smaller of RAM and the cgroup's limit, divided among the cluster nodes on this host.
    pub limit: u64,
    /// All budgets of all shards. Differs from `memory.total.bytes` where per-shard keys are set or
    /// the minimum budgets exceed it.
    pub total: u64,
    /// Per shard, for request frames; the same amount again is for decoding them.
    pub shard_request_bytes: u64,
    /// Per shard, on average: the shards share it unless its key is set.
    pub shard_response_bytes: u64,
    /// Per shard, on average: the shards share it unless its key is set.
    pub shard_tail_cache_bytes: u64,
}

impl MemoryBudget {
    /// Divides the total among `shard_count` shards and stores the result in `config`. A budget
    /// that was set by its key or by its field keeps its value.
    #[doc(hidden)]
    pub fn apply(
        config: &mut BrokerConfig,
        limit: Option<u64>,
        shard_count: usize,
    ) -> MemoryBudget {
        let limit = limit.unwrap_or(LIMIT_UNKNOWN);
        scale_defaults(&mut config.settings, limit);
        let total = u64::try_from(config.settings.number("memory.total.bytes")).ok();
        let total = total.filter(|&total| total > 0);
        let share = total.unwrap_or(limit / LIMIT_DIVISOR) / shard_count as u64;
        let request = budget(
            config,
            REQUEST_KEY,
            config.shard_request_memory_bytes,
            |max| {
                (share / REQUEST_DIVISOR)
                    .max(request_bytes_min(config))
                    .min(max)
            },
        );
        let response = budget(
            config,
            RESPONSE_KEY,
            config.shard_response_memory_bytes,
            |max| (share / RESPONSE_DIVISOR).clamp(RESPONSE_BYTES_MIN, max),
        );
        let others = request.saturating_mul(2).saturating_add(response);
        let others = others.saturating_add(share / OVERHEAD_DIVISOR);
        let others = others.saturating_add(fit_journals(config, share, shard_count));
        let tail_cache = budget(
            config,
            TAIL_CACHE_KEY,
            config.shard_tail_cache_bytes,
            |_| share.saturating_sub(others),
        );
        config.shard_request_memory_bytes = request as usize;
        config.shard_response_memory_bytes = response as usize;
        config.shard_tail_cache_bytes = tail_cache as usize;
        MemoryBudget {
            limit,
            total: others
                .saturating_add(tail_cache)
                .saturating_mul(shard_count as u64),
            shard_request_bytes: request,
            shard_response_bytes: response,
            shard_tail_cache_bytes: tail_cache,
        }
    }

    /// Returns the memory that the broker's budgets leave to the page cache.
    pub fn page_cache_bytes(&self) -> u64 {
        self.limit.saturating_sub(self.total)
    }
}

/// A budget of the node: a guaranteed minimum for each holder, and a pool with the rest. Clones
/// share the pool.
#[derive(Clone, Debug)]
pub struct SharedBudget {
    pub floor: usize,
    pub pool: LeasePool,
}

impl SharedBudget {
    /// Gives each holder its equal share of `total`, divided by `floor_divisor`, as its minimum.
    pub fn new(total: usize, holder_count: usize, floor_divisor: usize) -> SharedBudget {
        // A single holder has no use for a pool.
        let divisor = if holder_count > 1 { floor_divisor } else { 1 };
        let floor = (total / holder_count).div_ceil(divisor);
        SharedBudget {
            floor,
            pool: LeasePool::new(total - floor * holder_count),
        }
    }

    /// Gives each holder `size`, and pools nothing.
    pub fn fixed(size: usize) -> SharedBudget {
        SharedBudget::new(size, 1, 1)
    }

    /// Adds a holder, which leases in multiples of `step`.
    pub fn lease(&self, step: usize) -> Lease {
        self.pool.lease(self.floor, step)
    }
}

impl BrokerConfig {
    /// Returns whether the tail cache has the size that its key gives, whatever readers need.
    #[doc(hidden)]
    pub fn has_fixed_tail_cache(&self) -> bool {
        self.settings.is_set(TAIL_CACHE_KEY)
    }

    /// Creates the node's budget for the tail cache.
    #[doc(hidden)]
    pub fn tail_cache_budget(&self, shard_count: usize) -> SharedBudget {
        let share = self.shard_tail_cache_bytes;
        self.shared(TAIL_CACHE_KEY, share, shard_count, TAIL_CACHE_FLOOR_DIVISOR)
    }

    /// Creates the node's budget for records in responses.
    #[doc(hidden)]
    pub fn response_budget(&self, shard_count: usize) -> SharedBudget {
        let share = self.shard_response_memory_bytes;
        self.shared(RESPONSE_KEY, share, shard_count, RESPONSE_FLOOR_DIVISOR)
    }

    /// Creates the node's budget for ring sizes, with a minimum for each shard in each directory.
    #[doc(hidden)]
    pub fn ring_budget(&self, shard_count: usize) -> SharedBudget {
        let share = self.settings.number(JOURNAL_KEY) as usize;
        let journal_count = shard_count * self.log_dirs.len().max(1);
        self.shared(JOURNAL_KEY, share, journal_count, RING_FLOOR_DIVISOR)
    }

    /// Returns the ring size that a journal asks for. The pool suffices for the journals that
    /// placement intends, and some more; any further journal may get only its minimum.
    #[doc(hidden)]
    pub fn ring_size(&self, shard_count: usize) -> u64 {
        let SharedBudget { floor, pool } = self.ring_budget(shard_count);
        // The directories divide the shards among them, and share a shard at an uneven boundary.
        let count = self.log_dirs.len().max(1);
        let uneven = (1..count).filter(|index| !(index * shard_count).is_multiple_of(count));
        let intended = shard_count + uneven.count();
        let expected = (intended + intended / SPARE_JOURNALS_DIVISOR).min(shard_count * count);
        let size = floor + pool.capacity() / expected;
        size.min(RING_SIZE_DEFAULT).max(floor) as u64
    }

    /// Returns the size up to which a journal's rings may grow, if it is larger than theirs.
    #[doc(hidden)]
    pub fn ring_size_max(&self) -> u64 {
        if self.settings.is_set(JOURNAL_KEY) {
            return 0;
        }
        let size = self.shard_tail_cache_bytes / GROWN_RING_DIVISOR / self.log_dirs.len().max(1);
        size.min(RING_SIZE_MAX) as u64
    }

    /// Pools the shares of `count` holders, unless the user has set their size with `key`.
    fn shared(&self, key: &str, share: usize, count: usize, floor_divisor: usize) -> SharedBudget {
        if self.settings.is_set(key) {
            SharedBudget::fixed(share)
        } else {
            SharedBudget::new(share.saturating_mul(count), count, floor_divisor)
        }
    }
}

/// Returns `field` if the user chose it; else the result of `derive`, given the key's default.
fn budget(config: &BrokerConfig, key: &str, field: usize, derive: impl Fn(u64) -> u64) -> u64 {
    let default = config.settings.number(key) as u64;
    if config.settings.is_set(key) || field as u64 != default {
        field as u64
    } else {
        derive(default)
    }
}

/// Lowers the average ring size to fit a shard's `share`, and returns the bytes that its journals
/// take from that share. Journals of an explicit size, or of few shards, are outside the total.
fn fit_journals(config: &mut BrokerConfig, share: u64, shard_count: usize) -> u64 {
    if shard_count <= FULL_BUDGET_SHARDS_MAX || config.settings.is_set(JOURNAL_KEY) {
        return 0;
    }
    let factor = JOURNAL_MEMORY_FACTOR * config.log_dirs.len().max(1) as u64;
    let fitting = (share / JOURNAL_DIVISOR / factor / MIB).max(1) * MIB;
    let ring_size = fitting.min(config.settings.number(JOURNAL_KEY) as u64);
    let setting = config.settings.get(JOURNAL_KEY);
    let mut setting = setting.expect("the key is in the table").clone();
    setting.value = Some(Value::Number(ring_size as i64));
    config.settings.put(setting);
    ring_size * factor
}

/// A size limit that the user has raised must still fit into the budget for requests.
fn request_bytes_min(config: &BrokerConfig) -> u64 {
    let keys = ["socket.request.max.bytes", "message.max.bytes"];
    let chosen = keys.into_iter().filter(|key| config.settings.is_set(key));
    let sizes = chosen.map(|key| config.settings.number(key) as u64);
    sizes.fold(REQUEST_BYTES_MIN, u64::max)
}

impl fmt::Display for MemoryBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "memory budget {} of {} MiB; per shard: tail cache {} MiB, requests 2 x {} MiB, \
             responses {} MiB",
            self.total / MIB,
            self.limit / MIB,
            self.shard_tail_cache_bytes / MIB,
            self.shard_request_bytes / MIB,
            self.shard_response_bytes / MIB,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn config(overrides: &[&str]) -> BrokerConfig {
        let overrides: Vec<String> = overrides.iter().map(|&text| text.to_owned()).collect();
        BrokerConfig::load(None, &overrides).unwrap()
    }

    /// Total, tail cache, requests and responses in MiB.
    fn budgets(mut config: BrokerConfig, limit: u64, shard_count: usize) -> [u64; 4] {
        let budget = MemoryBudget::apply(&mut config, Some(limit), shard_count);
        [
            budget.total,
            config.shard_tail_cache_bytes as u64,
            config.shard_request_memory_bytes as u64,
            config.shard_response_memory_bytes as u64,
        ]
        .map(|bytes| bytes / MIB)
    }

    #[test]
    fn default_total_is_a_quarter_of_the_limit_for_any_shard_count() {
        assert_eq!(budgets(config(&[]), 24 * GIB, 2), [6144, 2112, 256, 64]);
        assert_eq!(budgets(config(&[]), 16 * GIB, 32), [4096, 42, 16, 8]);
        assert_eq!(budgets(config(&[]), 512 * MIB, 1), [128, 72, 16, 8]);
    }

    #[test]
    fn minimum_budgets_leave_no_tail_cache() {
        assert_eq!(budgets(config(&[]), GIB, 32), [1280, 0, 16, 4]);
    }

    #[test]
    fn journals_of_many_shards_fit_into_the_total() {
        // Total, ring size and tail cache in MiB.
        let sizes = |setting: &str, shard_count| {
            let mut config = config(&["log.dirs=/a,/b,/c,/d", setting]);
            let budget = MemoryBudget::apply(&mut config, Some(64 * GIB), shard_count);
            let ring_size = config.settings.number(JOURNAL_KEY) as u64;
            [budget.total, ring_size, budget.shard_tail_cache_bytes].map(|bytes| bytes / MIB)
        };
        assert_eq!(sizes("memory.total.bytes=0", 64), [16384, 5, 84]);
        assert_eq!(sizes("memory.total.bytes=0", 8), [16384, 32, 832]);
        assert_eq!(sizes("memory.total.bytes=4294967296", 64), [4096, 1, 8]);
        assert_eq!(sizes("memory.total.bytes=1073741824", 4), [1024, 32, 144]);
        assert_eq!(sizes("shard.journal.bytes=33554432", 64), [16384, 32, 144]);
        assert_eq!(sizes("shard.journal.bytes=0", 64), [16384, 0, 144]);
    }

    #[test]
    fn rings_get_the_memory_of_unused_directories_within_the_total() {
        // The first, the last intended and the last possible ring, and their sum, in KiB.
        let rings = |setting: &str, shard_count: usize| {
            let mut config = config(&["log.dirs=/a,/b,/c,/d,/e,/f,/g,/h", setting]);
            MemoryBudget::apply(&mut config, Some(256 * GIB), shard_count);
            let (budget, wanted) = (
                config.ring_budget(shard_count),
                config.ring_size(shard_count),
            );
            let mut leases = Vec::from_iter((0..8 * shard_count).map(|_| budget.lease(1)));
            let sizes = Vec::from_iter(leases.iter_mut().map(|it| it.resize(wanted as usize)));
            let sum: usize = sizes.iter().sum();
            [
                sizes[0],
                sizes[shard_count - 1],
                sizes[sizes.len() - 1],
                sum,
            ]
            .map(|it| it >> 10)
        };
        assert_eq!(
            rings("memory.total.bytes=0", 128),
            [18944, 18944, 2560, 1024 * 5120]
        );
        assert_eq!(
            rings("memory.total.bytes=0", 2),
            [32768, 32768, 32768, 16 * 32768]
        );
        assert_eq!(rings("shard.journal.bytes=67108864", 128)[..3], [65536; 3]);
        assert_eq!(rings("shard.journal.bytes=0", 128), [0; 4]);
        assert_eq!(
            config(&[]).settings.number(JOURNAL_KEY),
            RING_SIZE_DEFAULT as i64
        );
    }

    #[test]
    fn explicit_values_win() {
        let total = config(&["memory.total.bytes=1073741824"]);
        assert_eq!(budgets(total, 24 * GIB, 2), [1024, 288, 64, 32]);
        // The key's default value, set explicitly.
        let tail_cache = config(&["shard.tail.cache.bytes=67108864"]);
        assert_eq!(budgets(tail_cache, 24 * GIB, 2), [2048, 64, 256, 64]);
        let mut field = config(&[]);
        field.shard_response_memory_bytes = 1 << 20;
        assert_eq!(budgets(field, 24 * GIB, 2), [6144, 2175, 256, 1]);
    }

    #[test]
    fn request_budget_holds_the_configured_request_size() {
        let large = config(&["socket.request.max.bytes=52428800"]);
        assert_eq!(budgets(large, 2 * GIB, 2), [512, 108, 50, 16]);
    }
}
