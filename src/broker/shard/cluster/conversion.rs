//! Converts a single node's metadata log into the first snapshot of a quorum.
//!
//! 1. The quorum file is written beside the metadata log.
//! 2. The format version is raised. This is the commit point.
//! 3. The metadata log is deleted.
//!
//! After a crash before step 2 the directory is still a single node's, and the next conversion
//! replaces the quorum file. Every start in a cluster repeats step 3.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use ringlog_controller::Controller;
use ringlog_controller::quorum::{Quorum, QuorumOptions};
use ringlog_io::Disk;
use ringlog_storage::log::{
    CHECKPOINT_FILE, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, parse_segment_name,
};

use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;
use crate::shard::single_node::metadata_log::{MetadataLog, SNAPSHOT_FILE};
use crate::shard::startup::prepare::{self, Prepared};
use crate::shard::startup::survey::check_is_first_start;

/// Its name in the directory of the metadata log.
pub(super) const QUORUM_FILE: &str = "quorum";

/// Makes the log directories those of a cluster member, if they are not yet.
pub(super) async fn convert(
    core: &Core,
    prepared: &Prepared,
    options: &QuorumOptions,
) -> Result<(), ShardError> {
    let disk = core.reactor().disk();
    if !prepared.has_cluster_format {
        found_quorum(core, options).await?;
    }
    prepare::raise_to_cluster_format(core).await?;
    let path = options
        .path
        .parent()
        .expect("the quorum is inside a log directory");
    let deleted = delete_metadata_log(&disk, path).await;
    deleted.map_err(|error| ShardError::directory(path, error))
}

async fn found_quorum(core: &Core, options: &QuorumOptions) -> Result<(), ShardError> {
    // Opening the log recovers it, and a rejected startup must change nothing.
    if has_metadata_segment(&core.reactor().disk(), options).await? {
        let checked = Quorum::check_founding(core.reactor(), options).await;
        checked.map_err(ShardError::cluster)?;
    }
    let log = MetadataLog::open(&core.metadata_directory()).await?;
    let mut controller = Controller::new(Arc::clone(core.config()));
    log.replay_into(&mut controller).await?;
    // Broker epochs are offsets of this log, and continue as indexes of the quorum's entries.
    let index = log.end_offset().unsigned_abs();
    log.close().await?;
    if index == 0 {
        return check_is_first_start(core).await;
    }
    if !(options.config.is_controller && options.config.is_broker) {
        return Err(ShardError::directory(
            core.metadata_directory().path(),
            "holds the topics of a single node, which must start its cluster with \
             process.roles=broker,controller. To join an existing cluster, use an empty directory",
        ));
    }
    let founded = Quorum::found(core.reactor(), options, index, controller.encode_snapshot());
    founded.await.map_err(ShardError::cluster)?;
    logging::info!(
        topics = controller.image().topic_count(),
        "converting this single node into the first member of a cluster, because its configuration \
         names other nodes; this cannot be undone"
    );
    Ok(())
}

/// Returns whether a single node has written to its metadata log.
async fn has_metadata_segment(disk: &Disk, options: &QuorumOptions) -> Result<bool, ShardError> {
    let path = options.path.parent().unwrap_or(&options.path);
    match disk.list_dir(path).await {
        Ok(entries) => Ok((entries.iter())
            .any(|it| it.name == SNAPSHOT_FILE || (it.name.ends_with(".log") && it.size > 0))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(ShardError::directory(path, error)),
    }
}

/// Deletes the files of the metadata log, but neither the quorum file nor an operator's copy of it.
async fn delete_metadata_log(disk: &Disk, path: &Path) -> std::io::Result<()> {
    let entries = match disk.list_dir(path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries
        .iter()
        .filter(|it| !it.is_dir && is_of_metadata_log(&it.name))
    {
        disk.remove_file(&path.join(&entry.name)).await?;
    }
    Ok(())
}

fn is_of_metadata_log(name: &str) -> bool {
    let names = [
        CHECKPOINT_FILE,
        LEADER_EPOCH_CHECKPOINT,
        PARTITION_METADATA,
        SNAPSHOT_FILE,
    ];
    names.contains(&name.trim_end_matches(".tmp")) || parse_segment_name(name).is_some()
}
