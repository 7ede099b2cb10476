//! Checkpoints of the recovery point, below which recovery reads nothing. It trails the flushes,
//! and refers only to data that was made durable before it (rule 9).

mod schedule;

use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

use ringlog_io::{Boxed, File, IoClass, OpenOptions, WRITE_UNIT};
use ringlog_log_state::journal_link::JournalLink;
use ringlog_log_state::{OffsetIndexEntry, RecoveryCheckpoint, TimeIndexEntry};
use ringlog_protocol::types::Offset;

use crate::log::aborts::aborted::{self, Unsaved};
use crate::log::directory_io::DirectoryIo;
use crate::log::flusher::Flusher;
use crate::log::index::files::{FileEnd, IndexFiles};
use crate::log::log::LogInner;
use crate::log::segment::{Segment, align_down};
use crate::log::state::checkpoint_file::{CheckpointFile, IndexSynced};
use crate::log::{BrokenRule, CHECKPOINT_FILE, CoveragePoint, LogConfig, LogError, segment_path};
pub(super) use schedule::{IN_FLIGHT_MAX, Schedule};

/// The most bytes of index entries that a checkpoint stores itself. More go to the index files, and
/// opening, writing and syncing those two dominates the cost of checkpoints with 1,000 partitions.
const INDEX_TAILS_SIZE_MAX: usize = 12 << 10;

/// Makes a checkpoint; one that cannot be written fails the directory.
pub(super) async fn advance(log: &Rc<LogInner>) -> Result<(), LogError> {
    let made = make(log).await;
    made.inspect_err(|error| log.directory.fail(error))
}

/// Writes the log's state to both slots, and allows gaps below `end` in them.
pub(super) async fn allow_gaps(log: &Rc<LogInner>, end: Offset) -> Result<(), LogError> {
    // A truncation in between would lower the first slot's limit.
    let _permit = log.replication.rewinding.acquire(1).await;
    let own = &log.checkpoint;
    own.want_gaps(end);
    advance(log).await?;
    advance(log).await?;
    own.gaps_recorded();
    Ok(())
}

/// Checkpoints the log's current or a later state, once that is durable. All callers that wait for
/// a running checkpoint share the next one.
pub(super) fn make(log: &Rc<LogInner>) -> Boxed<'_, Result<(), LogError>> {
    Box::pin(async move {
        let Some(_running) = log.checkpoint.begin().await? else {
            return Ok(());
        };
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
            log.directory.reached(CoveragePoint::CheckpointDuringRoll);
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
        log.checkpoint.end();
        Ok(())
    })
}

/// Returns the limit on unflushed bytes that a log with these settings guarantees from its next
/// checkpoint on.
pub(super) fn unflushed_bytes_max(config: &LogConfig) -> u64 {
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
        end if end > first_base => {
            end.min(state.log_end_offset.max(log.checkpoint.wanted_gaps_end()))
        }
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
    let in_memory = |from: usize, to: usize, stored_count| {
        if from < to {
            from - stored_count..to - stored_count
        } else {
            0..0
        }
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
pub(super) async fn write_slot(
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
    let file = own.file().expect("an open log has its checkpoint");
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
            make_durable(log.directory.flusher(), &file).await?;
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
    !log.directory.flusher().flushes_by_device() || file.has_own_blocks().await.unwrap_or(false)
}

/// Makes the writes to a checkpoint file durable. Its blocks and size have been durable since its
/// creation.
///
/// Startup also calls this for the checkpoint that it has read, which a killed process may not have
/// synced. Otherwise the log would start from a state that a power loss can undo, and its next
/// checkpoint would overwrite the only durable one.
pub(super) async fn make_durable(flusher: &Flusher, file: &File) -> Result<(), LogError> {
    if flusher.flushes_by_device() && file.allows_shared_flush() {
        return flusher.flush_device().await;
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
    log.checkpoint.continue_in(file, slot_size);
    Ok(())
}

/// Creates the first checkpoint of a log, or replaces a missing file.
pub(super) async fn first(
    directory: &DirectoryIo,
    path: PathBuf,
    checkpoint: &RecoveryCheckpoint,
    link: JournalLink,
) -> Result<CheckpointFile, LogError> {
    let (file, _) = new_file(directory, path, &checkpoint.encode_linked(link)).await?;
    Ok(CheckpointFile::new(file, checkpoint, 0))
}

/// Creates a checkpoint file whose first slot holds `bytes`, and returns it open and locked.
async fn new_file(
    directory: &DirectoryIo,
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
pub(super) fn file_contents(bytes: &[u8]) -> (Vec<u8>, usize) {
    let slot_size = bytes.len().next_power_of_two().max(WRITE_UNIT);
    let mut contents = bytes.to_vec();
    contents.resize(2 * slot_size, 0);
    (contents, slot_size)
}
