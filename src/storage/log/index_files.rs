//! The two index files of a segment, as they are written: both, and whole.

use std::path::Path;

use ringlog_base::types::Offset;
use ringlog_runtime::io::Disk;

use super::recovery::cut::remove_files;
use super::segment::{extension, segment_path};
use super::segment_index::SegmentIndex;
use super::space::space_wait::is_out_of_space;
use super::{LogDirectory, LogError};

/// What both files of a segment hold.
pub(super) struct IndexFiles {
    base_offset: Offset,
    contents: [(&'static str, Vec<u8>); 2],
}

impl IndexFiles {
    pub(super) fn of(index: &SegmentIndex) -> IndexFiles {
        IndexFiles {
            base_offset: index.base_offset,
            contents: [
                (extension::INDEX, index.encode_offsets()),
                (extension::TIME_INDEX, index.encode_times()),
            ],
        }
    }

    /// Replaces the files in the directory of a log.
    pub(super) async fn write(&self, disk: &Disk, log: &Path) -> Result<(), LogError> {
        for (extension, bytes) in &self.contents {
            let path = segment_path(log, self.base_offset, extension);
            let written = disk.write_file(&path, bytes.clone()).await;
            written.map_err(|error| LogError::replacing(&path, error))?;
        }
        Ok(())
    }

    /// Replaces the files, and waits briefly for free space if the disk is full.
    pub(super) async fn write_with_retries(
        &self,
        directory: &LogDirectory,
        log: &Path,
    ) -> Result<(), LogError> {
        let mut wait = directory.space_wait();
        loop {
            match self.write(directory.disk(), log).await {
                Err(error) if wait.should_repeat(&error).await => {}
                outcome => return outcome,
            }
        }
    }

    /// Replaces the files of a sealed segment, or removes the outdated ones if the disk stays full.
    /// Missing indexes are rebuilt when needed, and retention can only delete a sealed segment.
    pub(super) async fn write_or_remove(
        &self,
        directory: &LogDirectory,
        log: &Path,
    ) -> Result<(), LogError> {
        match self.write_with_retries(directory, log).await {
            Err(LogError::Io { path, error }) if is_out_of_space(&error) => {
                directory.check_works()?;
                logging::warn!(path = %path.display(), %error,
                    "failed to write a segment's indexes; they will be rebuilt when needed");
                let path =
                    |(extension, _): &(&str, _)| segment_path(log, self.base_offset, extension);
                remove_files(
                    directory.disk(),
                    log,
                    self.contents.iter().map(path).collect(),
                )
                .await
            }
            outcome => outcome,
        }
    }
}
