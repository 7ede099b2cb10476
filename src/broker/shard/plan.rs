//! What all shards of a broker start from.

use std::sync::Arc;

use super::Broken;
use super::balance::RandomMoves;
use super::broker_connection::InterBrokerSecurity;
use super::calls::Message;
use super::image_log::ImageLog;
use super::metadata::published::Published;
use super::replicas::state::OfflinePartitions;
use super::replication::BrokenReplication;
use super::replication::throttle::Throttles;
use super::share::session::SessionTable;
use super::startup::prepare::DirectoryLocks;
use super::startup::progress::StartupProgress;
use super::tiering::NodeTiering;
use crate::config::BrokerConfig;
use crate::coordinator::MemoryBudget;
use crate::io::MeshBuilder;
use crate::io::store::{self, ObjectStore};
use crate::log::{
    BrokenCleaning, BrokenJournal, CleanerResources, Journals, Landmarks, ProducedBytes,
};
use crate::profile::Timelines;

/// Made once, cloned to each shard.
#[derive(Clone)]
pub struct ShardPlan {
    pub(super) config: Arc<BrokerConfig>,
    pub(super) produced_bytes: ProducedBytes,
    pub(super) group_memory: MemoryBudget,
    pub(super) share_state_memory: MemoryBudget,
    pub(super) transaction_memory: MemoryBudget,
    pub(super) cleaner: CleanerResources,
    pub(super) journals: Journals,
    pub(super) share_sessions: SessionTable,
    pub(super) mesh: MeshBuilder<Message>,
    pub(super) broken: Broken,
    pub(super) broken_replication: Option<BrokenReplication>,
    pub(super) throttles: Throttles,
    pub(super) store: Option<ObjectStore>,
    pub(super) tiering: NodeTiering,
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
            config,
            produced_bytes: ProducedBytes::default(),
            journals: Journals::default(),
            mesh: MeshBuilder::new(shard_count),
            broken: Broken::default(),
            broken_replication: None,
            throttles: Throttles::default(),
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
    #[doc(hidden)]
    pub fn with_broken_cleaning(mut self, broken: Option<BrokenCleaning>) -> ShardPlan {
        self.cleaner.broken = broken;
        self
    }

    /// For simulations only: breaks a rule of the journal.
    #[doc(hidden)]
    pub fn with_broken_journal(mut self, broken: Option<BrokenJournal>) -> ShardPlan {
        self.journals.broken = broken;
        self
    }

    /// For simulations only: breaks a rule of replication.
    #[doc(hidden)]
    pub fn with_broken_replication(mut self, broken: Option<BrokenReplication>) -> Self {
        self.broken_replication = broken;
        self
    }

    /// For simulations only: replaces the object store.
    #[doc(hidden)]
    pub fn with_store(mut self, store: ObjectStore) -> ShardPlan {
        self.store = Some(store);
        self
    }

    /// For simulations only: records every metadata image that a shard applies.
    #[doc(hidden)]
    pub fn with_image_log(mut self, log: ImageLog) -> ShardPlan {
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
