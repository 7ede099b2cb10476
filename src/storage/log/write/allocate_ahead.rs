//! Blocks allocated ahead of a log's large writes.
//!
//! ext4 and XFS hand a direct write that extends its file to a kernel worker, and ext4 runs only
//! one such write per file at a time. A write into allocated blocks is submitted by the shard
//! itself. The blocks read as zeros, and count for rule 5 only after they were written and synced.
//!
//! # Non-obvious
//! - Allocating changes no data, so the writer does not wait for it. Whatever truncates the file
//!   does ([`Segment::prepare`]), or the file could grow again afterwards.

use std::io::ErrorKind;
use std::rc::Rc;

use ringlog_runtime::io::File;

use super::zero_ahead;
use crate::log::LogError;
use crate::log::error::is_out_of_space;
use crate::log::log::LogInner;
use crate::log::segment::{Segment, align_down, align_up};
use crate::log::segment_state::Preparation;

/// An allocation costs as much as one write on a worker, so it must serve many.
const AHEAD_WRITE_COUNT: u64 = 16;

/// The write that crosses into the next allocation takes two operations, so on a busy disk each
/// serves this many, within the log's share of the budget.
const BUSY_WRITE_COUNT: u64 = 64;

/// It also drains the writes in flight, so a fast log gets half a second, up to this size.
const RATE_STEP_MAX: u64 = 64 << 20;

/// A file grows by at most its own size, and by at least this. On a busy disk even a smaller file
/// does, because each write that extends it would take two operations.
const STEP_MIN: u64 = 256 << 10;

/// What a segment has allocated ahead.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::log) enum Allocation {
    #[default]
    None,
    /// The segment's size at the last check for idleness.
    Ahead { checked_size: u64 },
    /// The file system has rejected it; the next segment tries again.
    Rejected,
}

/// Starts an allocation if the active segment's writes near the end of its file.
pub(super) fn allocate_if_needed(log: &Rc<LogInner>, segment: &Rc<Segment>) {
    let file_system = log.directory.facts().file_system;
    let is_supported =
        file_system.gains_from_allocation() && segment.allocation.get() != Allocation::Rejected;
    let Some(file) = segment.open_file().filter(|_| is_supported) else {
        return;
    };
    let submitted = align_up(segment.submitted_position.get());
    let by_rate = (zero_ahead::bytes_per_second(log) / 2).min(RATE_STEP_MAX);
    let (directory, write_size) = (&log.directory, log.mean_write_size.get());
    let mut target = submitted.min(by_rate.max(write_size * AHEAD_WRITE_COUNT));
    if submitted > 0 && directory.scheduler().is_busy(log.reactor.recent()) {
        let size = (write_size * BUSY_WRITE_COUNT).min(directory.zeros_per_log() / 2);
        target = target.max(size.min(submitted)).max(STEP_MIN);
    }
    let from = align_up(file.size()).max(submitted);
    let to = align_down((from + target).min(log.config.borrow().segment_size_max));
    if target < STEP_MIN || from - submitted >= target / 4 || to <= from {
        return;
    }
    let size = zero_ahead::reserve(log, segment, from - submitted, to - from);
    if size == 0 {
        return;
    }
    segment.prepare(Preparation::Growing);
    let (reactor, log, segment) = (&log.reactor, Rc::clone(log), Rc::clone(segment));
    let allocating = async move {
        let allocation = allocate(&log, &file, from, size).await;
        log.directory.space().settle(size);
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
