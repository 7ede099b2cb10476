//! The checkpoint file of an open log, and what its slots hold (rule 9).

pub(in crate::log) mod detach;
mod link;

use std::cell::{Cell, RefCell};

use ringlog_io::{File, Permit, Semaphore};
use ringlog_log_state::RecoveryCheckpoint;
use ringlog_log_state::journal_link::JournalLink;
use ringlog_protocol::types::{Monotonic, Offset};

use crate::log::LogError;
use crate::log::segment::{Segment, align_down};
use link::LinkState;

/// A log's checkpoint file. It is locked while the log is open.
pub(in crate::log) struct CheckpointFile {
    file: RefCell<Option<File>>,
    /// The file shared no blocks after its last write. It may share them with a copy of the log
    /// directory, and a write then allocates new ones (rule 5).
    pub(in crate::log) has_own_blocks: Cell<bool>,
    pub(in crate::log) slot_size: Cell<usize>,
    pub(in crate::log) next_slot: Cell<usize>,
    number: Cell<u64>,
    recovery_point: Cell<Offset>,
    /// The log start offset and the segment at which recovery would begin, from this process's
    /// newest durable checkpoint; 0 before the first one.
    log_start_offset: Cell<Offset>,
    segment_base_offset: Cell<Offset>,
    /// The same segment for the checkpoint in the other slot.
    older_segment_base_offset: Cell<Offset>,
    /// Where the log starts, or will from the next checkpoint on.
    wanted_start: Cell<Offset>,
    /// The limit in the newest durable checkpoint, which the writer must respect.
    unflushed_bytes_max: Cell<u64>,
    /// See [`RecoveryCheckpoint::gaps_end`]. Checkpoints record it up to the log's end.
    gaps_end: Cell<Offset>,
    /// The gap limit that checkpoints record beyond the log's end, for gaps that a follower is
    /// about to append.
    wanted_gaps_end: Cell<Offset>,
    /// The part of `wanted_gaps_end` that both slots have.
    allowed_gaps_end: Cell<Offset>,
    /// Bytes appended since the log was opened that the recovery point covers.
    pub(in crate::log) covered_bytes: Cell<u64>,
    /// The same for the newest checkpoint that was begun.
    pub(in crate::log) captured_bytes: Cell<u64>,
    pub(in crate::log) is_wanted: Cell<bool>,
    /// When a round first found records that no begun checkpoint has.
    pub(in crate::log) uncovered_since: Cell<Option<Monotonic>>,
    /// Entries of the active segment's index files that are durable.
    pub(in crate::log) index_synced: Cell<IndexSynced>,
    running: Semaphore,
    /// The number of checkpoints that this process has begun, and the number of the last durable
    /// one.
    begun_count: Cell<u64>,
    last_done: Cell<u64>,
    pub(in crate::log) link: LinkState,
}

#[derive(Clone, Copy, Default)]
pub(in crate::log) struct IndexSynced {
    pub(in crate::log) base_offset: Offset,
    pub(in crate::log) offset_count: usize,
    pub(in crate::log) time_count: usize,
}

impl CheckpointFile {
    /// Takes the open file, its newest checkpoint and that checkpoint's slot.
    pub(in crate::log) fn new(
        file: File,
        checkpoint: &RecoveryCheckpoint,
        slot: usize,
    ) -> CheckpointFile {
        CheckpointFile {
            slot_size: Cell::new(align_down(file.size() / 2) as usize),
            file: RefCell::new(Some(file)),
            has_own_blocks: Cell::new(false),
            next_slot: Cell::new(1 - slot),
            number: Cell::new(checkpoint.number),
            recovery_point: Cell::new(checkpoint.state.log_end_offset),
            log_start_offset: Cell::new(0),
            segment_base_offset: Cell::new(0),
            older_segment_base_offset: Cell::new(0),
            wanted_gaps_end: Cell::new(0),
            allowed_gaps_end: Cell::new(0),
            wanted_start: Cell::new(checkpoint.state.log_start_offset),
            unflushed_bytes_max: Cell::new(checkpoint.unflushed_bytes_max),
            gaps_end: Cell::new(checkpoint.gaps_end),
            covered_bytes: Cell::new(0),
            captured_bytes: Cell::new(0),
            is_wanted: Cell::new(false),
            uncovered_since: Cell::new(None),
            index_synced: Cell::default(),
            running: Semaphore::new(1),
            begun_count: Cell::new(0),
            last_done: Cell::new(0),
            link: LinkState::default(),
        }
    }

    /// Number of the next checkpoint.
    pub(in crate::log) fn next_number(&self) -> u64 {
        self.number.get() + 1
    }

    pub(in crate::log) fn recovery_point(&self) -> Offset {
        self.recovery_point.get()
    }

    /// Returns the durable log start offset.
    pub(in crate::log) fn log_start_offset(&self) -> Offset {
        self.log_start_offset.get()
    }

    /// Requests `offset` as the log start offset from the next checkpoint on. Returns whether that
    /// raises it.
    pub(in crate::log) fn want_start(&self, offset: Offset) -> bool {
        let before = self.wanted_start.get();
        self.wanted_start.set(before.max(offset));
        offset > before
    }

    /// Where the log starts, or will from the next checkpoint on.
    pub(in crate::log) fn wanted_start(&self) -> Offset {
        self.wanted_start.get()
    }

    /// Limits the requested log start offset and the gaps to `end`, after a truncation.
    pub(in crate::log) fn truncated_to(&self, end: Offset) {
        self.wanted_start.set(self.wanted_start.get().min(end));
        self.limit_gaps(end);
    }

    /// Allows no gaps from `end` on.
    pub(in crate::log) fn limit_gaps(&self, end: Offset) {
        for known in [
            &self.gaps_end,
            &self.wanted_gaps_end,
            &self.allowed_gaps_end,
        ] {
            known.update(|known| known.min(end));
        }
    }

    /// Resets the state for an empty log that starts at `offset`.
    pub(in crate::log) fn restarted_at(&self, offset: Offset) {
        self.wanted_start.set(offset);
        self.limit_gaps(0);
    }

    /// Continues in a new file that has only `checkpoint`, of an empty log.
    pub(in crate::log) fn replaced(&self, file: File, checkpoint: &RecoveryCheckpoint) {
        let slot_size = align_down(file.size() / 2) as usize;
        self.continue_in(file, slot_size);
        self.index_synced.take();
        self.link.reset(JournalLink::Unrecorded);
        self.segment_base_offset.set(checkpoint.segment_base_offset);
        self.written(checkpoint);
    }

    /// Records a checkpoint that has become durable.
    pub(in crate::log) fn written(&self, checkpoint: &RecoveryCheckpoint) {
        self.number.set(checkpoint.number);
        self.recovery_point.set(checkpoint.state.log_end_offset);
        self.log_start_offset.set(checkpoint.state.log_start_offset);
        let older = self
            .segment_base_offset
            .replace(checkpoint.segment_base_offset);
        self.older_segment_base_offset.set(older);
        self.unflushed_bytes_max.set(checkpoint.unflushed_bytes_max);
    }

    /// Below it a batch may be appended after a gap.
    pub(in crate::log) fn allowed_gaps_end(&self) -> Offset {
        self.allowed_gaps_end.get()
    }

    /// Returns whether neither readers nor recovery need a segment. Recovery may begin in a segment
    /// that is entirely below the log start offset.
    pub(in crate::log) fn is_done_with(&self, segment: &Segment) -> bool {
        segment.end_offset.get() <= self.log_start_offset.get()
            && segment.base_offset < self.segment_base_offset.get()
    }

    pub(in crate::log) fn unflushed_bytes_max(&self) -> u64 {
        self.unflushed_bytes_max.get()
    }

    /// Below it a scan accepts that offsets are missing.
    pub(in crate::log) fn gaps_end(&self) -> Offset {
        self.gaps_end.get().max(self.wanted_gaps_end.get())
    }

    /// Allows gaps below `end`, where the log's cleaned segments end.
    pub(in crate::log) fn cleaned_to(&self, end: Offset) {
        self.gaps_end.update(|known| known.max(end));
    }

    /// Returns the lowest segment at which recovery may begin, whichever slot it uses.
    pub(in crate::log) fn recovery_floor(&self) -> Offset {
        let older = self.older_segment_base_offset.get();
        older.min(self.segment_base_offset.get())
    }

    /// Applies a lower limit to the writer at once, because the slot that records it may reach the
    /// disk long before its write completes. Earlier appends are durable before that slot is
    /// written.
    pub(in crate::log) fn tighten(&self, unflushed_bytes_max: u64) {
        let before = self.unflushed_bytes_max.get();
        if unflushed_bytes_max > 0 && (before == 0 || unflushed_bytes_max < before) {
            self.unflushed_bytes_max.set(unflushed_bytes_max);
        }
    }

    /// Closes the file and with it gives up the lock.
    pub(in crate::log) fn close(&self) {
        self.file.replace(None);
    }

    /// Records that the index files durably hold all entries of the segment.
    pub(in crate::log) fn indexes_written(&self, segment: &Segment) {
        let index = segment.loaded_index().expect("it was just written");
        let mut index = index.borrow_mut();
        let counts @ [offset_count, time_count] = index.counts();
        index.forget(counts);
        self.index_synced.set(IndexSynced {
            base_offset: segment.base_offset,
            offset_count,
            time_count,
        });
    }

    /// Records the index entries that are durable according to the checkpoint with which the log
    /// was opened, if it refers to this segment.
    pub(in crate::log) fn indexes_found(&self, segment: &Segment, checkpoint: &RecoveryCheckpoint) {
        let is_of_it = checkpoint.segment_base_offset == segment.base_offset;
        let count = |count: u32| if is_of_it { count as usize } else { 0 };
        self.index_synced.set(IndexSynced {
            base_offset: segment.base_offset,
            offset_count: count(checkpoint.offset_index_entry_count),
            time_count: count(checkpoint.time_index_entry_count),
        });
    }

    /// Waits for a running checkpoint and keeps others from starting.
    pub(in crate::log) async fn pause(&self) -> Permit {
        self.running.acquire(1).await
    }

    /// Returns the file, unless the log is closed.
    pub(in crate::log) fn file(&self) -> Option<File> {
        self.file.borrow().clone()
    }

    /// Continues in a new file whose first slot has the newest checkpoint.
    pub(in crate::log) fn continue_in(&self, file: File, slot_size: usize) {
        self.file.replace(Some(file));
        self.has_own_blocks.set(true);
        self.slot_size.set(slot_size);
        self.next_slot.set(1);
    }

    /// Makes the next checkpoints allow gaps below `end`, even beyond the log's end.
    pub(in crate::log) fn want_gaps(&self, end: Offset) {
        self.wanted_gaps_end.update(|wanted| wanted.max(end));
    }

    pub(in crate::log) fn wanted_gaps_end(&self) -> Offset {
        self.wanted_gaps_end.get()
    }

    /// Records that both slots allow the wanted gaps.
    pub(in crate::log) fn gaps_recorded(&self) {
        self.allowed_gaps_end.set(self.wanted_gaps_end.get());
    }

    /// Waits for the running checkpoint, and begins the next. Returns `None` if one that began
    /// after this call is already durable.
    pub(in crate::log) async fn begin(&self) -> Result<Option<Permit>, LogError> {
        let begun_before = self.begun_count.get();
        let running = self.running.acquire(1).await;
        if self.file.borrow().is_none() {
            return Err(LogError::Closed);
        }
        if self.last_done.get() > begun_before {
            return Ok(None);
        }
        self.begun_count.update(|it| it + 1);
        Ok(Some(running))
    }

    /// Records that the running checkpoint is durable.
    pub(in crate::log) fn end(&self) {
        self.last_done.set(self.begun_count.get());
    }
}
