//! Blocks allocated ahead of a log's large writes.
//!
//! ext4 and XFS hand a direct write that extends its file to a kernel worker, and ext4 runs only
//! one such write per file at a time. A write into allocated blocks is submitted by the shard
//! itself. The blocks read as zeros, and a write into them still needs a sync of its file (rule 6).
//!
//! # Non-obvious
//! - Allocating changes no data, so the writer does not wait for it. Whatever truncates the file
//!   does ([`Segment::prepare`]), or the file could grow again afterwards.

use std::io::ErrorKind;
use std::rc::Rc;

use ringlog_io::{File, is_out_of_space};

use crate::log::LogError;
use crate::log::log::LogInner;
use crate::log::segment::{Segment, align_down, align_up};
use crate::log::segment_state::{Allocation, Preparation};

/// An allocation costs as much as one write on a worker, and the write that crosses into it takes
/// two operations. So each serves this many writes, within the log's share of the budget. A
/// choice: more saves CPU time, but holds more disk space.
const AHEAD_WRITE_COUNT: u64 = 64;

/// A file grows by at most its own size, and by at least this. On a busy disk even a smaller file
/// does, because each write that extends it would take two operations. The size is a choice.
const STEP_MIN: u64 = 256 << 10;

/// A disk that is not busy allocates only for writes of this size. A choice: less saves hand-offs
/// to workers, but holds disk space for more logs.
const WRITE_SIZE_MIN: u64 = 16 << 10;

/// Starts an allocation if the active segment's writes near the end of its file.
pub(super) fn allocate_if_needed(log: &Rc<LogInner>, segment: &Rc<Segment>) {
    let directory = &log.directory;
    let write_size = log.mean_write_size.get();
    let is_possible = directory.facts().file_system.gains_from_allocation()
        && segment.allocation.get() != Allocation::Rejected
        && !segment.is_being_prepared()
        && !log.is_closed.get();
    let Some(file) = segment.open_file().filter(|_| is_possible) else {
        return;
    };
    let submitted = align_up(segment.submitted_position.get());
    let is_busy = directory
        .scheduling()
        .scheduler()
        .is_busy(log.reactor.recent());
    if !is_busy && (write_size < WRITE_SIZE_MIN || submitted < STEP_MIN) {
        return;
    }
    let share = directory
        .ahead_budget()
        .size_per_log(directory.open_logs().count());
    let wanted = (write_size * AHEAD_WRITE_COUNT).min(share / 2);
    let target = wanted.min(submitted).max(STEP_MIN);
    let from = align_up(file.size()).max(submitted);
    let to = align_down((from + target).min(log.config.borrow().segment_size_max));
    // A run begins all its writes at once, and workers would reorder those that extend the file.
    let has_runs = !log.flushes_before_ack() && directory.scheduling().scheduler().sizes().seeks();
    let left_size_min = if has_runs { target } else { target / 4 };
    if from - submitted >= left_size_min || to <= from {
        return;
    }
    directory.ahead_budget().keep(segment, from - submitted);
    let size = align_down((to - from).min(directory.ahead_budget().free_size()));
    if size == 0 || !directory.space().share().claim_optional(size) {
        return;
    }
    directory.ahead_budget().add(segment, size);
    segment.prepare(Preparation::Growing);
    let reactor = &log.reactor;
    let log = Rc::clone(log);
    let segment = Rc::clone(segment);
    let allocating = async move {
        let allocation = allocate(&log, &file, from, size).await;
        log.directory.space().share().settle(size);
        segment.allocation.set(allocation);
        segment.end_preparation();
    };
    reactor.spawn(allocating).detach();
}

async fn allocate(log: &LogInner, file: &File, position: u64, size: u64) -> Allocation {
    let Err(error) = file.allocate(position, size).await else {
        return Allocation::Ahead { checked_size: 0 };
    };
    let is_harmless = is_out_of_space(&error)
        || matches!(
            error.kind(),
            ErrorKind::Unsupported | ErrorKind::FileTooLarge | ErrorKind::Interrupted
        );
    if is_harmless {
        let path = file.path().display();
        logging::warn!(%path, %error, "cannot allocate ahead, so this segment's writes cost more");
    } else {
        log.directory.fail(&LogError::io(file.path(), error));
    }
    Allocation::Rejected
}

/// Returns whether the segment has blocks allocated ahead and has not grown since the last call.
pub(in crate::log) fn is_unused(segment: &Segment) -> bool {
    let Allocation::Ahead { checked_size } = segment.allocation.get() else {
        return false;
    };
    let size = segment.size.get();
    segment
        .allocation
        .set(Allocation::Ahead { checked_size: size });
    checked_size == size
}
