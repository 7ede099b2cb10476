//! The file of a dropped segment, kept for the next segment of the same log (rule 7).
//!
//! Its blocks are written and inside a synced size, so that what goes there needs no zeros ahead
//! and only a flush of the device (rules 5 and 6). What it holds are batches of the same partition,
//! whose offsets are all below the log's start.
//!
//! A log has at most one, and only for [`KEPT_MAX`]: a log that takes longer for a segment loses
//! nothing by zeros. So a log holds at most one segment more than its retention says.
//!
//! # Non-obvious
//! - It keeps its `.deleted` name until it is taken over: a process that dies leaves a file that
//!   the next start removes.
//! - The `.deleted` name is durable before anything is written to the file: otherwise a power cut
//!   could bring the old name back, over what is no longer its contents.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use super::written_mark;
use crate::io::{File, WRITE_UNIT};
use crate::log::log::LogInner;
use crate::log::retention::removal::Target;
use crate::log::segment::{Segment, align_down, extension, segment_path};
use crate::log::{Landmark, LogError};
use crate::metrics::ShardCounter;

/// A spare that no roll has taken over by then is removed.
pub(in crate::log) const KEPT_MAX: Duration = Duration::from_secs(3_600);

/// Of the disk, in percent, that must be free for a file to become a spare.
const FREE_PERCENT_MIN: u64 = 10;

/// A file of less than this part of `segment.bytes` is not worth it: the segment would outgrow it.
const PART_MIN: u64 = 2;

/// A mark and something to be written before it.
const SIZE_MIN: u64 = 2 * WRITE_UNIT as u64;

/// A file that the next segment may take over.
pub(in crate::log) struct Spare {
    path: PathBuf,
    size: u64,
}

/// Whether the log would use files like this one, of a segment that was dropped from it.
fn is_wanted(log: &LogInner, size: u64) -> bool {
    let is_large = size >= SIZE_MIN && size >= log.config.borrow().segment_size_max / PART_MIN;
    is_large && gains(log) && log.check_open().is_ok() && log.spare.borrow().is_none()
}

/// Otherwise every write is followed by a sync of its file, or by none.
fn gains(log: &LogInner) -> bool {
    log.flushes_before_ack() && log.directory.flushes_by_device()
}

/// Makes a dropped segment's file, which nobody reads any more, the log's spare; gives its path.
/// `None` if it is to be removed with the segment's others.
pub(in crate::log) async fn offer(log: &Rc<LogInner>, segment: &Segment) -> Option<PathBuf> {
    let size = align_down(segment.size.get());
    let was_rewritten = segment.was_cut.get() || segment.manifest.get().is_some();
    if was_rewritten || !is_wanted(log, size) || !has_room(log).await {
        return None;
    }
    match log.directory.disk().sync_dir(&log.path).await {
        Ok(()) => {}
        // The log is being deleted: its directory has moved.
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(error) => {
            log.directory.fail(&LogError::flush(&log.path, error));
            return None;
        }
    }
    // The log may have been closed, or have got another one.
    // A restart may have lowered its offsets below those in the file.
    let is_old = log
        .core
        .borrow()
        .segments
        .range(..segment.end_offset.get())
        .next()
        .is_none();
    if !is_wanted(log, size) || !is_old || log.is_truncating.get() {
        return None;
    }
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    let path = path.with_added_extension(extension::DELETED);
    let target = Target::Spare {
        path: path.clone(),
        size,
        log: Rc::downgrade(log),
    };
    let spare = Spare {
        path: path.clone(),
        size,
    };
    log.spare.replace(Some(spare));
    log.directory.remove_later(KEPT_MAX, target, Vec::new());
    Some(path)
}

async fn has_room(log: &LogInner) -> bool {
    let space = log.directory.disk().space(log.directory.path()).await;
    space.is_ok_and(|space| space.free_bytes >= space.total_bytes / 100 * FREE_PERCENT_MIN)
}

/// The spare at `path` is to be removed. `false` if it is none any more: a segment has the file, or
/// is about to give it its name.
pub(in crate::log) fn give_up(log: &LogInner, path: &Path) -> bool {
    let mut spare = log.spare.borrow_mut();
    spare.take_if(|spare| spare.path == path).is_some()
}

/// Returns whether a write to the file changes nothing else. A copy of the log may be made of hard
/// links or share the file's blocks, and a socket may still hold its pages.
async fn is_own(file: &File) -> bool {
    matches!(file.has_one_name(), Ok(true))
        && matches!(file.has_own_blocks().await, Ok(true))
        && matches!(file.release_pages(0).await, Ok(true))
}

/// Gives the log's spare to `segment`, whose name then is `path`, if there is one that it can use.
/// The name is not durable yet.
pub(in crate::log) async fn take_over(
    log: &Rc<LogInner>,
    segment: &Segment,
    path: &Path,
) -> Result<Option<File>, LogError> {
    if !gains(log) {
        return Ok(None);
    }
    let Some(spare) = log.spare.take() else {
        return Ok(None);
    };
    let failed = |error| LogError::io(&spare.path, error);
    let disk = log.directory.disk();
    let options = log.directory.locked_for_writing(false);
    let file = match disk.open(&spare.path, options).await {
        // Somebody made room.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed)?,
    };
    if !is_own(&file).await {
        let files = Target::Files(vec![(spare.path.clone(), spare.size)]);
        log.directory
            .remove_later(Duration::ZERO, files, Vec::new());
        return Ok(None);
    }
    if file.size() != spare.size {
        file.set_size(spare.size).await.map_err(failed)?;
    }
    written_mark::begin(log, segment, &file, spare.size).await?;
    let synced = file.sync_all().await;
    synced.map_err(|error| LogError::flush(&spare.path, error))?;
    disk.rename(&spare.path, path).await.map_err(failed)?;
    segment.update_covered(|covered| {
        covered.file_synced(spare.size);
        covered.zeros_synced(spare.size, spare.size);
    });
    log.directory
        .metrics()
        .count_one(ShardCounter::SegmentsRecycled);
    log.directory.reached(Landmark::SegmentRecycled);
    Ok(Some(file))
}
