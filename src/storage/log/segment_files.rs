//! Removes files of a log's segments.

use std::path::{Path, PathBuf};

use ringlog_io::Disk;

use super::LogError;

/// Durably removes files of the log in `directory`. Ignores missing files.
pub(super) async fn remove_files(
    disk: &Disk,
    directory: &Path,
    paths: Vec<PathBuf>,
) -> Result<(), LogError> {
    for path in paths {
        match disk.remove_file(&path).await {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(LogError::io(&path, error)),
        }
    }
    let synced = disk.sync_dir(directory).await;
    synced.map_err(|error| LogError::flush(directory, error))
}
