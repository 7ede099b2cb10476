//! Rolls to a new segment. Appends never wait for that: they go to the tail, and are written once
//! the new file exists.

use std::path::Path;
use std::rc::Rc;

use ringlog_io::{File, IoClass, WRITE_UNIT};
use ringlog_protocol::metrics::{Counter, Work};
use ringlog_protocol::types::Timestamp;

use crate::log::aborts::aborted::ABORTED_PER_SEGMENT_MAX;
use crate::log::index::entries::NO_TIMESTAMP;
use crate::log::index::files::IndexFiles;
use crate::log::log::LogInner;
use crate::log::segment::{Segment, WRITE_SIZE_MAX};
use crate::log::segment_state::SegmentState;
use crate::log::{AppendPlan, BrokenRule, CoveragePoint, LogError, extension, segment_path};

/// The largest offset relative to a segment's base offset. Index entries hold it in 32 bits.
pub(in crate::log) const RELATIVE_OFFSET_MAX: i64 = i32::MAX as i64;

/// Rolls when the next batch does not belong into the active segment any more (Kafka's
/// `LogSegment.shouldRoll`).
pub(in crate::log) fn roll_if_needed(log: &Rc<LogInner>, plan: &AppendPlan, now: Timestamp) {
    let active = Rc::clone(log.core.borrow().active());
    if active.size.get() > 0 && should_roll(log, &active, plan, now) {
        roll(log, &active, now).modified_at.set(now);
    } else {
        active.modified_at.set(now);
    }
}

fn should_roll(log: &LogInner, active: &Segment, plan: &AppendPlan, now: Timestamp) -> bool {
    let config = log.config.borrow();
    let index = active.loaded_index().expect("the active index is loaded");
    let index = index.borrow();
    let waited_ms = if index.first_timestamp > NO_TIMESTAMP {
        plan.max_timestamp.saturating_sub(index.first_timestamp)
    } else {
        now - active.created_at.get()
    };
    let last_offset = active.end_offset.get() + i64::from(plan.last_offset_delta);
    active.size.get() + plan.size as u64 > config.segment_size_max
        || waited_ms > config.roll_ms
        || active.aborted.borrow().count() >= ABORTED_PER_SEGMENT_MAX
        || index.is_full(config.index_size_max)
        || last_offset - active.base_offset > RELATIVE_OFFSET_MAX
}

/// Starts and returns a new segment after the active one, which must have records. It must not run
/// between the state machine's acceptance of a batch and the append.
pub(in crate::log) fn roll(
    log: &Rc<LogInner>,
    active: &Rc<Segment>,
    now: Timestamp,
) -> Rc<Segment> {
    let base_offset = active.end_offset.get();
    let snapshot = {
        let state = log.state.borrow();
        assert_eq!(
            state.log_end_offset, base_offset,
            "the state is that of the log's end"
        );
        state.producers.encode_snapshot()
    };
    let index = active.loaded_index().expect("the active index is loaded");
    index.borrow_mut().seal();
    active.remember_max_timestamp(&index.borrow());
    let segment = Segment::new(base_offset, now);
    (log.core.borrow_mut().segments).insert(base_offset, Rc::clone(&segment));
    let durable_target = log.ends().appended.bytes;
    log.directory.metrics().count_one(Counter::SegmentsRolled);
    if log.write_state().is_syncing() {
        log.directory.reached(CoveragePoint::RollDuringFlush);
    }
    let reactor = log.reactor.clone();
    let creating = create(Rc::clone(log), Rc::clone(&segment), snapshot);
    reactor.spawn(report(Rc::clone(log), creating)).detach();
    let sealing = seal(Rc::clone(log), Rc::clone(active), durable_target);
    reactor.spawn(report(Rc::clone(log), sealing)).detach();
    segment
}

/// Fails the directory if a file cannot be created or sealed, as after a failed write.
async fn report(log: Rc<LogInner>, work: impl Future<Output = Result<(), LogError>>) {
    if let Err(error) = log.directory.working(Work::SegmentRolls, work).await {
        log.directory.fail(&error);
    }
}

/// Creates a segment's file, and the producer snapshot at its base offset.
pub(in crate::log) async fn create(
    log: Rc<LogInner>,
    segment: Rc<Segment>,
    snapshot: Vec<u8>,
) -> Result<(), LogError> {
    let _names = log.names.acquire(1).await;
    // A log that is deleted from a full directory does not wait for its rolls: its files are closed
    // and its names gone.
    log.directory.check_works()?;
    let disk = log.directory.disk();
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    let file = make_file(&log, &path).await?;
    if log.directory.breaks(BrokenRule::PassesTheMark) {
        // An error only leaves the rule unbroken.
        let _ = fill_with_old_batches(&log, &file).await;
    }
    segment.file.replace(Some(file));
    log.retry_writes();
    let path = segment_path(&log.path, segment.base_offset, extension::SNAPSHOT);
    log.space_wait().write_file(&path, &snapshot).await?;
    let synced = disk.sync_dir(&log.path).await;
    synced.map_err(|error| LogError::flush(&log.path, error))?;
    segment.change(SegmentState::name_synced);
    segment.changed.notify_all();
    Ok(())
}

async fn make_file(log: &LogInner, path: &Path) -> Result<File, LogError> {
    let failed = |error| LogError::io(path, error);
    let options = log.directory.locked_for_writing(true);
    let open = || log.directory.disk().open(path, options.clone());
    let opened = log.space_wait().retry(open).await;
    let file = opened.map_err(failed)?;
    if file.size() > 0 {
        // The file is left over from before a truncation.
        file.set_size(0).await.map_err(failed)?;
        // Otherwise a power loss could bring its bytes back among the new ones (rule 7).
        let synced = file.sync_all().await;
        synced.map_err(|error| LogError::flush(path, error))?;
    }
    Ok(file)
}

/// For simulations only: copies the oldest segment into a new one's file, as if it were recycled.
async fn fill_with_old_batches(log: &LogInner, file: &File) -> std::io::Result<()> {
    let oldest = log.core.borrow().segments.keys().next().copied();
    let path = segment_path(&log.path, oldest.unwrap_or(0), extension::LOG);
    let disk = log.directory.disk();
    let old = disk.read_file(&path, u32::MAX as usize).await?;
    for (index, chunk) in old.chunks(WRITE_SIZE_MAX as usize).enumerate() {
        let mut buffer = disk.unfilled_buffer(chunk.len().next_multiple_of(WRITE_UNIT));
        buffer.extend(chunk);
        let position = index as u64 * WRITE_SIZE_MAX;
        file.write_at(buffer.finish(), position, IoClass::Commit)
            .await?;
    }
    file.sync_all().await
}

/// Makes a segment durable after its last append, truncates it to its data and writes its indexes.
/// The recovery point may pass it only afterwards.
async fn seal(
    log: Rc<LogInner>,
    segment: Rc<Segment>,
    durable_target: u64,
) -> Result<(), LogError> {
    // The permit is taken afterwards, because the writes may wait for earlier segments to seal.
    log.write_to(durable_target).await?;
    let _sealing = log.sealing.acquire(1).await;
    log.flush_to(durable_target).await?;
    log.directory.check_works()?;
    finish_file(&log, &segment).await?;
    let files = index_files(&segment);
    let names = log.names.acquire(1).await;
    files
        .write_or_remove(log.directory.space(), &log.path)
        .await?;
    drop(names);
    segment.change(SegmentState::seal);
    segment.file.replace(None);
    segment.changed.notify_all();
    if let Some(index) = segment.index.take() {
        (log.directory.index_cache()).adopt(&segment.index_facts, &index.borrow(), 1);
    }
    log.retry_writes();
    Ok(())
}

/// Truncates a fully written segment's file to its data, and syncs it.
pub(in crate::log) async fn finish_file(log: &LogInner, segment: &Segment) -> Result<(), LogError> {
    assert!(segment.is_all_written(), "only what is written is cut");
    segment.prepared(&log.directory).await?;
    log.directory.ahead_budget().keep(segment, 0);
    let file = segment
        .open_file()
        .expect("a segment is open until it is sealed");
    let size = segment.size.get();
    if file.size() > size {
        let cut = file.set_size(size).await;
        cut.map_err(|error| LogError::io(file.path(), error))?;
    }
    let synced = file.sync_all().await;
    synced.map_err(|error| LogError::flush(file.path(), error))
}

/// Completes both index files of a segment with the entries in memory.
pub(in crate::log) async fn write_indexes(
    log: &LogInner,
    segment: &Segment,
) -> Result<(), LogError> {
    let files = index_files(segment);
    let _names = log.names.acquire(1).await;
    files
        .write_with_retries(log.directory.space(), &log.path)
        .await
}

fn index_files(segment: &Segment) -> IndexFiles {
    let index = segment.loaded_index();
    let index = index.expect("the index of a segment is loaded until sealed");
    IndexFiles::of(&index.borrow())
}
