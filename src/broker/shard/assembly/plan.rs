//! What all shards of a broker start from.

use std::sync::Arc;

use bytes::Bytes;
use ringlog_machines::coordinator::MemoryBudget;
use ringlog_runtime::io::MeshBuilder;
use ringlog_runtime::io::store::{self, ObjectStore};
use ringlog_settings::config::BrokerConfig;
use ringlog_storage::log::{
    BrokenCleaning, BrokenJournal, CleanerResources, Journals, Landmarks, NodeTailCache,
};

use crate::profile::Timelines;
use crate::shard::balance::RandomMoves;
use crate::shard::kernel::broken_promise::Broken;
use crate::shard::kernel::broker_connection::InterBrokerSecurity;
use crate::shard::kernel::budgets::NodeBudgets;
use crate::shard::kernel::calls::Message;
use crate::shard::kernel::image_log::ImageLog;
use crate::shard::kernel::metadata::published::Published;
use crate::shard::kernel::progress::StartupProgress;
use crate::shard::kernel::replicas::producer_budget::ProducerUsage;
use crate::shard::kernel::replicas::state::OfflinePartitions;
use crate::shard::kernel::replication::BrokenReplication;
use crate::shard::kernel::replication::brokers::PeerAddresses;
use crate::shard::kernel::replication::push::window::WindowPool;
use crate::shard::kernel::replication::throttle::Throttles;
use crate::shard::mirror::copy::NodeCopies;
use crate::shard::share::session::SessionTable;
use crate::shard::startup::prepare::DirectoryLocks;
use crate::shard::tiering::NodeTiering;

/// Made once, cloned to each shard.
#[derive(Clone)]
pub struct ShardPlan {
    pub(super) config: Arc<BrokerConfig>,
    pub(super) tail_cache: NodeTailCache,
    pub(super) budgets: Arc<NodeBudgets>,
    pub(super) group_memory: MemoryBudget,
    pub(super) share_state_memory: MemoryBudget,
    pub(super) transaction_memory: MemoryBudget,
    pub(super) cleaner: CleanerResources,
    pub(super) journals: Journals,
    pub(super) producer_usage: ProducerUsage,
    pub(super) share_sessions: SessionTable,
    pub(super) mesh: MeshBuilder<Message>,
    pub(super) broken: Broken,
    pub(super) broken_replication: Option<BrokenReplication>,
    pub(super) throttles: Throttles,
    pub(super) push_windows: WindowPool,
    pub(super) peer_addresses: PeerAddresses,
    pub(super) store: Option<ObjectStore>,
    pub(super) tiering: NodeTiering,
    pub(super) copies: NodeCopies,
    pub(super) landmarks: Landmarks,
    pub(super) image_log: Option<ImageLog>,
    pub(crate) random_moves: Option<RandomMoves>,
    pub(super) published: Published,
    pub(super) offline: OfflinePartitions,
    pub(super) timelines: Timelines,
    pub(crate) startup: StartupProgress,
    pub(super) locks: DirectoryLocks,
    pub(super) inter_broker: InterBrokerSecurity,
}

impl ShardPlan {
    pub fn new(config: Arc<BrokerConfig>, shard_count: usize) -> ShardPlan {
        ShardPlan {
            published: Published::new(&config),
            group_memory: MemoryBudget::new(config.group_settings().memory_size_max),
            share_state_memory: MemoryBudget::new(config.share_settings().memory_bytes),
            transaction_memory: MemoryBudget::new(config.transaction_settings().memory_bytes),
            cleaner: CleanerResources::new(shard_count * config.log_dirs.len()),
            share_sessions: SessionTable::new(config.share_settings().sessions_max),
            store: config.store_settings().as_ref().map(store::open),
            tiering: NodeTiering::new(&config),
            copies: NodeCopies::default(),
            tail_cache: NodeTailCache::new(config.tail_cache_budget(shard_count), shard_count),
            budgets: NodeBudgets::new(&config, shard_count),
            journals: Journals::new(&config),
            config,
            producer_usage: ProducerUsage::default(),
            mesh: MeshBuilder::new(shard_count),
            broken: Broken::default(),
            broken_replication: None,
            throttles: Throttles::default(),
            push_windows: WindowPool::default(),
            peer_addresses: PeerAddresses::default(),
            landmarks: Landmarks::default(),
            image_log: None,
            random_moves: None,
            offline: OfflinePartitions::default(),
            timelines: Timelines::new(shard_count),
            startup: StartupProgress::default(),
            locks: DirectoryLocks::default(),
            inter_broker: InterBrokerSecurity::default(),
        }
    }

    /// For simulations only: breaks a rule of compaction.
    pub(crate) fn with_broken_cleaning(mut self, broken: Option<BrokenCleaning>) -> ShardPlan {
        self.cleaner.broken = broken;
        self
    }

    /// For simulations only: breaks a rule of the journal.
    pub(crate) fn with_broken_journal(mut self, broken: Option<BrokenJournal>) -> ShardPlan {
        self.journals.broken = broken;
        self
    }

    /// For simulations only: breaks a rule of replication.
    pub(crate) fn with_broken_replication(mut self, broken: Option<BrokenReplication>) -> Self {
        self.broken_replication = broken;
        self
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
        self.image_log = Some(log);
        self
    }

    /// For simulations alone: what is done wrong, and what is counted.
    pub fn instrumented(self, broken: Broken, landmarks: Landmarks) -> ShardPlan {
        ShardPlan {
            broken,
            landmarks,
            ..self
        }
    }
}
