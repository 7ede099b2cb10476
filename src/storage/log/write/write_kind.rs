//! Chooses how a segment write becomes durable (rule 1).
//!
//! `RWF_DSYNC` saves a separate sync with its kernel worker and its wake-up. But such a write
//! covers no other bytes, completes later, and cannot be repeated on a full disk.

use super::allocate_ahead::Allocation;
use super::committer::FlushPhase;
use super::policy;
use super::write_window::SMALL_WRITE_SIZE_MAX;
use super::writer::Plan;
use crate::log::LogDirectory;
use crate::log::log::{Core, LogInner};
use crate::log::segment::{align_down, align_up};
use crate::log::segment_state::Unflushed;

/// With the write window, this bounds the syncs that the kernel runs at a time.
const DURABLE_SIZE_MIN: u64 = 16 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteKind {
    Plain(Unflushed),
    /// With `RWF_DSYNC`.
    Durable,
}

impl LogDirectory {
    /// Returns whether writes into allocated blocks may use `RWF_DSYNC` now.
    fn allows_dsync(&self) -> bool {
        self.is_dsync_enabled() && self.flushes_by_device()
    }

    /// Like [`LogDirectory::allows_dsync`], on any file system that suits it.
    pub(in crate::log) fn is_dsync_enabled(&self) -> bool {
        self.committer().allows_dsync.get() && !self.is_low_on_space()
    }
}

impl WriteKind {
    pub(super) fn is_in_new_blocks(self) -> bool {
        self != WriteKind::Plain(Unflushed::InCoveredBlocks)
    }

    pub(super) fn of(log: &LogInner, plan: &Plan, is_awaited: bool) -> WriteKind {
        let (start, end) = (align_down(plan.start), align_up(plan.end));
        if plan.segment.covered.get().contains(start, end) && plan.file.allows_shared_flush() {
            // One device flush for many files is as fast.
            WriteKind::Plain(Unflushed::InCoveredBlocks)
        } else if end - start >= DURABLE_SIZE_MIN
            && is_safe(log, plan)
            && is_awaited
            && is_faster(log, &log.core.borrow(), plan)
        {
            WriteKind::Durable
        } else {
            WriteKind::Plain(Unflushed::InNewBlocks)
        }
    }
}

/// Returns whether a durable write needs neither free space nor a sync of the directory.
fn is_safe(log: &LogInner, plan: &Plan) -> bool {
    matches!(plan.segment.allocation.get(), Allocation::Ahead { .. })
        && align_up(plan.end) <= plan.file.size()
        && plan.segment.has_durable_name()
        && log.directory.allows_dsync()
}

/// Returns whether a durable write replaces a sync, and delays no other acknowledgement.
fn is_faster(log: &LogInner, core: &Core, plan: &Plan) -> bool {
    let is_flush_wanted = matches!(
        log.flush_phase.get(),
        FlushPhase::Wanted | FlushPhase::RunningAndWanted
    );
    log.flushes_before_ack()
        && !delays_next_write(log, plan)
        && (core.unflushed.is_empty() || is_flush_wanted)
        && !core.placement.is_hurried_after(core.submitted_bytes)
        // Their syncs would wait for the whole write (rule 10).
        && !log.directory.write_window().expects_small_writes(log.reactor.recent())
}

/// Returns whether the log's next write would wait long for this one's flush, because both have a
/// part of one unit (rule 2). After a plain write, it overlaps with the flush.
fn delays_next_write(log: &LogInner, plan: &Plan) -> bool {
    align_down(plan.end) < plan.end
        && plan.end - plan.start > SMALL_WRITE_SIZE_MAX as u64
        && policy::has_long_flushes(log.directory.estimate())
}
