//! Moves and removes directories that cannot be renamed.
//!
//! Without `redirect_dir`, overlayfs rejects the rename of a directory from a lower layer with
//! EXDEV. A container image that includes a log directory has such directories.
//!
//! Neither operation here is atomic. Both handle `partition.metadata` last, so after a crash the
//! directory is either empty or still identifies its topic, and startup can finish the job.

use std::io::ErrorKind;
use std::path::Path;

use ringlog_io::Disk;

use crate::log::{LogError, PARTITION_METADATA};

/// Moves the entries of `from` into `to` and removes `from`. Can be repeated after a crash. The
/// caller syncs the parent directory. overlayfs copies each file to the upper layer.
pub async fn move_by_entry(disk: &Disk, from: &Path, to: &Path) -> Result<(), LogError> {
    let created = disk.create_dir(to).await;
    created.map_err(|error| LogError::io(to, error))?;
    sync(disk, to.parent().expect("the target is in a log directory")).await?;
    let entries = disk.list_dir(from).await;
    let mut entries = entries.map_err(|error| LogError::io(from, error))?;
    entries.sort_by_key(|entry| entry.name == PARTITION_METADATA);
    for entry in entries {
        if entry.name == PARTITION_METADATA {
            sync(disk, to).await?;
            sync(disk, from).await?;
        }
        let (source, target) = (from.join(&entry.name), to.join(&entry.name));
        match disk.rename(&source, &target).await {
            Err(error) if entry.is_dir && error.kind() == ErrorKind::CrossesDevices => {
                Box::pin(move_by_entry(disk, &source, &target)).await?;
            }
            renamed => renamed.map_err(|error| LogError::io(&source, error))?,
        }
    }
    sync(disk, to).await?;
    let removed = disk.remove_dir(from).await;
    removed.map_err(|error| LogError::io(from, error))
}

/// Removes the directory of a deleted partition durably, without copying any file.
pub(super) async fn remove_in_place(disk: &Disk, path: &Path) -> Result<(), LogError> {
    let entries = disk.list_dir(path).await;
    let entries = entries.map_err(|error| LogError::io(path, error))?;
    let files = entries
        .iter()
        .filter(|entry| !entry.is_dir && entry.name != PARTITION_METADATA);
    let files = files.map(|entry| path.join(&entry.name)).collect();
    for removed in disk.remove_each(files).await {
        match removed {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(LogError::io(path, error));
            }
            _ => {}
        }
    }
    sync(disk, path).await?;
    let removed = disk.remove_dir_all(path).await;
    removed.map_err(|error| LogError::io(path, error))?;
    sync(disk, path.parent().expect("it is in a log directory")).await
}

async fn sync(disk: &Disk, path: &Path) -> Result<(), LogError> {
    let synced = disk.sync_dir(path).await;
    synced.map_err(|error| LogError::flush(path, error))
}
