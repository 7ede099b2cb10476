//! Carries out the scheduler's orders with the batches of the tail.
//!
//! **Invariant:** a write is a task of its own that is never dropped (rule 3).

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{File, IoClass, WRITE_UNIT, WriteBuffer};
use ringlog_protocol::metrics::{Distribution, Work};
use ringlog_protocol::types::{Monotonic, Offset};

use super::allocate_ahead;
use crate::log::coverage_point::WritePath;
use crate::log::log::{Core, LogInner};
use crate::log::schedule::{NextWrite, Site};
use crate::log::segment::{Segment, WRITE_SIZE_MAX, align_down, align_up};
use crate::log::segment_state::{Allocation, Preparation};
use crate::log::{BrokenRule, LogError};

/// A log's writes pause while it has this many unsealed segments. Sealing takes several flushes, so
/// a fast producer of small segments would outrun it. They would then stay open, and no checkpoint
/// could pass them, so nothing could be deleted either.
pub(in crate::log) const UNSEALED_SEGMENTS_MAX: usize = 4;

/// A replica that catches up writes batches of this size only to their segment. A choice: less
/// saves second writes, but pads more writes.
const COPIED_SIZE_MIN: u64 = 64 << 10;

type Offer = fn(&Rc<LogInner>, &Core, Range<u64>) -> Result<(), LogError>;

/// The next bytes of a segment.
struct Write {
    segment: Rc<Segment>,
    file: File,
    /// In the file, without the padding.
    range: Range<u64>,
    /// In the log.
    bytes: Range<u64>,
    /// The earlier bytes of its first unit.
    head: Vec<u8>,
    /// It uses `RWF_DSYNC`.
    is_durable: bool,
    began_at: Monotonic,
}

/// Tells the scheduler of a batch that is now the last of the tail.
pub(in crate::log) fn appended(log: &LogInner, size: u64, offsets: Range<Offset>) {
    let directory = &log.directory;
    let before = log.ends().appended;
    directory
        .scheduling()
        .schedule(|it| it.append(log.slot, size, offsets.end, log.reactor.recent()));
    // Replay could not tell a gap from a lost batch.
    let follows_gap = offsets.start != before.end;
    // Nothing waits for a replica that catches up, so its large batches are written only once.
    let is_bulk_copy =
        size >= COPIED_SIZE_MIN && before.bytes < log.replication.catch_up_bytes.get();
    if follows_gap || is_bulk_copy || log.config.borrow().waits_for_each_batch {
        log.schedule(|it| it.bypass_journal(before.bytes + size));
    }
}

/// Offers `bytes` to the journal with one of the functions of [`super::placing`].
pub(super) fn journal(log: &Rc<LogInner>, bytes: Range<u64>, offer: Offer) {
    let before = log.ends().kill_safe;
    let offered = offer(log, &log.core.borrow(), bytes);
    match offered {
        Err(error) => log.directory.fail(&error),
        Ok(()) if log.ends().kill_safe != before => log.acknowledge(),
        Ok(()) => {}
    }
}

/// Starts a log's next write, if it can have one.
pub(super) fn write(log: &Rc<LogInner>) {
    let directory = &log.directory;
    let unflushed_max = if directory.breaks(BrokenRule::IgnoresUnflushedLimit) {
        0
    } else {
        log.checkpoint.unflushed_bytes_max()
    };
    let mut core = log.core.borrow_mut();
    let Some(write) = next_write(log, &core, unflushed_max) else {
        return directory
            .scheduling()
            .schedule(|it| it.blocked(log.slot, unflushed_max));
    };
    let Range { start, end } = write.range.clone();
    let segment = &write.segment;
    assert!(
        !segment.is_sealed() && !segment.is_dropped(),
        "the segment is in use"
    );
    assert_eq!(
        start,
        segment.submitted_position.get(),
        "writes leave no gap"
    );
    segment.submitted_position.set(end);
    assert!(end <= segment.size.get() && end - align_down(start) <= WRITE_SIZE_MAX);
    let (buffer, last_end) = fill(log, &core, &write, directory.positions().is_some());
    core.partial_unit.clear();
    let partial_size = (end % WRITE_UNIT as u64) as usize;
    if partial_size > 0 {
        (core.partial_unit).extend_from_slice(&buffer.last_unit()[..partial_size]);
    }
    drop(core);
    let size = end - start;
    let work = work_of(log, write.bytes.clone());
    directory
        .scheduling()
        .schedule(|it| it.submitted(log.slot, size, last_end, unflushed_max));
    log.mean_write_size.update(|mean| match mean {
        0 => size,
        _ => mean - mean / 8 + size / 8,
    });
    let writing = carry_out(Rc::clone(log), write, buffer, work);
    log.reactor.spawn(writing).detach();
}

fn next_write(log: &LogInner, core: &Core, unflushed_max: u64) -> Option<Write> {
    let directory = &log.directory;
    let from = log.ends().submitted;
    let first = core.tail.batches_in(from..u64::MAX).next()?;
    let segment = &first.segment;
    let start = first.position + from - first.bytes;
    let file = segment.open_file()?;
    if is_sealing_behind(core, segment) || log.transactions.awaits_format.get() {
        return None;
    }
    if segment.state.get().preparation == Preparation::Trimming {
        return None;
    }
    let site = Site {
        position: start,
        rest: (!Rc::ptr_eq(segment, core.active())).then(|| segment.size.get() - start),
        unflushed_max,
        may_overlap: directory.breaks(BrokenRule::OverlapsWrites),
    };
    let NextWrite { size, is_durable } = directory
        .scheduling()
        .scheduler()
        .next_write(log.slot, &site)?;
    // A durable write cannot wait for free space, and does not sync the file's name.
    let can_be_durable = matches!(segment.allocation.get(), Allocation::Ahead { .. })
        && align_up(start + size) <= file.size()
        && segment.has_durable_name()
        && directory.flusher().is_dsync_enabled()
        && directory.flusher().flushes_by_device();
    Some(Write {
        head: core.partial_unit[..(start % WRITE_UNIT as u64) as usize].to_vec(),
        is_durable: is_durable && can_be_durable,
        segment: Rc::clone(segment),
        file,
        range: start..start + size,
        bytes: from..from + size,
        began_at: log.reactor.now(),
    })
}

/// Returns the buffer of a write, and the offset after the last batch that it completes.
fn fill(
    log: &LogInner,
    core: &Core,
    write: &Write,
    may_share: bool,
) -> (WriteBuffer, Option<Offset>) {
    let size = align_up(write.range.end) - align_down(write.range.start);
    let mut buffer = log.directory.write_buffer(size as usize);
    let mut end = None;
    buffer.extend(&write.head);
    for batch in core.tail.batches_in(write.bytes.clone()) {
        let from = write.bytes.start.saturating_sub(batch.bytes) as usize;
        let to = batch.size().min((write.bytes.end - batch.bytes) as usize);
        batch.add_to(&mut buffer, from..to, may_share);
        if to == batch.size() {
            end = Some(batch.last_offset + 1);
        }
    }
    let filled_size = write.range.end - align_down(write.range.start);
    assert_eq!(
        buffer.filled() as u64,
        filled_size,
        "the tail has what is unwritten"
    );
    (buffer.finish(), end)
}

/// Returns whether too many earlier segments are unsealed. Each seal retries the writes.
pub(in crate::log) fn is_sealing_behind(core: &Core, segment: &Segment) -> bool {
    let before = core.segments.range(..segment.base_offset).rev();
    // One may be sealed ahead of those before it.
    let last = before.take(2 * UNSEALED_SEGMENTS_MAX);
    let unsealed = last.filter(|(_, segment)| !segment.is_sealed());
    unsealed.count() >= UNSEALED_SEGMENTS_MAX
}

/// Returns what the write or sync of most of these bytes is for. A kill-safe log's journal is only
/// in memory.
pub(super) fn work_of(log: &LogInner, bytes: Range<u64>) -> Work {
    let middle = bytes.start.midpoint(bytes.end);
    let is_durable = log.ends().power_safe.bytes > middle;
    if middle < log.replication.catch_up_bytes.get() {
        Work::ReplicaCopies
    } else if is_durable && log.directory.journal().is_some_and(|it| !it.is_separate()) {
        Work::SecondWrites
    } else {
        Work::Records
    }
}

async fn carry_out(log: Rc<LogInner>, write: Write, buffer: WriteBuffer, work: Work) {
    let directory = &log.directory;
    let position = align_down(write.range.start);
    let metrics = directory.metrics();
    let events = metrics.events();
    if write.is_durable {
        (directory.coverage()).count_path(|| WritePath::DurableSegmentWrite);
        metrics.record(Distribution::FlushLogs, 1);
        metrics.record(Distribution::FlushSize, write.range.end - write.range.start);
        let mut writing = pin!(write.file.write_durably(buffer, position));
        return match poll_fn(|it| events.during(work, || writing.as_mut().poll(it))).await {
            Ok(()) => completed(&log, &write),
            Err(error) => directory.fail(&LogError::flush(write.file.path(), error)),
        };
    }
    let start = |buffer| write.file.write_at(buffer, position, IoClass::Commit);
    let task = events.during(work, || start(buffer));
    let mut result = if directory.breaks(BrokenRule::AbandonsSlowWrites) {
        let in_time = log.reactor.timeout(Duration::from_micros(200), task).await;
        in_time.transpose().map(drop)
    } else {
        task.await.map(drop)
    };
    let mut wait = log.space_wait();
    while let Err(error) = &result
        && Box::pin(wait.should_retry(error)).await
        && write.segment.open_file().is_some()
    {
        // The failed write took its buffer.
        let (buffer, _) = fill(&log, &log.core.borrow(), &write, false);
        result = start(buffer).await.map(drop);
    }
    drop(wait);
    match result {
        Ok(()) => completed(&log, &write),
        Err(error) => directory.fail(&LogError::io(write.file.path(), error)),
    }
}

/// Records a successful write. It counts only as part of the prefix without gaps (rule 1).
fn completed(log: &Rc<LogInner>, write: &Write) {
    let directory = &log.directory;
    let segment = &write.segment;
    let before = log.ends().written;
    let mut core = log.core.borrow_mut();
    if !write.is_durable && !core.unflushed.iter().any(|it| Rc::ptr_eq(it, segment)) {
        core.unflushed.push(Rc::clone(segment));
    }
    // A flush that failed on another shard may have discarded the write (rule 10).
    let is_durable = write.is_durable && !directory.has_failed();
    let time = log.reactor.now().since(write.began_at);
    directory
        .scheduling()
        .schedule(|it| it.completed(log.slot, write.bytes.clone(), is_durable, time));
    let written = log.ends().written;
    let mut charges = core.tail.written_to(written.bytes);
    if !log.replication.caches_tail.get() {
        core.tail.discard_before(written.end, charges.len());
        charges.clear();
    }
    let is_active = Rc::ptr_eq(core.active(), segment);
    drop(core);
    let size = written.bytes - before.bytes;
    directory.scheduling().unwritten().write_completed();
    directory.space().share().settle(size);
    directory.tail_budget().remove_unwritten(size);
    directory.checkpoints().written(log, size, written.bytes);
    if !log.flushes_before_ack() {
        let step_size = directory.scheduling().scheduler().sizes().flush_step_size();
        directory.flusher().add_cached(size, step_size);
    }
    for charge in charges {
        directory.tail_budget().batch_written(log, charge);
    }
    directory.tail_budget().evict();
    if is_active {
        allocate_ahead::allocate_if_needed(log, segment);
    }
    log.acknowledge();
}
