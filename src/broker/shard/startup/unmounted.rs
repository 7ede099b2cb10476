//! Keeps startup from formatting a directory whose disk is not mounted. The next mount would hide
//! every record written there.

use std::io::ErrorKind;

use ringlog_config::BrokerConfig;
use ringlog_io::Disk;

use super::directory_format::{Origin, origin, read_meta_properties};
use super::prepare::{Purpose, has_metadata};
use crate::shard::kernel::directories::METADATA_DIRECTORY;
use crate::shard::kernel::error::ShardError;

/// Rejects a startup that would format a directory below an absent mount, before it creates
/// anything. `ringlog format` is the operator's way to insist, and only warns.
pub(super) async fn check(
    disk: &Disk,
    config: &BrokerConfig,
    purpose: Purpose<'_>,
) -> Result<(), ShardError> {
    if purpose == Purpose::Start && !is_new_single_node(disk, config).await {
        return Ok(());
    }
    for path in &config.log_dirs {
        let Err(absent) = disk.check_mounted(path).await else {
            continue;
        };
        let read = read_meta_properties(disk, path).await;
        let is_unformatted = read.is_err_and(|error| error.kind() == ErrorKind::NotFound);
        if !is_unformatted || matches!(origin(disk, path).await, Ok(Origin::TakeOverUnderWay)) {
            continue;
        }
        if purpose == Purpose::Start {
            let what = format!(
                "is not formatted, and {absent}; mount it. To use the disk beneath the mount \
                 point instead, run `ringlog format` with the same configuration"
            );
            return Err(ShardError::directory(path, what));
        }
        logging::warn!(directory = %path.display(),
            "{absent}; mounting it will hide this log directory and its records");
    }
    Ok(())
}

/// Returns whether startup formats empty directories. Later steps report disk errors.
async fn is_new_single_node(disk: &Disk, config: &BrokerConfig) -> bool {
    let has_run = has_metadata(disk, &config.log_dirs[METADATA_DIRECTORY]).await;
    !config.cluster().names_other_nodes && matches!(has_run, Ok(false))
}
