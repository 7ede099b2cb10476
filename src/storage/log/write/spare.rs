//! The files of dropped segments, kept for the next segments of the same log (rule 7).
//!
//! A spare's blocks are written and inside a synced size, so that what goes there needs no zeros
//! ahead and only a flush of the device (rules 5 and 6). It holds batches of the same partition,
//! whose offsets are all below the log's start.
//!
//! A log keeps one for [`KEPT_MAX`]. Retention deletes a busy log's segments many at a time, so it
//! also keeps as many as it has filled recently, until the next rounds of retention.
//!
//! # Non-obvious
//! - It keeps its `.deleted` name until it is taken over: a process that dies leaves a file that
//!   the next start removes.
//! - The `.deleted` name is durable before anything is written to the file: otherwise a power cut
//!   could bring the old name back, over what is no longer its contents.

use std::collections::VecDeque;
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
use crate::types::{Monotonic, RecentBytes};

/// A spare that no roll has taken over by then is removed.
pub(in crate::log) const KEPT_MAX: Duration = Duration::from_secs(3_600);

/// Of the disk, in percent, that must be free for a file to become a spare.
const FREE_PERCENT_MIN: u64 = 10;

/// The same limits for a log that already has a spare. The time is two default retention checks.
const FURTHER_KEPT_MAX: Duration = Duration::from_secs(600);
const FURTHER_FREE_PERCENT_MIN: u64 = 25;

/// With the default settings, this covers a partition that takes 230 MB/s.
const COUNT_MAX: usize = 64;

/// A file of less than this part of `segment.bytes` is not worth it: the segment would outgrow it.
const PART_MIN: u64 = 2;

/// A mark and something to be written before it.
const SIZE_MIN: u64 = 2 * WRITE_UNIT as u64;

/// A file that the next segment may take over.
struct Spare {
    path: PathBuf,
    size: u64,
}

/// The spares of one log, oldest first.
pub(in crate::log) struct Spares {
    files: VecDeque<Spare>,
    /// The segments that the log has filled.
    rolled: RecentBytes,
}

impl Default for Spares {
    fn default() -> Spares {
        Spares {
            files: VecDeque::new(),
            rolled: RecentBytes::within(FURTHER_KEPT_MAX),
        }
    }
}

impl Spares {
    pub(super) fn segment_rolled(&mut self, now: Monotonic, size: u64) {
        self.rolled.add(now, now, size as usize);
    }

    fn has_use_for(&mut self, now: Monotonic, size: u64) -> bool {
        let total_size = size + self.files.iter().map(|it| it.size).sum::<u64>();
        self.files.is_empty()
            || (self.files.len() < COUNT_MAX && total_size <= self.rolled.get(now) as u64)
    }

    /// Returns how long the next spare may be kept, and the percentage of free space that it needs.
    fn limits(&self) -> (Duration, u64) {
        if self.files.is_empty() {
            (KEPT_MAX, FREE_PERCENT_MIN)
        } else {
            (FURTHER_KEPT_MAX, FURTHER_FREE_PERCENT_MIN)
        }
    }
}

/// Whether the log would use files like this one, of a segment that was dropped from it.
fn is_wanted(log: &LogInner, size: u64) -> bool {
    let is_large = size >= SIZE_MIN && size >= log.config.borrow().segment_size_max / PART_MIN;
    is_large
        && gains(log)
        && log.check_open().is_ok()
        && log
            .spares
            .borrow_mut()
            .has_use_for(log.reactor.recent(), size)
}

/// Otherwise every write is followed by a sync of its file, or by none.
fn gains(log: &LogInner) -> bool {
    // A crash can join old and new bytes to a valid batch, so real disks recycle nothing.
    log.reactor.is_simulated() && log.flushes_before_ack() && log.directory.flushes_by_device()
}

/// Makes a dropped segment's file, which nobody reads any more, a spare; gives its path.
/// `None` if it is to be removed with the segment's others.
pub(in crate::log) async fn offer(log: &Rc<LogInner>, segment: &Segment) -> Option<PathBuf> {
    let size = align_down(segment.size.get());
    let was_rewritten = segment.was_cut.get() || segment.manifest.get().is_some();
    let (kept_max, free_percent_min) = log.spares.borrow().limits();
    if was_rewritten || !is_wanted(log, size) || !has_room(log, free_percent_min).await {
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
    log.spares.borrow_mut().files.push_back(spare);
    log.directory.remove_later(kept_max, target, Vec::new());
    Some(path)
}

async fn has_room(log: &LogInner, free_percent_min: u64) -> bool {
    let space = log.directory.disk().space(log.directory.path()).await;
    space.is_ok_and(|space| space.free_bytes >= space.total_bytes / 100 * free_percent_min)
}

/// The spare at `path` is to be removed. `false` if it is none any more: a segment has the file, or
/// is about to give it its name.
pub(in crate::log) fn give_up(log: &LogInner, path: &Path) -> bool {
    let files = &mut log.spares.borrow_mut().files;
    let index = files.iter().position(|spare| spare.path == path);
    index.and_then(|it| files.remove(it)).is_some()
}

/// Returns whether a write to the file changes nothing else. A copy of the log may be made of hard
/// links or share the file's blocks, and a socket may still hold its pages.
async fn is_own(file: &File) -> bool {
    matches!(file.has_one_name(), Ok(true))
        && matches!(file.has_own_blocks().await, Ok(true))
        && matches!(file.release_pages(0).await, Ok(true))
}

/// Gives the oldest spare to `segment`, whose name then is `path`, if there is one that it can use.
/// The name is not durable yet.
pub(in crate::log) async fn take_over(
    log: &Rc<LogInner>,
    segment: &Segment,
    path: &Path,
) -> Result<Option<File>, LogError> {
    if !gains(log) {
        return Ok(None);
    }
    let Some(spare) = log.spares.borrow_mut().files.pop_front() else {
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
