//! Word of a failed flush, left in its directory for the next start. The system tells of it once,
//! and goes on showing what may never have reached the disk: only a new start of the machine tells
//! what there is.

use std::io::{Error, ErrorKind};
use std::path::{Path, PathBuf};

use ringlog_runtime::io::{Disk, DiskFacts, OpenOptions, UNKNOWN_BOOT_ID};

use super::LogError;

/// What stands in a directory in which a flush has failed: `<this>.<id of the machine's start>`.
/// Only its name counts, which the system knows whatever the disk does, as long as it knows of the
/// writes that never became durable.
pub const FLUSH_FAILED_PREFIX: &str = "ringlog-flush-failed.";

fn marker(directory: &Path, boot_id: &str) -> PathBuf {
    directory.join(format!("{FLUSH_FAILED_PREFIX}{boot_id}"))
}

/// Leaves word of a failed flush; `facts` are those of the directory.
pub async fn note_failed_flush(disk: &Disk, directory: &Path, facts: &DiskFacts) {
    let marker = marker(directory, &facts.boot_id);
    let options = OpenOptions {
        write: true,
        create: true,
        lock_within: None,
    };
    if let Err(error) = disk.open(&marker, options).await {
        let marker = marker.display();
        logging::error!(%marker, %error, "cannot record the failed flush on disk");
    }
}

/// Fails if `directory` has a marker, unless the machine has provably rebooted since.
pub async fn check_failed_flush(
    disk: &Disk,
    directory: &Path,
    facts: &DiskFacts,
) -> Result<(), LogError> {
    if facts.boot_id == UNKNOWN_BOOT_ID {
        let entries = disk.list_dir(directory).await;
        let mut entries = entries
            .map_err(|error| LogError::io(directory, error))?
            .into_iter();
        let found = entries.find(|it| !it.is_dir && it.name.starts_with(FLUSH_FAILED_PREFIX));
        let marker = found.map(|it| directory.join(it.name));
        return marker.map_or(Ok(()), |marker| Err(LogError::NotTrusted { marker }));
    }
    // Simulated machines always have a boot ID, and one more operation would shift every seed.
    if disk.may_have_unknown_boots() {
        check_marker(disk, directory, UNKNOWN_BOOT_ID).await?;
    }
    check_marker(disk, directory, &facts.boot_id).await
}

async fn check_marker(disk: &Disk, directory: &Path, boot_id: &str) -> Result<(), LogError> {
    let marker = marker(directory, boot_id);
    match disk.open(&marker, OpenOptions::default()).await {
        Ok(_) => Err(LogError::NotTrusted { marker }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(unreadable(disk, directory, (marker, error)).await),
    }
}

/// Where word of a failed flush cannot be opened: its name says it all. On a disk whose flushes
/// fail there may be no more than that.
async fn unreadable(disk: &Disk, directory: &Path, (marker, error): (PathBuf, Error)) -> LogError {
    let entries = disk.list_dir(directory).await.unwrap_or_default();
    let is_marker = |name: &str| marker.file_name().is_some_and(|own| own == name);
    match entries.iter().any(|entry| is_marker(&entry.name)) {
        true => LogError::NotTrusted { marker },
        false => LogError::io(&marker, error),
    }
}
