//! Where a log's appends are, and how far they may be acknowledged.

use std::rc::Rc;
use std::time::Duration;

use ringlog_base::types::Offset;

use super::coverage::{Coverage, Run};
use crate::log::log::{Core, LogInner};
use crate::log::{Log, LogError};

/// After [`Log::hurry_write`], this many more bytes are hurried too: the next `acks=1` batch would
/// wait for them.
const HURRIED_SIZE: u64 = 1 << 20;

/// What the batches after [`Placement::offered_bytes`] wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) enum Stage {
    /// Nothing: the writer places them as they come.
    Flowing,
    AwaitsRound,
    /// A release of their ring.
    AwaitsRoom,
    /// Their round has come, and the writer places them next.
    Due,
}

/// Where a log's appends are. Sizes count the bytes appended since the log was opened.
pub(in crate::log) struct Placement {
    /// The prefix that survives a kill.
    pub(in crate::log) written: Coverage,
    /// The prefix that survives a power loss.
    pub(in crate::log) durable: Coverage,
    /// The first batch of the tail that has no place yet.
    pub(in crate::log) next_number: u64,
    /// The prefix that a ring has, or that is demanded. No later byte is submitted.
    pub(in crate::log) offered_bytes: u64,
    pub(in crate::log) offered_end: Offset,
    pub(in crate::log) stage: Stage,
    /// The prefix that the rounds have been told of.
    pub(in crate::log) announced_bytes: u64,
    /// The log's writes are part of a busy disk's load, so they pass no others, however small.
    pub(in crate::log) is_bulk: bool,
    /// Power-safe batches within this prefix also go to the cached ring.
    hurried_bytes: u64,
    /// The segments must get this prefix now. Later bytes wait for a large write.
    pub(in crate::log) demanded_bytes: u64,
    /// This prefix must also be flushed in the segments.
    pub(in crate::log) flush_demanded_bytes: u64,
    /// The number of the last generation that has this log, and the log's index in it.
    pub(super) membership: Option<(u64, usize)>,
}

impl Placement {
    pub(in crate::log) fn new(end: Offset) -> Placement {
        Placement {
            written: Coverage::new(end),
            durable: Coverage::new(end),
            next_number: 0,
            offered_bytes: 0,
            offered_end: end,
            stage: Stage::Flowing,
            announced_bytes: 0,
            is_bulk: false,
            hurried_bytes: 0,
            demanded_bytes: 0,
            flush_demanded_bytes: 0,
            membership: None,
        }
    }

    /// Takes the state out of a log that has no frames in this shard's journal.
    pub(in crate::log) fn detach(&mut self) -> Placement {
        Placement {
            membership: None,
            ..std::mem::replace(self, Placement::new(0))
        }
    }

    /// Returns whether an acknowledgement may wait for only the write of bytes after `bytes`.
    pub(in crate::log) fn is_hurried_after(&self, bytes: u64) -> bool {
        self.hurried_bytes > bytes
    }

    /// Returns the prefix that `acks=all` counts in `log`.
    pub(in crate::log) fn acknowledged_bytes(&self, log: &LogInner) -> u64 {
        if log.flushes_before_ack() {
            self.durable.bytes
        } else {
            self.written.bytes
        }
    }

    /// Ends a wait, if it is this one. Returns where the waiting bytes begin. After a release they
    /// need a round, or all of them would queue at once.
    pub(in crate::log) fn end_wait(&mut self, stage: Stage) -> Option<u64> {
        if self.stage != stage {
            return None;
        }
        self.stage = match stage {
            Stage::AwaitsRound => Stage::Due,
            _ => Stage::Flowing,
        };
        Some(self.offered_bytes)
    }

    /// Returns the run of the first batch that has no place yet.
    pub(in crate::log) fn next_run(&self, size: usize, last_offset: Offset) -> Run {
        Run {
            from: self.offered_bytes,
            to: self.offered_bytes + size as u64,
            end: last_offset + 1,
        }
    }

    /// Moves the end of a log back. All its batches are durable in its segments.
    pub(in crate::log) fn truncated_to(&mut self, end: Offset) {
        assert_eq!(self.durable.bytes, self.offered_bytes, "it was flushed");
        (self.written.end, self.durable.end, self.offered_end) = (end, end, end);
    }
}

impl Core {
    /// Counts completed segment writes and flushes towards the log's guarantees.
    pub(in crate::log) fn segments_progressed(&mut self) {
        let placement = &mut self.placement;
        let written = Run::prefix(self.written_bytes, self.written_end);
        placement.written.add(written);
        let durable = Run::prefix(self.durable_bytes, self.durable_end);
        placement.durable.add(durable);
        self.check_invariants();
    }
}

impl Log {
    /// Makes the batches that were just appended survive a kill without waiting for their flush.
    #[doc(hidden)]
    pub fn hurry_write(&self) {
        let mut core = self.inner.core.borrow_mut();
        core.placement.hurried_bytes = core.appended_bytes + HURRIED_SIZE;
    }
}

impl LogInner {
    /// Returns whether the log's small appends go to a journal, if the directory has one. The
    /// metadata log needs its segments for rule 8, and a moving log's copy shares its source's key.
    pub(in crate::log) fn can_use_journal(&self) -> bool {
        !self.config.borrow().waits_for_each_batch
            && !self.is_future()
            && !self.directory.journal_state().is_abandoned.get()
    }

    /// Starts writing the first `bytes` to the segments.
    pub(in crate::log) fn demand_write(self: &Rc<Self>, bytes: u64) {
        let mut core = self.core.borrow_mut();
        if bytes > core.placement.demanded_bytes {
            core.placement.demanded_bytes = bytes;
            self.directory.unwritten().update(&mut core);
            self.directory.mark_dirty(self);
        }
    }

    /// Starts writing and flushing the first `bytes` in the segments.
    pub(in crate::log) fn demand_flush(self: &Rc<Self>, bytes: u64) {
        self.demand_write(bytes);
        let mut core = self.core.borrow_mut();
        core.placement.flush_demanded_bytes = core.placement.flush_demanded_bytes.max(bytes);
        let is_ready = core.written_bytes >= bytes && core.durable_bytes < bytes;
        drop(core);
        if is_ready {
            self.directory.request_flush(self);
        }
    }

    /// Waits until the segments have the first `bytes`.
    pub(in crate::log) async fn write_to(self: &Rc<Self>, bytes: u64) -> Result<(), LogError> {
        self.demand_write(bytes);
        self.wait_until(|core| core.written_bytes >= bytes).await
    }

    /// Waits until the first `bytes` are durable in the segments.
    pub(in crate::log) async fn flush_to(self: &Rc<Self>, bytes: u64) -> Result<(), LogError> {
        self.write_to(bytes).await?;
        self.directory.request_flush(self);
        self.wait_until(|core| core.durable_bytes >= bytes).await
    }
}

/// Notes that `run` survives a kill.
pub(super) fn add_written(log: &Rc<LogInner>, run: Run) {
    let mut core = log.core.borrow_mut();
    if core.placement.written.add(run) {
        log.directory.unwritten().update(&mut core);
        drop(core);
        acknowledge(log);
    }
}

/// Reports that the journal has made more of a log survive a kill.
pub(in crate::log) fn acknowledge(log: &Rc<LogInner>) {
    if !log.flushes_before_ack() {
        flush_by_settings(log);
    }
    log.tell_progress();
}

/// Applies `flush.messages` and `flush.ms` to the acknowledged records of a kill-safe log.
pub(in crate::log) fn flush_by_settings(log: &Rc<LogInner>) {
    let (flush_messages, flush_ms) = {
        let config = log.config.borrow();
        (config.flush_messages, config.flush_ms)
    };
    let flush = |log: &Rc<LogInner>| {
        let written = log.core.borrow().placement.written.bytes;
        log.demand_flush(written);
    };
    let unflushed: Offset = {
        let placement = &log.core.borrow().placement;
        placement.written.end - placement.durable.end
    };
    if unflushed >= flush_messages {
        flush(log);
    } else if flush_ms != i64::MAX && !log.flush_timer_armed.replace(true) {
        let (weak, reactor) = (Rc::downgrade(log), log.reactor.clone());
        let wait = Duration::from_millis(flush_ms.max(0) as u64);
        log.reactor
            .spawn(async move {
                reactor.sleep(wait).await;
                if let Some(log) = weak.upgrade() {
                    log.flush_timer_armed.set(false);
                    flush(&log);
                }
            })
            .detach();
    }
}
