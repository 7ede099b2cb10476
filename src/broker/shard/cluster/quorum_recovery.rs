//! Makes a stopped voter the only voter of a new quorum, after the majority is lost for good.
//!
//! The new quorum has a new identity, so its nodes and those of the old one reject each other.

use std::path::Path;
use std::sync::Arc;

use ringlog_config::BrokerConfig;
use ringlog_controller::Controller;
use ringlog_controller::quorum::{Quorum, QuorumOptions, QuorumSecurity, salvage};
use ringlog_io::{Disk, Reactor};
use ringlog_protocol::types::NodeId;
use ringlog_state::metadata::{CLUSTER_METADATA_TOPIC, MetadataImage};

use super::conversion::QUORUM_FILE;
use super::start::quorum_options;
use crate::shard::kernel::directories::METADATA_DIRECTORY;
use crate::shard::kernel::error::ShardError;
use crate::shard::startup::prepare::{self, DirectoryLocks, Purpose};

/// Broker epochs are indexes, and must not repeat those of entries that this voter missed.
const INDEX_GAP: u64 = 1_000_000;

/// A planned recovery. It holds the locks of the log directories.
pub struct QuorumRecovery {
    pub last_term: u64,
    pub last_index: u64,
    /// The nodes whose replicas are given up.
    pub lost: Vec<NodeId>,
    /// The partitions that may lose committed records.
    pub incomplete: Vec<String>,
    controller: Controller,
    options: QuorumOptions,
    _locks: DirectoryLocks,
}

impl QuorumRecovery {
    /// Reads the metadata without changing it. `lost` defaults to all other voters.
    pub async fn plan(
        reactor: &Reactor,
        config: BrokerConfig,
        lost: Option<Vec<NodeId>>,
    ) -> Result<QuorumRecovery, ShardError> {
        let (disk, first) = (reactor.disk(), &config.log_dirs[METADATA_DIRECTORY]);
        // Claiming would format an empty directory, or import one of Kafka's.
        if !has_quorum_file(&disk, first).await {
            let what = "has no readable quorum file; only a voter of a cluster has the metadata";
            return Err(ShardError::directory(first, what));
        }
        let locks = DirectoryLocks::default();
        let prepared = prepare::claim(reactor, &config, Purpose::Start, &locks).await?;
        let options = quorum_options(reactor, &config, &prepared, QuorumSecurity::default());
        let stored = salvage(&disk, &options)
            .await
            .map_err(ShardError::cluster)?;
        let mut controller = Controller::for_cluster(Arc::new(config));
        controller
            .restore(&stored.snapshot)
            .map_err(ShardError::cluster)?;
        for entry in &stored.entries {
            controller
                .replay_entry(entry)
                .map_err(ShardError::cluster)?;
        }
        let is_other_node = |id: &NodeId| {
            *id != options.node_id
                && (stored.voters.contains(id) || controller.image().broker(*id).is_some())
        };
        let lost = lost.unwrap_or_else(|| {
            stored
                .voters
                .iter()
                .copied()
                .filter(is_other_node)
                .collect()
        });
        if let Some(id) = lost.iter().find(|id| !is_other_node(id)) {
            let reason = format!("node {id} is not another node of this cluster; correct --lost");
            return Err(ShardError::cluster(reason));
        }
        Ok(QuorumRecovery {
            last_term: stored.last_term,
            last_index: stored.last_index,
            incomplete: controller
                .abandon_brokers(&lost)
                .map_err(ShardError::cluster)?,
            lost,
            controller,
            options,
            _locks: locks,
        })
    }

    pub fn cluster_id(&self) -> &str {
        &self.options.cluster_id
    }

    /// The metadata of the new quorum.
    pub fn image(&self) -> &MetadataImage {
        self.controller.image()
    }

    /// Atomically replaces the quorum file.
    pub async fn apply(&self, reactor: &Reactor) -> Result<(), ShardError> {
        let (index, snapshot) = (
            self.last_index + INDEX_GAP,
            self.controller.encode_snapshot(),
        );
        let founded = Quorum::found(reactor, &self.options, index, snapshot);
        founded.await.map_err(ShardError::cluster)
    }
}

async fn has_quorum_file(disk: &Disk, directory: &Path) -> bool {
    let entries = disk
        .list_dir(&directory.join(format!("{CLUSTER_METADATA_TOPIC}-0")))
        .await;
    entries.is_ok_and(|entries| entries.iter().any(|it| it.name == QUORUM_FILE))
}
