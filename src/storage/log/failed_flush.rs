//! A marker file that records a failed flush for the next startup. The kernel reports the failure
//! only once, and keeps serving cached data that may never have reached the disk. Only a reboot
//! shows the disk's real contents.

use std::io::{Error, ErrorKind};
use std::path::{Path, PathBuf};

use ringlog_io::{Disk, DiskFacts, OpenOptions, UNKNOWN_BOOT_ID};

use super::LogError;

/// The marker of a failed flush is named `<prefix>.<boot ID>`. Only its name matters: whatever the
/// disk does, the kernel remembers the name as long as it caches the writes that never became
/// durable.
pub const FLUSH_FAILED_PREFIX: &str = "ringlog-flush-failed.";

fn marker(directory: &Path, boot_id: &str) -> PathBuf {
    directory.join(format!("{FLUSH_FAILED_PREFIX}{boot_id}"))
}

/// Creates the marker of a failed flush. `facts` describe the directory.
pub async fn record_failed_flush(disk: &Disk, directory: &Path, facts: &DiskFacts) {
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

/// Returns the error for a marker that cannot be opened. Its name in the listing is enough, and may
/// be all that exists on a disk whose flushes fail.
async fn unreadable(disk: &Disk, directory: &Path, (marker, error): (PathBuf, Error)) -> LogError {
    let entries = disk.list_dir(directory).await.unwrap_or_default();
    let is_marker = |name: &str| marker.file_name().is_some_and(|own| own == name);
    if entries.iter().any(|entry| is_marker(&entry.name)) {
        LogError::NotTrusted { marker }
    } else {
        LogError::io(&marker, error)
    }
}
