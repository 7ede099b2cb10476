//! The steps that change the directory, in order. Each is durable before the next begins.

use std::io::ErrorKind;
use std::path::Path;

use ringlog_io::{Disk, Reactor};
use ringlog_storage::log::{
    CHECKPOINT_FILE, DirectoryOptions, LogDirectory, TailBudget, adopt, move_by_entry,
};

use super::TakeOverError;
use super::plan::{META_PROPERTIES, Plan, read_identity};
use crate::shard::kernel::error::ShardError;
use crate::shard::single_node::metadata_log::MetadataLog;

/// The name of Kafka's `meta.properties` after the commit.
pub(in crate::shard) const KAFKAS_META_PROPERTIES: &str = "meta.properties.kafka";

/// The directory name of the metadata log, in both Kafka and Ringlog.
pub(super) const METADATA_LOG: &str = "__cluster_metadata-0";

/// The name of Kafka's metadata log after the import.
pub(super) const KAFKAS_METADATA_LOG: &str = "__cluster_metadata-0.kafka";

/// A temporary log directory inside Kafka's metadata log, in which Ringlog's is built.
pub(super) const ASIDE: &str = "ringlog";

/// Checks that [`finish`] cannot mistake Kafka's metadata log for Ringlog's.
pub(super) async fn check_place(reactor: &Reactor, path: &Path) -> Result<(), TakeOverError> {
    let place = path.join(METADATA_LOG);
    if exists(&reactor.disk(), &place.join(CHECKPOINT_FILE)).await? {
        Err(TakeOverError::Refused(format!(
            "{METADATA_LOG} contains {CHECKPOINT_FILE}, which Kafka did not write; move that file \
             out of the log directory"
        )))
    } else {
        Ok(())
    }
}

/// Performs the steps before the commit, after which Kafka can still use the directory.
pub(super) async fn prepare(
    reactor: &Reactor,
    path: &Path,
    plan: &Plan,
) -> Result<(), TakeOverError> {
    for (log, checkpoint) in &plan.logs {
        adopt(reactor, log, checkpoint).await?;
    }
    let disk = reactor.disk();
    let kafkas = path.join(METADATA_LOG);
    let aside = kafkas.join(ASIDE);
    remove_all(&disk, &aside).await?;
    let made = disk.create_dir_all(&aside).await;
    made.map_err(|error| TakeOverError::io(&aside, error))?;
    sync(&disk, &kafkas).await?;
    let options = DirectoryOptions::new(aside, TailBudget::new(0));
    let directory = LogDirectory::open(reactor, options).await?;
    let written = write_metadata(reactor, &directory, plan).await;
    directory.failure_recorded().await;
    written.map_err(|error| TakeOverError::Disk(error.to_string()))?;
    directory.stop().await?;
    sync(&disk, directory.path()).await
}

/// Writes Ringlog's metadata log.
async fn write_metadata(
    reactor: &Reactor,
    directory: &LogDirectory,
    plan: &Plan,
) -> Result<(), ShardError> {
    let log = MetadataLog::open(directory).await?;
    for group in &plan.groups {
        log.append(reactor, group).await?;
    }
    Ok(())
}

/// Commits the import. From now on Ringlog starts on this directory, and Kafka does not.
pub(super) async fn commit(reactor: &Reactor, path: &Path) -> Result<(), TakeOverError> {
    let disk = reactor.disk();
    let (from, to) = (
        path.join(META_PROPERTIES),
        path.join(KAFKAS_META_PROPERTIES),
    );
    rename(&disk, &from, &to).await?;
    sync(&disk, path).await
}

/// Performs the steps after the commit, resuming wherever an earlier startup ended.
pub(super) async fn finish(reactor: &Reactor, path: &Path) -> Result<(), TakeOverError> {
    let disk = reactor.disk();
    let (place, kafkas) = (path.join(METADATA_LOG), path.join(KAFKAS_METADATA_LOG));
    let aside = kafkas.join(ASIDE);
    // Make the commit durable, in case the process that made it crashed before its sync.
    sync(&disk, path).await?;
    if exists(&disk, &place).await? && !exists(&disk, &place.join(CHECKPOINT_FILE)).await? {
        match disk.rename(&place, &kafkas).await {
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                move_by_entry(&disk, &place, &kafkas).await?;
            }
            renamed => renamed.map_err(|error| TakeOverError::io(&place, error))?,
        }
        sync(&disk, path).await?;
    }
    if !exists(&disk, &place).await? {
        rename(&disk, &aside.join(METADATA_LOG), &place).await?;
        sync(&disk, path).await?;
        sync(&disk, &aside).await?;
    }
    remove_all(&disk, &aside).await?;
    let properties = read_identity(&disk, &path.join(KAFKAS_META_PROPERTIES)).await?;
    let file = path.join(META_PROPERTIES);
    let written = disk
        .write_file(&file, properties.encode().into_bytes())
        .await;
    written.map_err(|error| TakeOverError::io(&file, error))
}

async fn exists(disk: &Disk, path: &Path) -> Result<bool, TakeOverError> {
    let parent = path.parent().expect("it is in the log directory");
    let entries = match disk.list_dir(parent).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        entries => entries.map_err(|error| TakeOverError::io(parent, error))?,
    };
    Ok(entries.iter().any(|entry| parent.join(&entry.name) == path))
}

async fn rename(disk: &Disk, from: &Path, to: &Path) -> Result<(), TakeOverError> {
    let renamed = disk.rename(from, to).await;
    renamed.map_err(|error| TakeOverError::io(from, error))
}

async fn sync(disk: &Disk, path: &Path) -> Result<(), TakeOverError> {
    let synced = disk.sync_dir(path).await;
    synced.map_err(|error| TakeOverError::flush(path, error))
}

async fn remove_all(disk: &Disk, path: &Path) -> Result<(), TakeOverError> {
    match disk.remove_dir_all(path).await {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(TakeOverError::io(path, error)),
        _ => Ok(()),
    }
}
