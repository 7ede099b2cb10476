//! Keeps the batches that recovery truncates, because they may have been acknowledged (rule 8).
//!
//! The copy has the segment's bytes from the first invalid batch to the end of the last valid one.
//! The broker never reads it, and removes it when the log start offset has passed its offsets.

use std::ops::Range;
use std::path::Path;

use ringlog_io::{Disk, IoClass, OpenOptions};
use ringlog_protocol::types::Offset;

use crate::log::LogError;
use crate::log::names::TRUNCATED_SUFFIX;
use crate::log::open::Opening;
use crate::log::replay::batches::SegmentScan;
use crate::log::segment::align_up;
use crate::log::state::truncated::{COUNT_MAX, SIZE_MAX};

/// A copy that is being written.
pub(super) const TEMPORARY_FILE: &str = "ringlog-truncated.tmp";

const CHUNK_SIZE: u64 = 1 << 20;

pub(super) fn report(path: &Path) {
    logging::warn!(path = %path.display(),
        "keeping batches that recovery has truncated after a torn or corrupt one. They are not \
         served; `ringlog log dump --records` prints them. Delete the file if you do not need it");
}

impl Opening<'_> {
    /// Durably copies `positions` of a segment, which have `offsets`. Succeeds without a copy, or
    /// with a partial one, if the disk is full or the partition's limit is reached.
    pub(super) async fn save_truncated(
        &mut self,
        scan: &SegmentScan<'_>,
        positions: Range<u64>,
        offsets: Range<Offset>,
    ) -> Result<(), LogError> {
        let (partition, disk) = (&self.options.partition, self.directory.disk());
        let end = positions
            .end
            .min(positions.start + self.truncated.free_size());
        if end < positions.end {
            logging::warn!(%partition, lost_bytes = positions.end - end,
                "cannot keep all truncated batches, because a partition's *{TRUNCATED_SUFFIX} \
                 files are limited to {COUNT_MAX} and to {SIZE_MAX} bytes");
        }
        if end == positions.start {
            return Ok(());
        }
        let temporary = self.path.join(TEMPORARY_FILE);
        let saved = async {
            let crc = copy(disk, scan, positions.start..end, &temporary).await?;
            // A recovery that repeats this one replaces its copy.
            let name = format!(
                "{:020}-{:020}-{crc:08x}{TRUNCATED_SUFFIX}",
                offsets.start, offsets.end
            );
            let renamed = disk.rename(&temporary, &self.path.join(&name)).await;
            renamed.map_err(|error| LogError::io(&temporary, error))?;
            Ok::<_, LogError>(name)
        };
        match saved.await {
            Ok(name) => {
                let synced = disk.sync_dir(&self.path).await;
                synced.map_err(|error| LogError::flush(&self.path, error))?;
                report(&self.path.join(&name));
                self.truncated.add(&name, end - positions.start);
            }
            Err(error) if error.is_no_space() => {
                logging::warn!(%partition, %error, lost_bytes = end - positions.start,
                    "cannot keep the truncated batches");
                // If this fails, the next startup removes the file.
                disk.remove_each(vec![temporary]).await;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Writes and syncs the file at `path`. Returns the CRC of its contents.
async fn copy(
    disk: &Disk,
    scan: &SegmentScan<'_>,
    positions: Range<u64>,
    path: &Path,
) -> Result<u32, LogError> {
    let failed = |error| LogError::io(path, error);
    // A killed process's writes must not reach the new file (rule 4).
    disk.remove_each(vec![path.to_owned()]).await;
    let options = OpenOptions {
        write: true,
        create: true,
        ..OpenOptions::default()
    };
    let file = disk.open(path, options).await.map_err(failed)?;
    let (size, mut crc) = (positions.end - positions.start, 0);
    for at in (0..size).step_by(CHUNK_SIZE as usize) {
        let bytes = scan
            .read(positions.start + at, CHUNK_SIZE.min(size - at))
            .await?;
        crc = crc32c::crc32c_append(crc, &bytes);
        let mut buffer = disk.buffer(align_up(bytes.len() as u64) as usize);
        buffer.as_mut_slice()[..bytes.len()].copy_from_slice(&bytes);
        let written = file.write_at(buffer, at, IoClass::Background).await;
        written.map_err(failed)?;
    }
    file.set_size(size).await.map_err(failed)?;
    let synced = file.sync_all().await;
    synced.map_err(|error| LogError::flush(path, error))?;
    Ok(crc)
}
