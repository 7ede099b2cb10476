//! The state from which all shards of a broker start.

use std::sync::Arc;

use bytes::Bytes;
use ringlog_config::BrokerConfig;
use ringlog_io::MeshBuilder;
use ringlog_io::store::{self, ObjectStore};
use ringlog_state::coordinator::MemoryBudget;
use ringlog_storage::log::CoveragePoints;

use crate::shard::balance::RandomMoves;
use crate::shard::kernel::broken_guarantee::Broken;
use crate::shard::kernel::calls::Message;
use crate::shard::kernel::image_log::ImageLog;
use crate::shard::kernel::plan::KernelPlan;
use crate::shard::kernel::progress::StartupProgress;
use crate::shard::mirror::copy::NodeCopies;
use crate::shard::share::session::SessionTable;
use crate::shard::startup::prepare::DirectoryLocks;
use crate::shard::tiering::NodeTiering;

/// Made once, cloned to each shard.
#[derive(Clone)]
pub struct ShardPlan {
    pub(super) kernel: KernelPlan,
    pub(super) group_memory: MemoryBudget,
    pub(super) share_state_memory: MemoryBudget,
    pub(super) transaction_memory: MemoryBudget,
    pub(super) share_sessions: SessionTable,
    pub(super) mesh: MeshBuilder<Message>,
    pub(super) store: Option<ObjectStore>,
    pub(super) tiering: NodeTiering,
    pub(super) copies: NodeCopies,
    pub(crate) random_moves: Option<RandomMoves>,
    pub(super) locks: DirectoryLocks,
}

impl ShardPlan {
    pub fn new(config: Arc<BrokerConfig>, shard_count: usize) -> ShardPlan {
        ShardPlan {
            group_memory: MemoryBudget::new(config.group_settings().memory_size_max),
            share_state_memory: MemoryBudget::new(config.share_settings().memory_bytes),
            transaction_memory: MemoryBudget::new(config.transaction_settings().memory_bytes),
            share_sessions: SessionTable::new(config.share_settings().sessions_max),
            store: config.store_settings().as_ref().map(store::open),
            tiering: NodeTiering::new(&config),
            copies: NodeCopies::default(),
            mesh: MeshBuilder::new(shard_count),
            random_moves: None,
            locks: DirectoryLocks::default(),
            kernel: KernelPlan::new(config, shard_count),
        }
    }

    /// For simulations only: changes the records that a mirror's source returns.
    pub(crate) fn with_source_fault(mut self, fault: fn(&[u8]) -> Bytes) -> ShardPlan {
        self.copies.source_fault = Some(fault);
        self
    }

    /// For simulations only: replaces the object store.
    pub(crate) fn with_store(mut self, store: ObjectStore) -> ShardPlan {
        self.store = Some(store);
        self
    }

    /// For simulations only: records every metadata image that a shard applies.
    pub(crate) fn with_image_log(mut self, log: ImageLog) -> ShardPlan {
        self.kernel.image_log = Some(log);
        self
    }

    /// For simulations only: sets the injected bugs and the coverage points to count.
    pub fn instrumented(mut self, broken: Broken, coverage: CoveragePoints) -> ShardPlan {
        self.kernel.broken = broken;
        self.kernel.cleaner.broken = broken.cleaning;
        self.kernel.journals.broken = broken.journal;
        self.kernel.coverage = coverage;
        self
    }

    pub(crate) fn report_startup_to(&mut self, progress: StartupProgress) {
        self.kernel.startup = progress;
    }
}
