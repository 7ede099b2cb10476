//! Decides for each append whether the journal takes it, and when a log's segment is written.

use std::rc::Rc;

use ringlog_base::metrics::ShardCounter;
use ringlog_base::types::{Monotonic, Offset};

use super::backlog::BrokenJournal;
use super::coverage::{Coverage, Run};
use super::rings::Journal;
use super::routing::{BACKLOG_SIZE_MAX, LARGE_SIZE_MIN, MEDIUM_SIZE_MIN};
use crate::log::landmark::WritePath;
use crate::log::log::{Core, LogInner};
use crate::log::write::tail::CachedBatch;
use crate::log::write::{completion, writer};
use crate::log::{Log, LogError};

/// After [`Log::hurry_write`], this many more bytes are hurried too: the next `acks=1` batch would
/// wait for them.
const HURRIED_SIZE: u64 = 1 << 20;

/// Where a log's appends are. Sizes count the bytes appended since the log was opened.
pub(in crate::log) struct Placement {
    /// The prefix that survives a kill.
    pub(in crate::log) written: Coverage,
    /// The prefix that survives a power loss.
    pub(in crate::log) durable: Coverage,
    /// The first batch of the tail that was not yet offered to the journal.
    next_number: u64,
    offered_bytes: u64,
    offered_end: Offset,
    /// Power-safe batches within this prefix also go to the cached ring.
    hurried_bytes: u64,
    /// The end of the batch whose wait for the disk is being timed, and the start of that wait.
    timed: Option<(u64, Monotonic)>,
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
            hurried_bytes: 0,
            timed: None,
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
        !self.config.borrow().waits_for_each_batch && !self.is_future()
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

/// Records a log's new batches in the journal, and demands segment writes for all that it does not
/// take. The writer calls it before it submits anything.
pub(in crate::log) fn place(log: &Rc<LogInner>) {
    let mut core = log.core.borrow_mut();
    if core.placement.offered_bytes == core.appended_bytes {
        return;
    }
    let is_power_safe = log.flushes_before_ack();
    let router = &log.directory.journal_state().router;
    let backlog_size = core.appended_bytes - core.placement.durable.bytes;
    let is_bulk = !router.allows_backlog(backlog_size);
    let journal = log.directory.journal().filter(|_| {
        // Acknowledged batches must not depend on space that the disk may not have.
        let is_held = log.directory.is_low_on_space() || log.transactions.awaits_format.get();
        // Producers must wait for rolls, or ever more segments would be open.
        let is_held = is_held || writer::is_sealing_behind(&core, core.active());
        let is_held = is_held || log.is_leaving.get();
        log.can_use_journal() && !is_held && !(is_power_safe && is_bulk)
    });
    let Core {
        tail, placement, ..
    } = &mut *core;
    let (mut has_grown, mut failure) = (false, None);
    while let Some(batch) = tail.get(placement.next_number) {
        let run = Run {
            from: placement.offered_bytes,
            to: placement.offered_bytes + batch.size() as u64,
            end: batch.last_offset + 1,
        };
        // Replay could not tell a gap from a lost batch.
        let mut is_eligible = batch.base_offset == placement.offered_end;
        if is_power_safe && batch.size() >= MEDIUM_SIZE_MIN {
            if !router.wants_journal(batch.size()) {
                is_eligible = false;
                // Its writes are part of the bulk, however small they are.
                log.small_writes.set(0);
            }
            placement
                .timed
                .get_or_insert((run.to, log.reactor.recent()));
        }
        let taken = match journal.filter(|it| is_eligible && log.link_to(it)) {
            Some(journal) => record(journal, log, placement, batch, run),
            None => Ok(Taken::default()),
        };
        let taken = taken.unwrap_or_else(|error| {
            failure = Some(error);
            Taken::default()
        });
        has_grown |= taken.is_cached && !taken.is_held && placement.written.add(run);
        if !(taken.is_direct || (taken.is_cached && !is_power_safe)) {
            placement.demanded_bytes = placement.demanded_bytes.max(run.to);
        }
        placement.next_number += 1;
        (placement.offered_bytes, placement.offered_end) = (run.to, run.end);
    }
    assert_eq!(core.placement.offered_bytes, core.appended_bytes);
    log.directory.unwritten().update(&mut core);
    drop(core);
    if let Some(error) = failure {
        log.directory.fail(&error);
    } else if has_grown {
        acknowledge(log);
    }
}

/// The rings that have a batch.
#[derive(Clone, Copy, Default)]
struct Taken {
    is_cached: bool,
    is_direct: bool,
    /// Its acknowledgement waits for [`super::pacing`].
    is_held: bool,
}

fn record(
    journal: &Rc<Journal>,
    log: &Rc<LogInner>,
    placement: &mut Placement,
    batch: &CachedBatch,
    run: Run,
) -> Result<Taken, LogError> {
    let (directory, is_power_safe) = (&log.directory, log.flushes_before_ack());
    let wants_cached = !is_power_safe || run.to <= placement.hurried_bytes;
    let is_cached = wants_cached && journal.store(directory, log.key(), batch)?;
    let wants_direct = is_power_safe || !journal.has_cached_ring();
    let is_hurried = (wants_cached && !is_cached) || !journal.has_cached_ring();
    let is_direct = wants_direct && journal.stage(log, batch, run, is_hurried);
    let is_held = is_cached && !is_power_safe && journal.pacing.applies(directory, batch.size());
    if is_held {
        journal.pacing.hold(log, run);
        journal.gathering.fell_behind();
    }
    if is_cached || is_direct {
        directory.landmarks().count_path(|| match batch.size() {
            _ if !is_direct => WritePath::CachedRing,
            _ if is_power_safe && run.to - placement.durable.bytes > BACKLOG_SIZE_MAX => {
                WritePath::BulkInDirectRing
            }
            ..MEDIUM_SIZE_MIN => WritePath::SmallInDirectRing,
            MEDIUM_SIZE_MIN..LARGE_SIZE_MIN => WritePath::MediumInDirectRing,
            LARGE_SIZE_MIN.. => WritePath::LargeInDirectRing,
        });
        let needs_flush =
            is_power_safe && !directory.breaks_journal(BrokenJournal::ReleasesUnflushed);
        if !is_power_safe {
            journal.gathering.appended(batch.size() as u64);
        }
        journal.enlist(log, &mut placement.membership, run.to, needs_flush);
        if !batch.body.is_empty() {
            journal.pin_request(directory.tail_budget());
        }
    }
    let counter = if is_direct || (is_cached && !is_power_safe) {
        ShardCounter::JournalBytes
    } else {
        ShardCounter::JournalOverflowBytes
    };
    directory.metrics().count(counter, batch.size() as u64);
    Ok(Taken {
        is_cached,
        is_direct,
        is_held,
    })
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
fn acknowledge(log: &Rc<LogInner>) {
    if !log.flushes_before_ack() {
        completion::flush_by_settings(log);
    }
    log.tell_progress();
}

/// Reports that more of a log survives a power loss.
pub(in crate::log) fn report_durable(log: &LogInner) {
    let mut core = log.core.borrow_mut();
    let Placement { timed, durable, .. } = &mut core.placement;
    if let Some((_, since)) = timed.take_if(|(end, _)| *end <= durable.bytes) {
        let now = log.reactor.recent();
        log.directory.journal_state().router.waited(
            now,
            now.since(since),
            log.directory.disk().round_trip(),
        );
    }
    drop(core);
    log.tell_progress();
}
