//! Truncates a log's files, for recovery of torn writes and for log truncation (rule 7).

use std::path::Path;

use ringlog_io::{Disk, File, IoClass, WRITE_UNIT, is_out_of_space};

use crate::log::LogError;
use crate::log::segment::{align_down, align_up};

/// Durably truncates a file at `position`. It first writes zeros up to `end`, the end of any
/// nonzero data, so that truncated bytes cannot reappear, and then sets the size.
pub(in crate::log) async fn truncate_file(
    disk: &Disk,
    (file, path): (&File, &Path),
    position: u64,
    end: u64,
) -> Result<(), LogError> {
    if end > position {
        zero_after(disk, (file, path), position, end).await?;
    }
    if file.size() != position {
        let cut = file.set_size(position).await;
        cut.map_err(|error| LogError::io(path, error))?;
    }
    let synced = file.sync_all().await;
    synced.map_err(|error| LogError::flush(path, error))
}

/// Writes zeros from `position` to `end`. The two units in which the first torn batch begins are
/// zeroed last, once the rest is durable. While any data remains after that batch, its length must
/// show how far the last flush can have reached, or the next recovery would mistake the rest for
/// corruption.
pub(in crate::log) async fn zero_after(
    disk: &Disk,
    (file, path): (&File, &Path),
    position: u64,
    end: u64,
) -> Result<(), LogError> {
    let failed = |error| LogError::io(path, error);
    let class = IoClass::Background;
    let unit_start = align_down(position);
    let head_end = align_up(end).min(unit_start + 2 * WRITE_UNIT as u64);
    if align_up(end) > head_end {
        let zeroed = match file.write_zeros(head_end, align_up(end), class).await {
            Err(error) if is_out_of_space(&error) => zero_data(file, head_end, align_up(end)).await,
            zeroed => zeroed,
        };
        zeroed.map_err(failed)?;
        let synced = file.sync_all().await;
        synced.map_err(|error| LogError::flush(path, error))?;
    }
    let kept = (position - unit_start) as usize;
    let mut buffer = disk.buffer((head_end - unit_start) as usize);
    let unit = file.read_at(unit_start, kept, class).await;
    buffer.as_mut_slice()[..kept].copy_from_slice(&unit.map_err(failed)?);
    let written = file.write_at(buffer, unit_start, class).await;
    written.map_err(failed)?;
    let synced = file.sync_all().await;
    synced.map_err(|error| LogError::flush(path, error))
}

/// Zeros only the units that hold data. A failed write can leave holes in a file, and a full disk
/// has no blocks to fill them with.
async fn zero_data(file: &File, position: u64, end: u64) -> std::io::Result<()> {
    let (class, unit) = (IoClass::Background, WRITE_UNIT as u64);
    for at in (position..end).step_by(WRITE_UNIT) {
        let bytes = file.read_at(at, WRITE_UNIT, class).await?;
        if bytes.iter().any(|&byte| byte != 0) {
            file.write_zeros(at, at + unit, class).await?;
        }
    }
    Ok(())
}
