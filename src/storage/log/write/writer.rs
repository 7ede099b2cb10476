//! Carries out the scheduler's orders with the batches of the tail.
//!
//! **Invariant:** a write is a task of its own that is never dropped (rule 3).

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_base::metrics::{Distribution, Work};
use ringlog_base::types::{Monotonic, Offset};
use ringlog_runtime::io::{File, IoClass, Task, WRITE_UNIT, WriteBuffer};

use super::allocate_ahead::Allocation;
use super::{placing, zero_ahead};
use crate::log::landmark::WritePath;
use crate::log::log::{Core, LogInner};
use crate::log::schedule::Site;
use crate::log::segment::{Segment, WRITE_SIZE_MAX, align_down, align_up};
use crate::log::segment_state::Unflushed;
use crate::log::{BrokenRule, LogError};

/// Segments of a log that are written and not sealed, before nothing more is written. To seal one
/// takes several flushes, which a fast producer of small segments outruns: they would stay open,
/// and no checkpoint would pass them, so that nothing could be deleted either.
pub(in crate::log) const UNSEALED_SEGMENTS_MAX: usize = 4;

const COPIED_SIZE_MIN: u64 = 64 << 10;

/// The next bytes of a segment.
struct Write {
    segment: Rc<Segment>,
    file: File,
    /// In the file, without the padding.
    range: Range<u64>,
    /// In the log.
    bytes: Range<u64>,
    /// What it still needs once it has completed: nothing with `RWF_DSYNC`.
    unflushed: Unflushed,
    began_at: Monotonic,
}

/// Tells the scheduler of a batch that is now the last of the tail.
pub(in crate::log) fn appended(log: &LogInner, size: u64, offsets: Range<Offset>) {
    let (rate, before) = (zero_ahead::bytes_per_second(log), log.ends().appended);
    let directory = &log.directory;
    (directory.scheduling().unreported_size).update(|it| it + size);
    directory.schedule(|it| it.append(log.slot, size, offsets.end, rate));
    // Replay could not tell a gap from a lost batch.
    let follows_gap = offsets.start != before.end;
    // Nothing waits for a replica that catches up, so its large batches are written only once.
    let is_bulk_copy =
        size >= COPIED_SIZE_MIN && before.bytes < log.replication.catch_up_bytes.get();
    if follows_gap || is_bulk_copy || log.config.borrow().waits_for_each_batch {
        log.schedule(|it| it.bypass_journal(before.bytes + size));
    }
}

/// Offers `bytes` to the journal, or only to its cached ring.
pub(super) fn journal(log: &Rc<LogInner>, bytes: Range<u64>, is_early: bool) {
    let offer = if is_early {
        placing::cache
    } else {
        placing::journal
    };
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
    let unflushed_max = match directory.breaks(BrokenRule::IgnoresUnflushedLimit) {
        true => 0,
        false => log.checkpoint.unflushed_bytes_max(),
    };
    let mut core = log.core.borrow_mut();
    let Some(write) = next_write(log, &core, unflushed_max) else {
        return directory.schedule(|it| it.blocked(log.slot, unflushed_max));
    };
    let (Range { start, end }, segment) = (write.range.clone(), &write.segment);
    assert!(
        !segment.is_sealed() && !segment.is_dropped(),
        "the segment is in use"
    );
    assert_eq!(
        start,
        segment.submitted_position.replace(end),
        "writes leave no gap"
    );
    assert!(end <= segment.size.get() && end - align_down(start) <= WRITE_SIZE_MAX);
    let head = &core.partial_unit[..(start % WRITE_UNIT as u64) as usize];
    let (buffer, last_end) = fill(log, &core, &write, head, directory.positions().is_some());
    core.partial_unit.clear();
    if let size @ 1.. = (end % WRITE_UNIT as u64) as usize {
        (core.partial_unit).extend_from_slice(&buffer.last_unit()[..size]);
    }
    drop(core);
    let (size, work) = (end - start, work_of(log, write.bytes.clone()));
    directory.schedule(|it| it.submitted(log.slot, size, last_end, unflushed_max));
    log.mean_write_size.update(|mean| match mean {
        0 => size,
        _ => mean - mean / 8 + size / 8,
    });
    let (reactor, log) = (&log.reactor, Rc::clone(log));
    if write.unflushed == Unflushed::None {
        return reactor
            .spawn(write_durably(log, write, buffer, work))
            .detach();
    }
    let start = || {
        write
            .file
            .write_at(buffer, align_down(start), IoClass::Commit)
    };
    let task = directory.metrics().events().during(work, start);
    reactor.spawn(finish_plain(log, write, task)).detach();
}

fn next_write(log: &LogInner, core: &Core, unflushed_max: u64) -> Option<Write> {
    let (directory, from) = (&log.directory, log.ends().submitted);
    let first = core.tail.batches_in(from..u64::MAX).next()?;
    let (segment, start) = (&first.segment, first.position + from - first.bytes);
    let file = segment.open_file()?;
    if is_sealing_behind(core, segment) || log.transactions.awaits_format.get() {
        return None;
    }
    let site = Site {
        position: start,
        rest: (!Rc::ptr_eq(segment, core.active())).then(|| segment.size.get() - start),
        unflushed_max,
        may_overlap: directory.breaks(BrokenRule::OverlapsWrites),
    };
    let (size, may_be_durable) = directory.scheduler().next_write(log.slot, &site)?;
    let units = align_down(start)..align_up(start + size);
    if segment.state.get().preparation.blocks(units.clone()) {
        return None;
    }
    // A durable write cannot wait for free space, and does not sync the file's name.
    let can_be_durable = matches!(segment.allocation.get(), Allocation::Ahead { .. })
        && units.end <= file.size()
        && segment.has_durable_name()
        && directory.is_dsync_enabled()
        && directory.flushes_by_device();
    let is_covered = segment.covered.get().contains(units.start, units.end);
    Some(Write {
        unflushed: match may_be_durable && can_be_durable {
            _ if is_covered && file.allows_shared_flush() => Unflushed::InCoveredBlocks,
            true => Unflushed::None,
            false => Unflushed::InNewBlocks,
        },
        segment: Rc::clone(segment),
        file,
        range: start..start + size,
        bytes: from..from + size,
        began_at: log.reactor.now(),
    })
}

/// Returns the buffer of a write, and the offset after the last batch that it completes. `head` has
/// the earlier bytes of its first unit.
fn fill(
    log: &LogInner,
    core: &Core,
    write: &Write,
    head: &[u8],
    may_share: bool,
) -> (WriteBuffer, Option<Offset>) {
    let size = align_up(write.range.end) - align_down(write.range.start);
    let (mut buffer, mut end) = (log.directory.write_buffer(size as usize), None);
    buffer.extend(head);
    for batch in core.tail.batches_in(write.bytes.clone()) {
        let from = write.bytes.start.saturating_sub(batch.bytes) as usize;
        let to = batch.size().min((write.bytes.end - batch.bytes) as usize);
        batch.add_to(&mut buffer, from..to, may_share);
        end = (to == batch.size())
            .then_some(batch.last_offset + 1)
            .or(end);
    }
    let filled_size = write.range.end - align_down(write.range.start);
    assert_eq!(
        buffer.filled() as u64,
        filled_size,
        "the tail has what is unwritten"
    );
    (buffer.finish(), end)
}

/// Whether too many segments before this one are not sealed. Each that is sealed calls again.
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

async fn write_durably(log: Rc<LogInner>, write: Write, buffer: WriteBuffer, work: Work) {
    let (directory, metrics) = (&log.directory, log.directory.metrics());
    (directory.landmarks()).count_path(|| WritePath::DurableSegmentWrite);
    metrics.record(Distribution::FlushLogs, 1);
    metrics.record(Distribution::FlushSize, write.range.end - write.range.start);
    let position = align_down(write.range.start);
    let mut writing = pin!(write.file.write_durably(buffer, position));
    let writing = poll_fn(|context| {
        metrics
            .events()
            .during(work, || writing.as_mut().poll(context))
    });
    match writing.await {
        Ok(()) => completed(&log, &write),
        Err(error) => directory.fail(&LogError::flush(write.file.path(), error)),
    }
}

async fn finish_plain(log: Rc<LogInner>, write: Write, task: Task<std::io::Result<WriteBuffer>>) {
    let mut result = if log.directory.breaks(BrokenRule::AbandonsSlowWrites) {
        let in_time = log.reactor.timeout(Duration::from_micros(200), task).await;
        in_time.transpose().map(drop)
    } else {
        task.await.map(drop)
    };
    if let Err(error) = result {
        result = Box::pin(rewrite(&log, &write, error)).await.map(drop);
    }
    match result {
        Ok(()) => completed(&log, &write),
        Err(error) => log.directory.fail(&LogError::io(write.file.path(), error)),
    }
}

/// Repeats a write that failed with `error` for as long as the cause is a full disk.
async fn rewrite(
    log: &LogInner,
    write: &Write,
    mut error: std::io::Error,
) -> std::io::Result<WriteBuffer> {
    let mut wait = log.space_wait();
    let position = align_down(write.range.start);
    while wait.should_retry(&error).await
        && let Some(file) = write.segment.open_file()
    {
        // The failed write took its buffer. An earlier write completed the bytes before the range.
        let head_size = (write.range.start - position) as usize;
        let head = match head_size {
            0 => Bytes::new(),
            size => file.read_at(position, size, IoClass::Commit).await?,
        };
        if head.len() != head_size || log.directory.has_failed() {
            break;
        }
        let (buffer, _) = fill(log, &log.core.borrow(), write, &head, false);
        match file.write_at(buffer, position, IoClass::Commit).await {
            Err(again) => error = again,
            written => return written,
        }
    }
    Err(error)
}

/// Records a successful write. It counts only as part of the prefix without gaps (rule 1).
fn completed(log: &Rc<LogInner>, write: &Write) {
    let (directory, segment, before) = (&log.directory, &write.segment, log.ends().written);
    let mut core = log.core.borrow_mut();
    if write.unflushed != Unflushed::None && segment.change(|it| it.add_unflushed(write.unflushed))
    {
        core.unflushed.push(Rc::clone(segment));
    }
    // A flush that failed on another shard may have discarded the write (rule 10).
    let is_durable = write.unflushed == Unflushed::None && !directory.has_failed();
    let time = log.reactor.now().since(write.began_at);
    directory.schedule(|it| it.completed(log.slot, write.bytes.clone(), is_durable, time));
    let written = log.ends().written;
    let mut charges = core.tail.written_to(written.bytes);
    if !log.replication.caches_tail.get() {
        let count = std::mem::take(&mut charges).len();
        core.tail.discard_before(written.end, count);
    }
    let is_active = Rc::ptr_eq(core.active(), segment);
    drop(core);
    let size = written.bytes - before.bytes;
    directory.unwritten().write_completed();
    directory.space().settle(size);
    directory.tail_budget().remove_unwritten(size);
    directory.checkpoints().written(log, size, written.bytes);
    if !log.flushes_before_ack() {
        directory.committer().cached(size as usize);
    }
    for charge in charges {
        directory.tail_budget().batch_written(log, charge);
    }
    directory.tail_budget().evict();
    if is_active {
        zero_ahead::prepare_ahead(log, segment);
    }
    log.acknowledge();
}
