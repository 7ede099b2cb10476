//! The pools from which a node's shards lease fetch sessions, open files and journal rings.
//!
//! Sessions and files stay leased after their last use. A shard that finds their pool empty asks
//! all shards to release the unused ones, and continues without waiting.

use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ringlog_config::{BrokerConfig, SharedBudget};
use ringlog_protocol::types::{Lease, Monotonic};
use ringlog_storage::log::{LogDirectory, Positions};

use super::core::{Core, Shard};
use super::metadata::descriptors::sealed_files_total;

/// A node asks its shards to release a resource at most once in this time.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(5);

/// The guaranteed minimums add up to the node's sessions and files divided by these.
const SESSION_FLOORS_DIVISOR: usize = 4;
const FILE_FLOORS_DIVISOR: usize = 2;

/// One of several log directories leases at most the pool of files divided by this.
const DIRECTORY_FILES_DIVISOR: usize = 2;

/// Direct and zero-copy reads open a segment separately.
const READ_PATH_COUNT: usize = 2;

/// The largest response that a replica or a mirror asks for, unless the operator sets a limit.
pub(in crate::shard) const CATCH_UP_SIZE_MAX: usize = 48 << 20;

/// One such response from each leader is at most a shard's request memory divided by this.
const CATCH_UP_MEMORY_DIVISOR: usize = 4;

/// Returns the size that the responses to a replica or a mirror may grow to from `size_min`.
pub(in crate::shard) fn catch_up_size_max(
    config: &BrokerConfig,
    leader_count: usize,
    size_min: usize,
) -> usize {
    let memory = config.shard_request_memory_bytes / CATCH_UP_MEMORY_DIVISOR / leader_count.max(1);
    memory.min(CATCH_UP_SIZE_MAX).max(size_min)
}

/// Shared by all shards.
pub(in crate::shard) struct NodeBudgets {
    sessions: SharedBudget,
    sessions_reclaim: ReclaimTimer,
    /// One for each log directory; empty if the system reports no limit.
    files: OnceLock<Vec<SharedBudget>>,
    files_reclaim: ReclaimTimer,
    rings: SharedBudget,
    /// `None` if every batch is copied for its write.
    pub(in crate::shard) positions: Option<Positions>,
}

/// The earliest time of the next request to release a resource.
#[derive(Default)]
struct ReclaimTimer(AtomicU64);

impl ReclaimTimer {
    fn try_start(&self, now: Monotonic) -> bool {
        let next = (now + RECLAIM_INTERVAL).0;
        self.0.load(Ordering::Relaxed) <= now.0 && self.0.swap(next, Ordering::Relaxed) <= now.0
    }
}

impl NodeBudgets {
    pub(in crate::shard) fn new(config: &BrokerConfig, shard_count: usize) -> Arc<NodeBudgets> {
        let slots = config.max_incremental_fetch_session_cache_slots;
        Arc::new(NodeBudgets {
            sessions: SharedBudget::new(slots, shard_count, SESSION_FLOORS_DIVISOR),
            sessions_reclaim: ReclaimTimer::default(),
            files: OnceLock::new(),
            files_reclaim: ReclaimTimer::default(),
            rings: config.ring_budget(shard_count),
            positions: config
                .settings
                .boolean("shard.write.zero.copy.enable")
                .then(Positions::default),
        })
    }

    pub(in crate::shard) fn lease_sessions(&self) -> Lease {
        self.sessions.lease(1)
    }
}

/// Divides `total` files, and returns the budget of each log directory.
fn divide_files(total: usize, shard_count: usize, directory_count: usize) -> Vec<SharedBudget> {
    let holder_count = READ_PATH_COUNT * shard_count * directory_count;
    let node = SharedBudget::new(total, holder_count, FILE_FLOORS_DIVISOR);
    let cap = node.pool.capacity() / DIRECTORY_FILES_DIVISOR.min(directory_count);
    let of_directory = |_| SharedBudget {
        floor: node.floor,
        pool: node.pool.capped(cap),
    };
    (0..directory_count).map(of_directory).collect()
}

impl Shard {
    pub(crate) fn positions(&self) -> Option<&Positions> {
        self.core.budgets.positions.as_ref()
    }
}

impl Core {
    /// Connects the directory with this index in `log.dirs` to the node's pools.
    pub(super) fn share_budgets(self: &Rc<Core>, index: usize, directory: &LogDirectory) {
        directory
            .journaling()
            .share_rings(self.budgets.rings.lease(1));
        if let Some(positions) = &self.budgets.positions {
            directory.share_positions(positions);
        }
        let files = self.budgets.files.get_or_init(|| {
            sealed_files_total(&self.reactor).map_or(Vec::new(), |total| {
                divide_files(
                    total,
                    self.reactor.shard_count(),
                    self.config.log_dirs.len(),
                )
            })
        });
        let core = Rc::downgrade(self);
        let on_shortage: Rc<dyn Fn()> = Rc::new(move || {
            if let Some(core) = core.upgrade() {
                core.reclaim(&core.budgets.files_reclaim, release_files);
            }
        });
        if let Some(files) = files.get(index) {
            directory.share_files(&files.pool, files.floor, &on_shortage);
        }
    }

    /// Lets this shard wake others whose cached batches are due for eviction.
    pub(in crate::shard) fn connect_tail_cache(self: &Rc<Core>) {
        let core = Rc::downgrade(self);
        self.tail_budget.on_overdue(Box::new(move |shard| {
            if let Some(core) = core.upgrade() {
                core.peers.notify(shard, |core| core.tail_budget.evict());
            }
        }));
    }

    /// Reclaims stale sessions, if the pool is why a consumer got none.
    pub(super) fn session_declined(&self) {
        let pool = &self.budgets.sessions.pool;
        if pool.capacity() > 0 && pool.available() == 0 {
            self.reclaim(&self.budgets.sessions_reclaim, |core| {
                core.fetches.release_sessions(core.reactor.now());
            });
        }
    }

    fn reclaim(&self, timer: &ReclaimTimer, release: fn(&Rc<Core>)) {
        if timer.try_start(self.reactor.now()) {
            for shard in self.shard_ids() {
                self.peers.notify(shard, release);
            }
        }
    }
}

fn release_files(core: &Rc<Core>) {
    for (_, directory) in core.opened_directories() {
        directory.release_files();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stuck_directory_leaves_the_floors_and_half_of_the_pool_of_files() {
        let budgets = divide_files(2048, 32, 8);
        let mut leases = [0, 0, 1, 2].map(|directory| budgets[directory].lease(1));
        assert_eq!(
            leases.each_mut().map(|it| it.resize(9999)),
            [514, 2, 514, 2]
        );
        assert_eq!(divide_files(2048, 32, 1)[0].lease(1).resize(9999), 1040);
        // There are more holders than files.
        assert_eq!(divide_files(2048, 192, 8)[0].lease(1).resize(256), 256);
    }
}
