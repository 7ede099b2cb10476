//! Passes an open checkpoint file to another shard.

use std::cell::{Cell, RefCell};

use ringlog_io::{DetachedFile, Disk, File, Semaphore};
use ringlog_log_state::journal_link::JournalLink;
use ringlog_protocol::types::Offset;

use super::link::LinkState;
use super::{CheckpointFile, IndexSynced};
use crate::log::copied_cells::copied_cells;

copied_cells! {
    CheckpointCells of CheckpointFile {
        has_own_blocks: bool,
        slot_size: usize,
        next_slot: usize,
        number: u64,
        recovery_point: Offset,
        log_start_offset: Offset,
        segment_base_offset: Offset,
        older_segment_base_offset: Offset,
        wanted_start: Offset,
        unflushed_bytes_max: u64,
        gaps_end: Offset,
        wanted_gaps_end: Offset,
        allowed_gaps_end: Offset,
        covered_bytes: u64,
        captured_bytes: u64,
        index_synced: IndexSynced,
        begun_count: u64,
        last_done: u64,
    } and {
        file: RefCell::default(),
        is_wanted: Cell::new(false),
        // The next shard makes a checkpoint at once.
        uncovered_since: Cell::new(None),
        running: Semaphore::new(1),
        link: LinkState::default(),
    }
}

pub(in crate::log) struct DetachedCheckpoint {
    cells: CheckpointCells,
    file: DetachedFile,
    /// The durable link. One that is only wanted names the former shard's journal, and must not be
    /// written after the next shard has begun to rely on the durable one.
    link: JournalLink,
}

impl CheckpointFile {
    pub(in crate::log) fn is_idle(&self) -> bool {
        self.running.available() > 0 && self.file.borrow().as_ref().is_some_and(File::is_idle)
    }

    pub(in crate::log) fn detach(&self) -> DetachedCheckpoint {
        DetachedCheckpoint {
            cells: CheckpointCells::of(self),
            file: self.file.take().expect("the log is open").detach(),
            link: self.link.durable.get(),
        }
    }
}

impl DetachedCheckpoint {
    pub(in crate::log) fn attach(self, disk: &Disk) -> CheckpointFile {
        let checkpoint = self.cells.restore();
        checkpoint.file.replace(Some(self.file.attach(disk)));
        checkpoint.link.reset(self.link);
        checkpoint
    }
}
