//! What a completed segment write adds to its log's guarantees, and the flush that follows it.

use std::rc::Rc;

use super::write_kind::WriteKind;
use super::write_window::WindowShare;
use super::writer::Plan;
use crate::log::journal::placement::flush_by_settings;
use crate::log::log::{Core, LogInner};

/// Records a successful write. Writes complete in any order.
pub(super) fn completed(log: &Rc<LogInner>, plan: &Plan, share: WindowShare) {
    let (segment, end) = (&plan.segment, plan.end);
    let mut core = log.core.borrow_mut();
    let write = core
        .in_flight
        .iter_mut()
        .find(|write| write.end == end && Rc::ptr_eq(&write.segment, segment))
        .expect("a completed write was in flight");
    write.is_done = true;
    let kind = write.kind;
    let is_journaled = core.placement.durable.bytes >= core.submitted_bytes;
    let waits_for_flush = log.flushes_before_ack() && !is_journaled && kind != WriteKind::Durable;
    if waits_for_flush {
        core.unflushed_share = Some(share.and(core.unflushed_share));
    }
    if let WriteKind::Plain(unflushed) = kind
        && segment.change(|it| it.add_unflushed(unflushed))
    {
        core.unflushed.push(Rc::clone(segment));
    }
    let was_awaited = core.placement.written.bytes < core.submitted_bytes;
    let before = core.written_bytes;
    let mut charges = advance_written(&mut core);
    if !log.replication.caches_tail.get() {
        let (end, count) = (core.written_end, std::mem::take(&mut charges).len());
        core.tail.discard_before(end, count);
    }
    let written = core.written_bytes - before;
    // A flush that failed on another shard may have discarded the write (rule 10).
    if !log.directory.has_failed() {
        core.count_durable_writes();
    }
    core.segments_progressed();
    log.directory.unwritten().write_completed();
    log.directory.unwritten().update(&mut core);
    log.directory.space().settle(written);
    log.directory.tail_budget().remove_unwritten(written);
    let checkpoints = log.directory.checkpoints();
    checkpoints.written(log, written, core.written_bytes);
    drop(core);
    if !log.flushes_before_ack() {
        let committer = log.directory.committer();
        committer.cached(share.size);
        // A long flush delays no acknowledgement that comes from the journal.
        if was_awaited {
            committer.flush_early_if_rested(log.reactor.now());
        }
    }
    if !waits_for_flush {
        log.directory.release_window(share);
    }
    for charge in charges {
        log.directory.tail_budget().batch_written(log, charge);
    }
    log.directory.tail_budget().evict();
    log.directory.mark_dirty(log);
    if kind == WriteKind::Durable {
        // This does nothing unless an earlier plain write is unflushed.
        log.directory.request_flush(log);
    }
    flush_by_policy(log);
    crate::log::write::zero_ahead::prepare_ahead(log, segment);
    log.tell_progress();
}

/// Moves the ends to that of the gap-free prefix of completed writes; gives the tail's charges for
/// the batches that it passed.
fn advance_written(core: &mut Core) -> Vec<usize> {
    while let Some(write) = core.in_flight.pop_front_if(|write| write.is_done) {
        write.segment.written_position.set(write.end);
        core.written_bytes += write.size;
        if write.kind != WriteKind::Durable {
            core.plain_bytes = core.written_bytes;
        }
    }
    let mut charges = Vec::new();
    while let Some(batch) = core.tail.get(core.written_number)
        && batch.end_position() <= batch.segment.written_position.get()
    {
        charges.push(batch.charge());
        core.written_end = batch.last_offset + 1;
        core.written_number += 1;
    }
    charges
}

/// Flushes a log after a segment write if anything waits for that.
fn flush_by_policy(log: &Rc<LogInner>) {
    let core = log.core.borrow();
    let is_awaited =
        core.unflushed_share.is_some() || core.durable_bytes < core.placement.flush_demanded_bytes;
    drop(core);
    if is_awaited {
        log.directory.request_flush(log);
    }
    if !log.flushes_before_ack() {
        flush_by_settings(log);
    }
}
