//! Formats log directories without starting a node.

use std::path::{Path, PathBuf};

use ringlog_config::BrokerConfig;
use ringlog_io::{Boxed, Disk, Reactor};
use ringlog_log_state::{FirstQuorum, MetaProperties};
use ringlog_protocol::types::Release;
use ringlog_state::metadata::SecurityRecord;

use super::bootstrap;
use super::directory_format::{META_PROPERTIES, Origin, origin, read_meta_properties};
use super::prepare::{self, DirectoryLocks, Purpose};
use crate::shard::kernel::core::Shard;
use crate::shard::kernel::directories::METADATA_DIRECTORY;
use crate::shard::kernel::error::ShardError;

/// The result of formatting.
pub struct Formatted {
    pub cluster_id: String,
    /// In the order of `log.dirs`, and whether each had been formatted before.
    pub directories: Vec<(PathBuf, bool)>,
    /// Whether the directories are a cluster member's.
    pub is_member: bool,
    /// What the directories were first formatted with.
    pub first_quorum: FirstQuorum,
    /// Whether the node has started before. If it has metadata, it ignores the credentials.
    pub has_started: bool,
    /// The release with whose feature levels new metadata would start.
    pub first_release: Release,
}

impl Shard {
    /// Formats the configured log directories that are empty, without starting anything. A new
    /// node whose configuration names other nodes needs `cluster_id`.
    pub async fn format(reactor: &Reactor, config: &BrokerConfig) -> Result<Formatted, ShardError> {
        Shard::format_as(reactor, config, None, &[], Release::CURRENT).await
    }

    /// Like [`Shard::format`]. `credentials` become part of the first metadata. With `member_of`,
    /// a new node is a cluster member even if its configuration names no other node. A node that is
    /// already formatted keeps its mode.
    pub fn format_as<'a>(
        reactor: &'a Reactor,
        config: &'a BrokerConfig,
        member_of: Option<&'a FirstQuorum>,
        credentials: &'a [SecurityRecord],
        release: Release,
    ) -> Boxed<'a, Result<Formatted, ShardError>> {
        Box::pin(async move {
            let purpose = member_of.map_or(Purpose::Format, Purpose::FormatMember);
            let locks = DirectoryLocks::default();
            let claimed = prepare::claim(reactor, config, purpose, &locks).await?;
            let mut directories = Vec::new();
            for (directory, was_there) in claimed.directories.iter().zip(claimed.were_formatted) {
                if let Some(reason) = &directory.refused {
                    return Err(ShardError::Directory(reason.clone()));
                }
                directories.push((directory.path.clone(), was_there));
            }
            let (disk, first) = (reactor.disk(), &config.log_dirs[METADATA_DIRECTORY]);
            if !credentials.is_empty() {
                bootstrap::write(&disk, first, credentials).await?;
            }
            let has_started = prepare::has_metadata(&disk, first).await?;
            if release < claimed.first_release && !has_started {
                mark_for_release(&disk, first, release).await?;
            }
            Ok(Formatted {
                cluster_id: claimed.cluster_id,
                directories,
                is_member: claimed.has_cluster_format,
                first_quorum: claimed.first_quorum,
                has_started,
                first_release: claimed.first_release.min(release),
            })
        })
    }

    /// Returns whether Kafka formatted the first log directory, for this single node and cluster.
    /// Changes nothing. Other problems are left to formatting, which reports them.
    pub async fn is_formatted_by_kafka(
        reactor: &Reactor,
        config: &BrokerConfig,
    ) -> Result<bool, ShardError> {
        let (disk, first) = (reactor.disk(), &config.log_dirs[METADATA_DIRECTORY]);
        let is_kafkas = matches!(origin(&disk, first).await, Ok(Origin::Kafkas(_)));
        if !is_kafkas || config.cluster().names_other_nodes {
            return Ok(false);
        }
        let Some(identity) = prepare::read_identity(&disk, first).await.ok().flatten() else {
            return Ok(false);
        };
        prepare::check_owner(config, first, &identity)?;
        Ok(true)
    }
}

async fn mark_for_release(disk: &Disk, path: &Path, release: Release) -> Result<(), ShardError> {
    let fail = |error: &dyn std::fmt::Display| {
        ShardError::directory(path, format!("{META_PROPERTIES}: {error}"))
    };
    let text = read_meta_properties(disk, path)
        .await
        .map_err(|it| fail(&it))?;
    let text = MetaProperties::for_release(&text, release).map_err(|it| fail(&it))?;
    let written = disk
        .write_file(&path.join(META_PROPERTIES), text.into_bytes())
        .await;
    written.map_err(|it| fail(&it))
}
