//! Decides whether a node is a single node or a cluster member, from its configuration and the
//! format version of its log directories. Nothing here changes a directory, except for
//! [`raise_to_cluster_format`].

use std::io::{Error, ErrorKind};
use std::path::Path;
use std::rc::Rc;

use ringlog_config::BrokerConfig;
use ringlog_io::{Disk, Reactor};
use ringlog_log_state::{
    CLUSTER_FORMAT_VERSION, FirstQuorum, MetaProperties, data_format_version, first_release,
    has_journal,
};
use ringlog_protocol::types::Release;
use ringlog_storage::log::{LogError, may_be_of_flush};

use super::directory_format::{self, META_PROPERTIES, Origin, read_meta_properties};
use super::offline::continue_without;
use super::prepare::Purpose;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::directories::METADATA_DIRECTORY;
use crate::shard::kernel::error::ShardError;

/// The mode of a node. See the fields of `Prepared`.
pub(in crate::shard) struct Membership {
    pub(super) is_cluster: bool,
    pub(super) has_cluster_format: bool,
    pub(super) first_quorum: FirstQuorum,
    pub(super) first_release: Release,
}

/// Rejects the creation of a single node whose bootstrap server may be another host. An existing
/// single node keeps starting, with a warning.
pub(super) async fn check_bootstrap_server(
    reactor: &Reactor,
    config: &BrokerConfig,
    purpose: Purpose<'_>,
) -> Result<(), ShardError> {
    let host = config.ambiguous_bootstrap_host();
    let host = host.filter(|host| !host.eq_ignore_ascii_case(&reactor.host_name()));
    let (Some(host), Purpose::Start | Purpose::Format) = (host, purpose) else {
        return Ok(());
    };
    let path = &config.log_dirs[METADATA_DIRECTORY];
    let doubt = format!(
        "controller.quorum.bootstrap.servers names {host}, which may be this node or another one. \
         Add the controller listener to advertised.listeners, with this node's host name"
    );
    match read_meta_properties(&reactor.disk(), path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let what = format!(
                "is not formatted, and {doubt}, or run `ringlog format --cluster-id ID` with \
                 --no-initial-controllers to join a quorum or --standalone to start one"
            );
            return Err(ShardError::directory(path, what));
        }
        Ok(text) if !is_cluster_format(&text) => {
            logging::warn!("the log directory belongs to a single node, but {doubt}");
        }
        _ => {}
    }
    Ok(())
}

/// Rejects a cluster node's first directory if it is unformatted or Kafka's, before the directory
/// is created, locked or imported. Disk errors are left to the later steps, which report them.
pub(super) async fn check_before_claim(
    disk: &Disk,
    config: &BrokerConfig,
    purpose: Purpose<'_>,
) -> Result<(), ShardError> {
    let wants_member = matches!(purpose, Purpose::FormatMember(_));
    if !wants_member && !config.cluster().names_other_nodes {
        return Ok(());
    }
    let path = &config.log_dirs[METADATA_DIRECTORY];
    let what = match directory_format::origin(disk, path).await {
        Ok(Origin::Kafkas(file)) => format!(
            "was written by Apache Kafka (it contains {file}), and a cluster node cannot import \
             it; nothing was changed. Import a single Kafka node with a single-node configuration \
             and then add nodes. Copy the topics of a multi-node Kafka cluster with MirrorMaker 2 \
             to a cluster with new log.dirs"
        ),
        Ok(Origin::TakeOverUnderWay | Origin::Refused(_)) => return Ok(()),
        Ok(Origin::Ours) | Err(_) => {
            let read = read_meta_properties(disk, path).await;
            if !read.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
                return Ok(());
            }
            match (purpose, &config.cluster_id) {
                (Purpose::Start, id) => format!(
                    "is not formatted, and a cluster node never formats automatically. If its disk \
                     is mounted, run `ringlog format --cluster-id {}` with the same configuration",
                    id.as_deref().unwrap_or("ID")
                ),
                (_, Some(_)) => return Ok(()),
                (_, None) => "needs a cluster ID; pass the same --cluster-id on every node. \
                    `ringlog cluster random-uuid` generates one for a new cluster"
                    .to_owned(),
            }
        }
    };
    Err(ShardError::directory(path, what))
}

/// Determines the mode, and checks that the configuration suits it. The directories are locked.
pub(super) async fn decide(
    disk: &Disk,
    config: &BrokerConfig,
    purpose: Purpose<'_>,
    identities: &[Option<MetaProperties>],
) -> Result<Membership, ShardError> {
    let cluster = config.cluster();
    let path = &config.log_dirs[METADATA_DIRECTORY];
    if identities[METADATA_DIRECTORY].is_none() {
        let is_cluster = cluster.names_other_nodes || matches!(purpose, Purpose::FormatMember(_));
        return Ok(Membership {
            is_cluster,
            has_cluster_format: is_cluster,
            first_release: Release::CURRENT,
            first_quorum: match purpose {
                Purpose::FormatMember(first_quorum) => first_quorum.clone(),
                Purpose::Start | Purpose::Format => FirstQuorum::Configured,
            },
        });
    }
    let text = read_meta_properties(disk, path).await;
    let text = text.map_err(|error| ShardError::directory(path, error))?;
    let membership = Membership {
        is_cluster: is_cluster_format(&text) || cluster.names_other_nodes,
        has_cluster_format: is_cluster_format(&text),
        first_release: first_release(&text),
        first_quorum: FirstQuorum::read(&text)
            .map_err(|error| ShardError::directory(path, format!("{META_PROPERTIES}: {error}")))?,
    };
    if membership.has_cluster_format {
        check_member(config, path)?;
    } else if !membership.is_cluster {
        check_no_member(disk, config).await?;
    } else if !(cluster.is_broker && cluster.is_controller) {
        let what = "holds a single node's data and metadata, so it can join a cluster only with \
            process.roles=broker,controller; set that, or format an empty directory";
        return Err(ShardError::directory(path, what));
    }
    Ok(membership)
}

fn is_cluster_format(meta_properties: &str) -> bool {
    data_format_version(meta_properties) == Ok(CLUSTER_FORMAT_VERSION)
}

fn check_member(config: &BrokerConfig, path: &Path) -> Result<(), ShardError> {
    let what = match config.check_cluster() {
        Ok(()) => return Ok(()),
        Err(errors) if config.cluster().has_quorum() => {
            format!("belongs to a cluster member, and the configuration is invalid: {errors}")
        }
        Err(_) => "belongs to a cluster member, which cannot run as a single node; start it with \
            the configuration that sets controller.quorum.voters or \
            controller.quorum.bootstrap.servers, or change log.dirs"
            .to_owned(),
    };
    Err(ShardError::directory(path, what))
}

/// A single node must not lead replicas that it finds in a cluster member's directory.
async fn check_no_member(disk: &Disk, config: &BrokerConfig) -> Result<(), ShardError> {
    for path in &config.log_dirs[METADATA_DIRECTORY + 1..] {
        let read = read_meta_properties(disk, path).await;
        if read.is_ok_and(|text| is_cluster_format(&text)) {
            let what = "belongs to a cluster member, but the first log directory belongs to a \
                single node; correct log.dirs";
            return Err(ShardError::directory(path, what));
        }
    }
    Ok(())
}

/// Durably marks the usable directories as those of a cluster member, the first directory first.
/// It is idempotent. No shard may raise a directory's format at the same time.
pub(in crate::shard) async fn raise_to_cluster_format(core: &Core) -> Result<(), ShardError> {
    for (_, directory) in core.opened_directories() {
        if directory.has_failed() && core.can_do_without(&directory) {
            continue;
        }
        if let Err(error) = raise(&core.reactor().disk(), directory.path()).await {
            let (path, error) = (directory.path().join(META_PROPERTIES), Rc::new(error));
            let error = if may_be_of_flush(&error) {
                LogError::Flush { path, error }
            } else {
                LogError::Io { path, error }
            };
            continue_without(core, &directory, error)?;
        }
    }
    Ok(())
}

async fn raise(disk: &Disk, path: &Path) -> std::io::Result<()> {
    let text = read_meta_properties(disk, path).await?;
    if is_cluster_format(&text) {
        // A killed process may have renamed the file without syncing its name.
        return disk.sync_dir(path).await;
    }
    let raised = MetaProperties::with_format(&text, CLUSTER_FORMAT_VERSION, has_journal(&text));
    let raised = raised.map_err(|error| Error::new(ErrorKind::InvalidData, error.to_string()))?;
    disk.write_file(&path.join(META_PROPERTIES), raised.into_bytes())
        .await?;
    logging::info!(directory = %path.display(), version = CLUSTER_FORMAT_VERSION,
        "raised the log directory's format version; it now belongs to a cluster member");
    Ok(())
}
