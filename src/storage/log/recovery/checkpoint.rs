//! Checkpoints of the recovery point, below which recovery reads nothing. It trails the flushes,
//! and refers only to data that was made durable before it (rule 9).

mod detach;
mod link;
mod schedule;

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

use ringlog_base::types::{Monotonic, Offset};
use ringlog_formats::log_state::journal_link::JournalLink;
use ringlog_formats::log_state::{OffsetIndexEntry, RecoveryCheckpoint, TimeIndexEntry};
use ringlog_runtime::io::{Boxed, File, IoClass, OpenOptions, Semaphore, WRITE_UNIT};

use crate::log::aborts::aborted::{self, Unsaved};
use crate::log::index::files::{FileEnd, IndexFiles};
use crate::log::log::LogInner;
use crate::log::segment::{Segment, align_down, segment_path};
use crate::log::{BrokenRule, Landmark, LogConfig, LogDirectory, LogError};
pub(in crate::log) use detach::DetachedCheckpoint;
use link::LinkState;
pub(in crate::log) use schedule::{IN_FLIGHT_MAX, Schedule, run};

/// Name of a log's checkpoint file.
pub const CHECKPOINT_FILE: &str = "ringlog-checkpoint";

/// The most bytes of index entries that a checkpoint stores itself. More go to the index files, and
/// opening, writing and syncing those two dominates the cost of checkpoints with 1,000 partitions.
const INDEX_TAILS_SIZE_MAX: usize = 12 << 10;

/// Makes a checkpoint; one that cannot be written fails the directory.
pub(in crate::log) async fn advance(log: &Rc<LogInner>) -> Result<(), LogError> {
    let made = make(log).await;
    made.inspect_err(|error| log.directory.fail(error))
}

/// Writes the log's state to both slots, and allows gaps below `end` in them.
pub(in crate::log) async fn promise_gaps(log: &Rc<LogInner>, end: Offset) -> Result<(), LogError> {
    // A truncation in between would lower the first slot's limit.
    let _turn = log.replication.rewinding.acquire(1).await;
    let own = &log.checkpoint;
    own.wanted_gaps_end.update(|wanted| wanted.max(end));
    advance(log).await?;
    advance(log).await?;
    own.promised_gaps_end.set(own.wanted_gaps_end.get());
    Ok(())
}

/// A log's checkpoint file. It is locked while the log is open.
pub(in crate::log) struct CheckpointFile {
    file: RefCell<Option<File>>,
    /// The file shared no blocks after its last write. It may share them with a copy of the log
    /// directory, and a write then allocates new ones (rule 5).
    has_own_blocks: Cell<bool>,
    slot_size: Cell<usize>,
    next_slot: Cell<usize>,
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
    promised_gaps_end: Cell<Offset>,
    /// Bytes appended since the log was opened that the recovery point covers.
    covered_bytes: Cell<u64>,
    /// The same for the newest checkpoint that was begun.
    captured_bytes: Cell<u64>,
    is_wanted: Cell<bool>,
    /// When a round first found records that no begun checkpoint has.
    uncovered_since: Cell<Option<Monotonic>>,
    /// Entries of the active segment's index files that are durable.
    index_synced: Cell<IndexSynced>,
    running: Semaphore,
    /// The number of checkpoints that this process has begun, and the number of the last durable
    /// one.
    begun_count: Cell<u64>,
    last_done: Cell<u64>,
    pub(in crate::log) link: LinkState,
}

#[derive(Clone, Copy, Default)]
struct IndexSynced {
    base_offset: Offset,
    offset_count: usize,
    time_count: usize,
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
            promised_gaps_end: Cell::new(0),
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
            &self.promised_gaps_end,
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
        self.slot_size.set(align_down(file.size() / 2) as usize);
        self.file.replace(Some(file));
        self.has_own_blocks.set(true);
        self.next_slot.set(1);
        self.index_synced.take();
        self.link.reset(JournalLink::Unrecorded);
        self.segment_base_offset.set(checkpoint.segment_base_offset);
        self.written(checkpoint);
    }

    /// Records a checkpoint that has become durable.
    fn written(&self, checkpoint: &RecoveryCheckpoint) {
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
    pub(in crate::log) fn promised_gaps_end(&self) -> Offset {
        self.promised_gaps_end.get()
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
    fn tighten(&self, unflushed_bytes_max: u64) {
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
    pub(in crate::log) async fn pause(&self) -> ringlog_runtime::io::Permit {
        self.running.acquire(1).await
    }
}

/// Checkpoints the log's current or a later state, once that is durable. All callers that wait for
/// a running checkpoint share the next one.
pub(in crate::log) fn make(log: &Rc<LogInner>) -> Boxed<'_, Result<(), LogError>> {
    Box::pin(async move {
        let begun_before = log.checkpoint.begun_count.get();
        let _running = log.checkpoint.running.acquire(1).await;
        if log.checkpoint.file.borrow().is_none() {
            return Err(LogError::Closed);
        }
        if log.checkpoint.last_done.get() > begun_before {
            return Ok(());
        }
        let this = log.checkpoint.begun_count.get() + 1;
        log.checkpoint.begun_count.set(this);
        // Another shard may have seen a failure between this log's state machine step and its
        // append. The state then stays ahead of the log permanently.
        log.directory.check_works()?;
        let (mut checkpoint, segment, bytes) = capture(log);
        log.checkpoint.captured_bytes.set(bytes);
        log.checkpoint.uncovered_since.set(None);
        let aborts = Unsaved::of(log);
        log.checkpoint.tighten(checkpoint.unflushed_bytes_max);
        let older: Vec<_> = {
            let core = log.core.borrow();
            core.segments
                .range(..segment.base_offset)
                .map(|(_, s)| Rc::clone(s))
                .collect()
        };
        if older.iter().any(|segment| !segment.is_sealed()) {
            log.directory.reached(Landmark::CheckpointDuringRoll);
        }
        if !log.directory.breaks(BrokenRule::CheckpointsAhead) {
            log.flush_to(bytes).await?;
        }
        for segment in older {
            loop {
                let changed = segment.changed.notified();
                if segment.is_sealed() {
                    break;
                }
                log.directory.check_works()?;
                changed.await;
            }
        }
        write_new_entries(log, &segment, &mut checkpoint).await?;
        aborts.save(log).await?;
        write_slot(log, &checkpoint).await?;
        let durable_bytes = log.ends().synced.bytes;
        log.checkpoint.covered_bytes.set(bytes.min(durable_bytes));
        log.checkpoint.last_done.set(this);
        Ok(())
    })
}

/// Returns the limit on unflushed bytes that a log with these settings guarantees from its next
/// checkpoint on.
pub(in crate::log) fn unflushed_bytes_max(config: &LogConfig) -> u64 {
    let is_power_safe = config.flush_before_ack || config.flush_messages == 1;
    if is_power_safe {
        config.unflushed_bytes_max
    } else {
        0
    }
}

/// The checkpoint that describes the log's end, with its active segment and the bytes appended.
fn capture(log: &LogInner) -> (RecoveryCheckpoint, Rc<Segment>, u64) {
    let core = log.core.borrow();
    let segment = Rc::clone(core.active());
    let index = segment.loaded_index().expect("the active index is loaded");
    let index = index.borrow();
    let config = log.config.borrow();
    let unflushed_bytes_max = unflushed_bytes_max(&config);
    let mut state = log.state.borrow().clone();
    // The state is ahead of the log between the state machine's step and the append. Nothing awaits
    // in between, so that is not visible here while the directory works.
    assert_eq!(
        state.log_end_offset,
        segment.end_offset.get(),
        "state and log agree"
    );
    state.raise_log_start(log.checkpoint.wanted_start());
    state.producers.transactions.summaries = aborted::summaries(core.segments.values());
    // A read of the first record may pass gaps below it in its segment.
    let first = core.segment_of(state.log_start_offset);
    let first_base = first.map_or(state.log_start_offset, |first| first.base_offset);
    let gaps_end = match log.checkpoint.gaps_end() {
        end if end > first_base => end.min(
            state
                .log_end_offset
                .max(log.checkpoint.wanted_gaps_end.get()),
        ),
        _ => 0,
    };
    let checkpoint = RecoveryCheckpoint {
        number: log.checkpoint.next_number(),
        state,
        segment_position: segment.size.get(),
        unflushed_bytes_max,
        gaps_end,
        ..index.checkpoint()
    };
    (checkpoint, Rc::clone(&segment), log.ends().appended.bytes)
}

/// Writes the active segment's index entries up to the checkpoint. If only a few are missing from
/// the files, stores them in the checkpoint instead.
async fn write_new_entries(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    checkpoint: &mut RecoveryCheckpoint,
) -> Result<(), LogError> {
    let _sealing = log.sealing.acquire(1).await;
    if segment.is_sealed() {
        return Ok(());
    }
    let mut synced = log.checkpoint.index_synced.get();
    let is_new = synced.base_offset != segment.base_offset;
    if is_new {
        synced = IndexSynced {
            base_offset: segment.base_offset,
            ..IndexSynced::default()
        };
    }
    let offset_count = checkpoint.offset_index_entry_count as usize;
    let time_count = checkpoint.time_index_entry_count as usize;
    if offset_count <= synced.offset_count && time_count <= synced.time_count {
        // A stop may have written more since this checkpoint was captured.
        return Ok(());
    }
    if hold_new_entries(segment, synced, checkpoint) {
        return Ok(());
    }
    let index = segment.loaded_index().expect("the active index is loaded");
    let [offsets, times] = IndexFiles::of(&index.borrow()).ends;
    let bytes_of = |from: usize, to: usize, entry_size| from * entry_size..to * entry_size;
    let _names = log.names.acquire(1).await;
    let new = bytes_of(synced.offset_count, offset_count, OffsetIndexEntry::SIZE);
    append_to_index(log, segment, &offsets, new).await?;
    let new = bytes_of(synced.time_count, time_count, TimeIndexEntry::SIZE);
    append_to_index(log, segment, &times, new).await?;
    if is_new {
        let dir_synced = log.directory.disk().sync_dir(&log.path).await;
        dir_synced.map_err(|error| LogError::flush(&log.path, error))?;
    }
    log.checkpoint.index_synced.set(IndexSynced {
        offset_count,
        time_count,
        ..synced
    });
    index.borrow_mut().forget([offset_count, time_count]);
    Ok(())
}

/// Gives the checkpoint the entries that the index files lack; `false` if they are too many.
fn hold_new_entries(
    segment: &Segment,
    synced: IndexSynced,
    checkpoint: &mut RecoveryCheckpoint,
) -> bool {
    let index = segment.loaded_index().expect("the active index is loaded");
    let index = index.borrow();
    let offset_count = checkpoint.offset_index_entry_count as usize;
    let time_count = checkpoint.time_index_entry_count as usize;
    // A shutdown may have written one file further than the other.
    let offsets_from = synced.offset_count.min(offset_count);
    let times_from = synced.time_count.min(time_count);
    let in_memory = |from: usize, to: usize, stored_count| match from < to {
        true => from - stored_count..to - stored_count,
        false => 0..0,
    };
    let offsets = &index.offsets[in_memory(offsets_from, offset_count, index.stored_counts[0])];
    let times = &index.times[in_memory(times_from, time_count, index.stored_counts[1])];
    let size = offsets.len() * OffsetIndexEntry::SIZE + times.len() * TimeIndexEntry::SIZE;
    if size > INDEX_TAILS_SIZE_MAX {
        return false;
    }
    checkpoint.offset_index_entry_count = offsets_from as u32;
    checkpoint.time_index_entry_count = times_from as u32;
    checkpoint.offset_index_tail = offsets.to_vec();
    checkpoint.time_index_tail = times.to_vec();
    true
}

/// Writes the `new` bytes of a file, from the start of their first unit, and syncs.
async fn append_to_index(
    log: &LogInner,
    segment: &Segment,
    end: &FileEnd,
    new: Range<usize>,
) -> Result<(), LogError> {
    if new.is_empty() {
        return Ok(());
    }
    let path = segment_path(&log.path, segment.base_offset, end.extension);
    let failed = |error| LogError::io(&path, error);
    let disk = log.directory.disk();
    let options = OpenOptions {
        write: true,
        create: true,
        lock_within: None,
    };
    let opened = log.space_wait().retry(|| disk.open(&path, options.clone()));
    let file = opened.await.map_err(failed)?;
    let position = align_down(new.start as u64);
    let bytes = &end.bytes[position as usize - end.position..new.end - end.position];
    let written = write_padded(log, &file, bytes, position).await;
    written.map_err(failed)?;
    let synced = file.sync_all().await;
    synced.map_err(|error| LogError::flush(&path, error))
}

/// Writes `bytes` and zeros up to the end of their last unit.
async fn write_padded(
    log: &LogInner,
    file: &File,
    bytes: &[u8],
    position: u64,
) -> std::io::Result<()> {
    let write = || {
        let size = bytes.len().next_multiple_of(WRITE_UNIT);
        let mut buffer = log.directory.disk().buffer(size);
        buffer.as_mut_slice()[..bytes.len()].copy_from_slice(bytes);
        file.write_at(buffer, position, IoClass::Background)
    };
    log.space_wait().retry(write).await.map(drop)
}

/// Writes the next slot and makes it durable, which makes it the current checkpoint. The caller
/// holds the permit from [`CheckpointFile::pause`].
pub(in crate::log) async fn write_slot(
    log: &Rc<LogInner>,
    checkpoint: &RecoveryCheckpoint,
) -> Result<(), LogError> {
    // The checkpoint's data has been flushed, but an earlier flush may have failed. The disk's
    // contents are then unknown, and no checkpoint may claim that they are durable.
    log.directory.check_works()?;
    let own = &log.checkpoint;
    let path = log.path.join(CHECKPOINT_FILE);
    let failed = |error| LogError::io(&path, error);
    let link = own.link.wanted.get();
    let bytes = checkpoint.encode_linked(link);
    let file = own.file.borrow().clone();
    let file = file.expect("an open log has its checkpoint");
    if !own.has_own_blocks.get() {
        own.has_own_blocks.set(has_own_blocks(log, &file).await);
    }
    // A backup made of hard links shares this file.
    let is_copied = !own.has_own_blocks.get() || !file.has_one_name().unwrap_or(false);
    if bytes.len() > own.slot_size.get() || is_copied {
        replace_file(log, &bytes).await?;
    } else {
        let slot = own.next_slot.get();
        let position = (slot * own.slot_size.get()) as u64;
        let written = write_padded(log, &file, &bytes, position).await;
        written.map_err(failed)?;
        // If the file was copied since the last check, the other slot is still shared.
        own.has_own_blocks.set(has_own_blocks(log, &file).await);
        if own.has_own_blocks.get() {
            make_durable(&log.directory, &file).await?;
        } else {
            sync(&file).await?;
        }
        // If another flush failed meanwhile, this slot may not be durable.
        log.directory.check_works()?;
        own.next_slot.set(1 - slot);
    }
    own.written(checkpoint);
    own.link.durable.set(link);
    let mut state = log.state.borrow_mut();
    state.raise_log_start(checkpoint.state.log_start_offset);
    Ok(())
}

/// Returns false if the file may share blocks, and that matters for its flushes.
async fn has_own_blocks(log: &LogInner, file: &File) -> bool {
    !log.directory.flushes_by_device() || file.has_own_blocks().await.unwrap_or(false)
}

/// Makes the writes to a checkpoint file durable. Its blocks and size have been durable since its
/// creation.
///
/// Startup also calls this for the checkpoint that it has read, which a killed process may not have
/// synced. Otherwise the log would start from a state that a power loss can undo, and its next
/// checkpoint would overwrite the only durable one.
pub(in crate::log) async fn make_durable(
    directory: &LogDirectory,
    file: &File,
) -> Result<(), LogError> {
    if directory.flushes_by_device() && file.allows_shared_flush() {
        return directory.flush_device().await;
    }
    sync(file).await
}

async fn sync(file: &File) -> Result<(), LogError> {
    let synced = file.sync_data().await;
    synced.map_err(|error| LogError::flush(file.path(), error))
}

/// Replaces the file by one with larger slots, the checkpoint in the first.
async fn replace_file(log: &Rc<LogInner>, bytes: &[u8]) -> Result<(), LogError> {
    let _names = log.names.acquire(1).await;
    let mut wait = log.space_wait();
    let (file, slot_size) = loop {
        match new_file(&log.directory, log.path.join(CHECKPOINT_FILE), bytes).await {
            Err(error) if wait.should_repeat(&error).await => {}
            created => break created?,
        }
    };
    let own = &log.checkpoint;
    own.file.replace(Some(file));
    own.has_own_blocks.set(true);
    own.slot_size.set(slot_size);
    own.next_slot.set(1);
    Ok(())
}

/// Creates the first checkpoint of a log, or replaces a missing file.
pub(in crate::log) async fn first(
    directory: &LogDirectory,
    path: PathBuf,
    checkpoint: &RecoveryCheckpoint,
    link: JournalLink,
) -> Result<CheckpointFile, LogError> {
    let (file, _) = new_file(directory, path, &checkpoint.encode_linked(link)).await?;
    Ok(CheckpointFile::new(file, checkpoint, 0))
}

/// Creates a checkpoint file whose first slot holds `bytes`, and returns it open and locked.
async fn new_file(
    directory: &LogDirectory,
    path: PathBuf,
    bytes: &[u8],
) -> Result<(File, usize), LogError> {
    let failed = |error| LogError::io(&path, error);
    let (contents, slot_size) = file_contents(bytes);
    let disk = directory.disk();
    let written = disk.write_file(&path, contents).await;
    written.map_err(|error| LogError::replacing(&path, error))?;
    let file = disk.open(&path, directory.locked_for_writing(false)).await;
    Ok((file.map_err(failed)?, slot_size))
}

/// A file with `bytes` in the first slot, and the size of its slots.
pub(in crate::log) fn file_contents(bytes: &[u8]) -> (Vec<u8>, usize) {
    let slot_size = bytes.len().next_power_of_two().max(WRITE_UNIT);
    let mut contents = bytes.to_vec();
    contents.resize(2 * slot_size, 0);
    (contents, slot_size)
}
