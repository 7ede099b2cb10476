//! Reads and writes the two index files of a segment.

use std::ops::Range;
use std::path::Path;

use ringlog_io::{Disk, File, IoClass, OpenOptions, WRITE_UNIT, is_out_of_space};
use ringlog_log_state::{OffsetIndexEntry, TimeIndexEntry};
use ringlog_protocol::types::Offset;

use super::entries::{BLOCK_LENGTH, Entry, SegmentIndex, decode_entries};
use crate::log::segment_files::remove_files;
use crate::log::space::space_monitor::DirectorySpace;
use crate::log::{LogError, extension, segment_path};

/// The largest index file that is read.
pub(in crate::log) const FILE_SIZE_MAX: usize = 256 << 20;

/// The entries of one read.
const READ_LENGTH_MAX: usize = 64 * BLOCK_LENGTH;

/// Returns the entries in `range`, or those before the first that is missing or corrupt.
pub(in crate::log) async fn read_entries<E: Entry>(
    file: &File,
    range: Range<usize>,
) -> std::io::Result<Vec<E>> {
    let mut entries = Vec::new();
    for start in range.clone().step_by(READ_LENGTH_MAX) {
        let end = range.end.min(start + READ_LENGTH_MAX);
        let (position, size) = (start * E::ENCODED_SIZE, (end - start) * E::ENCODED_SIZE);
        let bytes = file.read_at(position as u64, size, IoClass::Background);
        decode_entries(&bytes.await?, &mut entries);
        if range.start + entries.len() < end {
            break;
        }
    }
    Ok(entries)
}

/// The end of an index file.
pub(in crate::log) struct FileEnd {
    pub(in crate::log) extension: &'static str,
    /// The file already has the bytes before it. A multiple of the write unit.
    pub(in crate::log) position: usize,
    pub(in crate::log) bytes: Vec<u8>,
}

impl FileEnd {
    /// Writes these bytes durably, and truncates the file after them.
    async fn write(&self, disk: &Disk, path: &Path) -> Result<(), LogError> {
        let failed = |error| LogError::io(path, error);
        let mut whole = Vec::new();
        if self.position > 0 {
            let options = OpenOptions {
                write: true,
                create: true,
                lock_within: None,
            };
            let file = disk.open(path, options).await.map_err(failed)?;
            if file.has_one_name().map_err(failed)? {
                let size = self.bytes.len();
                let mut buffer = disk.buffer(size.next_multiple_of(WRITE_UNIT));
                buffer.as_mut_slice()[..size].copy_from_slice(&self.bytes);
                let written = file.write_at(buffer, self.position as u64, IoClass::Background);
                written.await.map_err(failed)?;
                let cut = file.set_size((self.position + size) as u64);
                cut.await.map_err(failed)?;
                let synced = file.sync_all().await;
                return synced.map_err(|error| LogError::flush(path, error));
            }
            // A backup that consists of hard links keeps its own file.
            whole = disk.read_file(path, FILE_SIZE_MAX).await.map_err(failed)?;
            whole.resize(self.position, 0);
        }
        whole.extend_from_slice(&self.bytes);
        let written = disk.write_file(path, whole).await;
        written.map_err(|error| LogError::replacing(path, error))
    }
}

/// The in-memory entries of a segment's index, encoded as the ends of both files.
pub(in crate::log) struct IndexFiles {
    base_offset: Offset,
    pub(in crate::log) ends: [FileEnd; 2],
}

impl IndexFiles {
    pub(in crate::log) fn of(index: &SegmentIndex) -> IndexFiles {
        let [offset_count, time_count] = index.stored_counts;
        IndexFiles {
            base_offset: index.base_offset,
            ends: [
                FileEnd {
                    extension: extension::INDEX,
                    position: offset_count * OffsetIndexEntry::SIZE,
                    bytes: index.encode_offsets(),
                },
                FileEnd {
                    extension: extension::TIME_INDEX,
                    position: time_count * TimeIndexEntry::SIZE,
                    bytes: index.encode_times(),
                },
            ],
        }
    }

    /// Completes the files in the directory of a log. A crash can leave zeros at their ends, so the
    /// recovery point may pass the segment only afterwards.
    pub(in crate::log) async fn write(&self, disk: &Disk, log: &Path) -> Result<(), LogError> {
        for end in &self.ends {
            let path = segment_path(log, self.base_offset, end.extension);
            end.write(disk, &path).await?;
        }
        Ok(())
    }

    /// Completes the files, and waits briefly for free space if the disk is full.
    pub(in crate::log) async fn write_with_retries(
        &self,
        space: &DirectorySpace,
        log: &Path,
    ) -> Result<(), LogError> {
        let mut wait = space.wait();
        loop {
            match self.write(space.directory().disk(), log).await {
                Err(error) if wait.should_repeat(&error).await => {}
                outcome => return outcome,
            }
        }
    }

    /// Completes the files of a sealed segment, or removes them if the disk stays full.
    /// Missing indexes are rebuilt when needed, and retention can only delete a sealed segment.
    pub(in crate::log) async fn write_or_remove(
        &self,
        space: &DirectorySpace,
        log: &Path,
    ) -> Result<(), LogError> {
        match self.write_with_retries(space, log).await {
            Err(LogError::Io { path, error }) if is_out_of_space(&error) => {
                space.directory().check_works()?;
                logging::warn!(path = %path.display(), %error,
                    "failed to write a segment's indexes; they will be rebuilt when needed");
                let path = |end: &FileEnd| segment_path(log, self.base_offset, end.extension);
                remove_files(
                    space.directory().disk(),
                    log,
                    self.ends.iter().map(path).collect(),
                )
                .await
            }
            outcome => outcome,
        }
    }
}
