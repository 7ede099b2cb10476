//! From the tail to the disk: which bytes go out in which write.
//!
//! # Non-obvious
//! - Two writes that cover the same unit are never in flight together. So only whole units go out
//!   while other writes of the log are in flight: the partial unit at the end rides with the next
//!   write, or goes alone when nothing else waits.
//! - A write is a task of its own that is never dropped; what it covers counts only when it has
//!   completed, and only as part of the gap-free prefix.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_base::metrics::{Distribution, Work};
use ringlog_runtime::io::{BufferFiller, File, IoClass, Task, Urgency, WRITE_UNIT, WriteBuffer};

use super::committer::FlushPhase;
use super::completion::completed;
use super::estimate::Awaited;
use super::placing;
use super::write_kind::WriteKind;
use super::write_window::{SMALL_LOG_WRITES, SMALL_WRITE_SIZE_MAX, WindowShare};
use crate::log::landmark::WritePath;
use crate::log::log::{Core, LogInner};
use crate::log::plan::RoundPlan;
use crate::log::segment::{Segment, WRITE_SIZE_MAX, align_down, align_up, extension, segment_path};
use crate::log::{BrokenRule, LogError};

/// The writes of one log at a time. The write window usually allows fewer.
const IN_FLIGHT_COUNT_MAX: usize = 64;

/// While other writes of the log are in flight, less than this waits for them: more batches will
/// share the next write.
const PIPELINED_WRITE_SIZE_MIN: u64 = 128 << 10;

/// Segments of a log that are written and not sealed, before nothing more is written. To seal one
/// takes several flushes, which a fast producer of small segments outruns: they would stay open,
/// and no checkpoint would pass them, so that nothing could be deleted either.
pub(in crate::log) const UNSEALED_SEGMENTS_MAX: usize = 4;

/// A write that the device has not, or not in order, completed.
pub(in crate::log) struct WriteInFlight {
    pub(super) segment: Rc<Segment>,
    /// Logical end: the padding does not count.
    pub(super) end: u64,
    pub(in crate::log) size: u64,
    pub(super) kind: WriteKind,
    pub(super) is_done: bool,
}

/// The next bytes to write of a segment.
pub(super) struct Plan {
    pub(super) segment: Rc<Segment>,
    pub(super) file: File,
    pub(super) start: u64,
    pub(super) end: u64,
    /// Otherwise the journal has these bytes, and nothing waits for the write.
    is_demanded: bool,
}

impl Plan {
    fn path(&self, log: &LogInner) -> std::path::PathBuf {
        segment_path(&log.path, self.segment.base_offset, extension::LOG)
    }

    /// Returns whether an acknowledgement waits for the write, which is not yet submitted.
    fn is_awaited(&self, log: &LogInner, core: &Core) -> bool {
        core.placement.acknowledged_bytes(log) < core.submitted_bytes + (self.end - self.start)
    }

    /// Asserts that the write continues its segment with the tail's next bytes.
    fn check(&self, core: &Core) {
        let Plan {
            segment,
            start,
            end,
            ..
        } = self;
        assert!(
            !segment.is_sealed() && !segment.is_dropped(),
            "the segment is in use"
        );
        assert_eq!(
            *start,
            segment.submitted_position.get(),
            "writes leave no gap"
        );
        assert!(
            segment.written_position.get() <= *start,
            "written bytes were submitted"
        );
        assert!(
            start < end && *end <= segment.size.get(),
            "the segment has the bytes"
        );
        assert!(
            core.submitted_bytes + (end - start) <= core.placement.offered_bytes,
            "each byte is submitted once, after it was placed"
        );
        assert!(
            align_up(*end) - align_down(*start) <= WRITE_SIZE_MAX,
            "a write is bounded"
        );
    }
}

/// What bounds the next write.
struct Limits {
    write_size_max: u64,
    /// As in [`within_unflushed`].
    unflushed_max: u64,
    /// What tests break.
    may_overlap: bool,
}

impl Limits {
    fn of(log: &LogInner) -> Limits {
        let directory = &log.directory;
        let unflushed_max = if directory.breaks(BrokenRule::IgnoresUnflushedLimit) {
            0
        } else {
            log.checkpoint.unflushed_bytes_max()
        };
        let size = log.core.borrow().unsubmitted_bytes();
        let turn_size = taking_turns(log).map_or(u64::MAX, |it| it.turn_size(size));
        Limits {
            write_size_max: align_down(turn_size).min(directory.write_window().write_size_max()),
            unflushed_max,
            may_overlap: directory.breaks(BrokenRule::OverlapsWrites),
        }
    }
}

/// Returns the plan, if the log is one of several that wait for a busy disk.
fn taking_turns(log: &LogInner) -> Option<RoundPlan> {
    let is_queued = log.core.borrow().placement.is_bulk && log.directory.write_window().is_wanted();
    log.directory.router().plan().rounds.filter(|_| is_queued)
}

/// Submits what may be submitted of a log now.
pub(in crate::log) fn submit_writes(log: &Rc<LogInner>) {
    if log.directory.has_failed() {
        return;
    }
    placing::place(log);
    if log.directory.has_failed() || log.transactions.awaits_format.get() {
        return;
    }
    flush_before_limit(log);
    while !(log.waits_for_window.get() && taking_turns(log).is_some())
        && let Some(wanted_size) = wanted_size(log)
    {
        let Some(plan) = plan_write(&log.core.borrow(), wanted_size, &Limits::of(log)) else {
            return;
        };
        let buffer_size = align_up(plan.end) - align_down(plan.start);
        let paced_by = log.directory.journal().filter(|_| !plan.is_demanded);
        if paced_by.is_some_and(|it| !it.gathering.allows(buffer_size)) {
            return;
        }
        if !log.directory.write_window().take(log, buffer_size as usize) {
            return;
        }
        if let Some(journal) = paced_by {
            journal.gathering.submitted(buffer_size);
        }
        if let Some(journal) = log.directory.journal() {
            journal.pacing.submitted(buffer_size);
        }
        submit(log, plan, buffer_size as usize);
        if taking_turns(log).is_some() && log.core.borrow().is_write_demanded() {
            log.directory.write_window().enqueue(log);
        }
    }
}

/// Starts a flush at half of the log's limit on unflushed bytes, at which its writes would stop.
fn flush_before_limit(log: &Rc<LogInner>) {
    let (core, limit) = (log.core.borrow(), log.checkpoint.unflushed_bytes_max());
    let is_near = limit > 0 && core.written_bytes - core.durable_bytes >= limit / 2;
    if is_near && log.flush_phase.get() == FlushPhase::Idle {
        log.directory.request_flush(log);
    }
}

/// Returns the bytes that are ready to be written. Those that nothing waits for gather first.
fn wanted_size(log: &LogInner) -> Option<u64> {
    let core = log.core.borrow();
    if core.is_write_demanded() {
        return Some(core.unsubmitted_bytes());
    }
    let end = if log.flushes_before_ack() {
        core.placement.durable.bytes
    } else {
        core.placement.offered_bytes
    };
    Some(end.saturating_sub(core.submitted_bytes)).filter(|it| *it >= log.directory.gather_size())
}

/// Decides what the next write covers; `None` while there is nothing to do but wait.
fn plan_write(core: &Core, wanted_size: u64, limits: &Limits) -> Option<Plan> {
    let is_demanded = core.is_write_demanded();
    let first = core.tail.get(core.submit_number)?;
    let segment = &first.segment;
    let file = segment.open_file()?;
    if core.in_flight.len() >= IN_FLIGHT_COUNT_MAX || is_sealing_behind(core, segment) {
        return None;
    }
    let start = first.position + core.submit_inside as u64;
    let others_in_flight = core.in_flight.iter().any(|write| !write.is_done);
    let shares_unit = core.in_flight.iter().any(|write| {
        !write.is_done && Rc::ptr_eq(&write.segment, segment) && align_up(write.end) > start
    });
    if shares_unit && !limits.may_overlap {
        return None;
    }
    let end = segment
        .size
        .get()
        .min(start + wanted_size)
        .min(align_down(start) + limits.write_size_max);
    let end = within_unflushed(core, start, end, limits.unflushed_max)?;
    if end <= start {
        return None;
    }
    let is_last_of_segment = !Rc::ptr_eq(segment, core.active()) && end == segment.size.get();
    let end = if others_in_flight && !is_last_of_segment {
        let whole = align_down(end);
        if whole < start + PIPELINED_WRITE_SIZE_MIN {
            return None;
        }
        whole
    } else if !is_demanded && !is_last_of_segment && align_down(end) > start {
        align_down(end)
    } else {
        end
    };
    if segment
        .state
        .get()
        .preparation
        .blocks(align_down(start)..align_up(end))
    {
        return None;
    }
    Some(Plan {
        segment: Rc::clone(segment),
        file,
        start,
        end,
        is_demanded,
    })
}

/// Whether too many segments before this one are not sealed. Each that is sealed calls again.
pub(in crate::log) fn is_sealing_behind(core: &Core, segment: &Segment) -> bool {
    let before = core.segments.range(..segment.base_offset).rev();
    // One may be sealed ahead of those before it.
    let last = before.take(2 * UNSEALED_SEGMENTS_MAX);
    let unsealed = last.filter(|(_, segment)| !segment.is_sealed());
    unsealed.count() >= UNSEALED_SEGMENTS_MAX
}

/// In class P recovery believes that nothing was ever written further than `unflushed_max` behind
/// the last completed flush (rule 8). 0 is no limit.
fn within_unflushed(core: &Core, start: u64, end: u64, unflushed_max: u64) -> Option<u64> {
    if unflushed_max == 0 {
        return Some(end);
    }
    let unflushed = core.submitted_bytes - core.durable_bytes;
    let end = end.min(start + unflushed_max.saturating_sub(unflushed));
    (end > start).then_some(end)
}

fn submit(log: &Rc<LogInner>, plan: Plan, buffer_size: usize) {
    plan.check(&log.core.borrow());
    let is_awaited = plan.is_awaited(log, &log.core.borrow());
    let kind = WriteKind::of(log, &plan, is_awaited);
    let first = log.core.borrow().submitted_bytes;
    let work = work_of(log, first..first + (plan.end - plan.start));
    let (segment, start, end) = (&plan.segment, plan.start, plan.end);
    let mut core = log.core.borrow_mut();
    let position = align_down(start);
    let mut buffer = log.directory.write_buffer(buffer_size);
    let head_size = (start - position) as usize;
    let logical_size = (end - position) as usize;
    if head_size > 0 {
        assert_eq!(core.partial_unit.len(), head_size, "the begun unit is kept");
        buffer.extend(&core.partial_unit);
    }
    let may_share = log.directory.positions().is_some();
    fill(&mut core, &mut buffer, logical_size, may_share);
    let buffer = buffer.finish();
    core.partial_unit.clear();
    if !end.is_multiple_of(WRITE_UNIT as u64) {
        let partial = &buffer.last_unit()[..logical_size % WRITE_UNIT];
        core.partial_unit.extend_from_slice(partial);
    }
    segment.submitted_position.set(end);
    core.submitted_bytes += end - start;
    log.directory.unwritten().update(&mut core);
    note_write_size(log, end - start);
    core.in_flight.push_back(WriteInFlight {
        segment: Rc::clone(segment),
        end,
        size: end - start,
        kind,
        is_done: false,
    });
    drop(core);
    let share = WindowShare {
        size: buffer_size,
        since: log.reactor.now(),
        is_of_small_log: is_awaited && log.small_writes.get() >= SMALL_LOG_WRITES,
        awaited: if is_awaited && log.flushes_before_ack() && kind.is_in_new_blocks() {
            Awaited::FileSystem
        } else {
            Awaited::Device
        },
    };
    let (reactor, log) = (&log.reactor, Rc::clone(log));
    if kind == WriteKind::Durable {
        let writing = write_durably(log, plan, share, buffer, work);
        return reactor.spawn(writing).detach();
    }
    let write = || plan.file.write_at(buffer, position, IoClass::Commit);
    let events = log.directory.metrics().events();
    let task = events.during(work, write);
    reactor.spawn(finish_plain(log, plan, share, task)).detach();
}

/// Returns what the write or sync of most of these bytes is for. A kill-safe log's journal is only
/// in memory.
pub(super) fn work_of(log: &LogInner, bytes: Range<u64>) -> Work {
    let middle = bytes.start.midpoint(bytes.end);
    let is_durable = log.core.borrow().placement.durable.bytes > middle;
    if middle < log.replication.catch_up_bytes.get() {
        Work::ReplicaCopies
    } else if is_durable && log.directory.journal().is_some_and(|it| !it.is_separate()) {
        Work::SecondWrites
    } else {
        Work::Records
    }
}

async fn write_durably(
    log: Rc<LogInner>,
    plan: Plan,
    share: WindowShare,
    buffer: WriteBuffer,
    work: Work,
) {
    let (metrics, position) = (log.directory.metrics(), align_down(plan.start));
    let landmarks = log.directory.landmarks();
    landmarks.count_path(|| WritePath::DurableSegmentWrite);
    metrics.record(Distribution::FlushLogs, 1);
    metrics.record(Distribution::FlushSize, plan.end - plan.start);
    let mut writing = pin!(plan.file.write_durably(buffer, position, Urgency::Bulk));
    match poll_fn(|context| {
        metrics
            .events()
            .during(work, || writing.as_mut().poll(context))
    })
    .await
    {
        Ok(()) => completed(&log, &plan, share),
        Err(error) => log
            .directory
            .fail(&LogError::flush(&plan.path(&log), error)),
    }
}

async fn finish_plain(
    log: Rc<LogInner>,
    plan: Plan,
    share: WindowShare,
    task: Task<std::io::Result<WriteBuffer>>,
) {
    let mut result = if log.directory.breaks(BrokenRule::AbandonsSlowWrites) {
        let in_time = log.reactor.timeout(Duration::from_micros(200), task).await;
        in_time.transpose().map(drop)
    } else {
        task.await.map(drop)
    };
    if let Err(error) = result {
        result = Box::pin(rewrite(&log, &plan.segment, plan.start..plan.end, error))
            .await
            .map(drop);
    }
    match result {
        Ok(()) => completed(&log, &plan, share),
        Err(error) => log.directory.fail(&LogError::io(&plan.path(&log), error)),
    }
}

/// Repeats a write that failed with `error` for as long as the cause is a full disk.
async fn rewrite(
    log: &LogInner,
    segment: &Rc<Segment>,
    range: Range<u64>,
    mut error: std::io::Error,
) -> std::io::Result<WriteBuffer> {
    let mut wait = log.space_wait();
    let position = align_down(range.start);
    while wait.should_retry(&error).await
        && let Some(file) = segment.open_file()
    {
        // The failed write took its buffer. An earlier write completed the bytes before the range.
        let head_size = (range.start - position) as usize;
        let head = match head_size {
            0 => Bytes::new(),
            size => file.read_at(position, size, IoClass::Commit).await?,
        };
        if head.len() != head_size || log.directory.has_failed() {
            break;
        }
        let buffer = refill(log, segment, &head, &range);
        match file.write_at(buffer, position, IoClass::Commit).await {
            Err(again) => error = again,
            written => return written,
        }
    }
    Err(error)
}

/// Builds the buffer of a write in flight again: `head`, then `range` from the tail.
fn refill(log: &LogInner, segment: &Rc<Segment>, head: &[u8], range: &Range<u64>) -> WriteBuffer {
    let size = align_up(range.end) - align_down(range.start);
    let mut buffer = log.directory.write_buffer(size as usize);
    buffer.extend(head);
    let core = log.core.borrow();
    let (mut at, mut number) = (range.start, core.written_number);
    while at < range.end {
        let batch = core.tail.get(number);
        let batch = batch.expect("unwritten batches are in the tail");
        if Rc::ptr_eq(&batch.segment, segment) && batch.end_position() > at {
            let (from, missing) = (at - batch.position, range.end - at);
            at += batch.add_to(&mut buffer, from as usize, missing as usize, false) as u64;
        }
        number += 1;
    }
    buffer.finish()
}

/// What zeros ahead and the write window go by.
fn note_write_size(log: &LogInner, size: u64) {
    let mean = match log.mean_write_size.get() {
        0 => size,
        mean => mean - mean / 8 + size / 8,
    };
    log.mean_write_size.set(mean);
    let small_writes = match size <= SMALL_WRITE_SIZE_MAX as u64 {
        true => log.small_writes.get().saturating_add(1),
        false => 0,
    };
    log.small_writes.set(small_writes);
}

/// Adds the next bytes of the tail to `target`, until that has `size` bytes, and moves the
/// submit position behind them.
fn fill(core: &mut Core, target: &mut BufferFiller, size: usize, may_share: bool) {
    while target.filled() < size {
        let batch = core
            .tail
            .get(core.submit_number)
            .expect("what is not submitted is in the tail");
        let missing = size - target.filled();
        core.submit_inside += batch.add_to(target, core.submit_inside, missing, may_share);
        if core.submit_inside == batch.size() {
            core.submit_number += 1;
            core.submit_inside = 0;
        }
    }
}
