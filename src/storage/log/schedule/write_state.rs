//! One log's part of the scheduler. It moves with the log between shards.

use std::collections::VecDeque;

use ringlog_io::WRITE_UNIT;
use ringlog_protocol::types::Offset;

use super::coverage::{Coverage, Mark, Run};
use super::sizes::{EFFICIENT_SIZE_MIN, SMALL_SIZE_MAX};
use crate::log::segment::align_down;

/// The writes of one log at a time. The write window usually allows fewer. A choice: it bounds
/// the search for a completed write.
const IN_FLIGHT_COUNT_MAX: usize = 64;

/// After a hurried batch, this many more bytes are hurried too: the next one would wait for them.
/// A choice: more covers longer gaps between such batches, but copies more to the cached ring.
const HURRIED_SIZE: u64 = 1 << 20;

/// What a batch survives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) enum Safety {
    Kill,
    PowerLoss,
}

/// The prefixes of a log that the rest of the broker may rely on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct Ends {
    pub(in crate::log) appended: Mark,
    /// These three describe the segments (rule 1).
    pub(in crate::log) submitted: u64,
    pub(in crate::log) written: Mark,
    pub(in crate::log) synced: Mark,
    /// These two include the journal (rule 12).
    pub(in crate::log) kill_safe: Mark,
    pub(in crate::log) power_safe: Mark,
}

/// Where a log's next write would go.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct Site {
    /// In the segment's file.
    pub(in crate::log) position: u64,
    /// The bytes that a segment still lacks, unless it is the active one.
    pub(in crate::log) rest: Option<u64>,
    /// The limit of rule 8, or 0.
    pub(in crate::log) unflushed_max: u64,
    /// What tests break.
    pub(in crate::log) may_overlap: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WritePhase {
    Running,
    Written,
    /// Written with `RWF_DSYNC`.
    Durable,
}

/// A write of a log's bytes up to `end`.
#[derive(Clone, Copy, Debug)]
struct Write {
    end: Mark,
    phase: WritePhase,
}

/// At most one sync of a log is in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SyncPhase {
    Idle,
    /// It will cover what is written when it is submitted.
    Ordered,
    Running(Mark),
}

/// What logs add to the figures of their shard. Sizes are in bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(in crate::log) struct Totals {
    /// Not placed yet, of power-safe logs.
    pub(super) waiting: u64,
    pub(super) waiting_logs: u64,
    /// Not placed yet, of kill-safe logs.
    pub(in crate::log) paced: u64,
    /// Of power-safe logs.
    pub(super) unacknowledged: u64,
    /// Acknowledged from the journal, and not yet on their way to the segments.
    pub(super) backlog: u64,
    pub(super) backlog_logs: u64,
    pub(super) kill_safe_backlog_logs: u64,
    /// The round waits for their writes, and for their acknowledgements.
    pub(super) writing_logs: u64,
    pub(super) unsettled_logs: u64,
    /// Those that would not survive a kill.
    pub(in crate::log) unwritten: u64,
    /// Those that wait for the disk.
    pub(in crate::log) due: u64,
}

impl Totals {
    pub(super) fn replace(&mut self, old: Totals, new: Totals) {
        self.waiting = self.waiting + new.waiting - old.waiting;
        self.waiting_logs = self.waiting_logs + new.waiting_logs - old.waiting_logs;
        self.paced = self.paced + new.paced - old.paced;
        self.unacknowledged = self.unacknowledged + new.unacknowledged - old.unacknowledged;
        self.backlog = self.backlog + new.backlog - old.backlog;
        self.backlog_logs = self.backlog_logs + new.backlog_logs - old.backlog_logs;
        self.kill_safe_backlog_logs =
            self.kill_safe_backlog_logs + new.kill_safe_backlog_logs - old.kill_safe_backlog_logs;
        self.writing_logs = self.writing_logs + new.writing_logs - old.writing_logs;
        self.unsettled_logs = self.unsettled_logs + new.unsettled_logs - old.unsettled_logs;
        self.unwritten = self.unwritten + new.unwritten - old.unwritten;
        self.due = self.due + new.due - old.due;
    }
}

/// Each `u64` is a prefix of the bytes that were appended since the log was opened.
pub(in crate::log) struct WriteState {
    /// What `acks=all` waits for.
    guarantee: Safety,
    appended: Mark,
    /// It was offered to the journal, or is due. No later byte is submitted.
    placed: u64,
    /// The segments must get it now.
    due: u64,
    /// The segments are to get its whole units.
    wanted: u64,
    submitted: u64,
    /// In the order of their bytes, until all earlier ones have completed too.
    in_flight: VecDeque<Write>,
    written: Mark,
    /// The written bytes after it were written with `RWF_DSYNC`.
    plain: u64,
    /// It must be synced in the segments.
    sync_due: u64,
    sync: SyncPhase,
    synced: Mark,
    kill_safe: Coverage,
    power_safe: Coverage,
    /// An acknowledgement may wait for it to survive a kill.
    hurried: u64,
    /// The round waits for it.
    awaited: u64,
}

impl WriteState {
    /// Returns the state of a log whose segments are durable up to `end`.
    pub(in crate::log) fn new(end: Offset, guarantee: Safety) -> WriteState {
        let start = Mark { bytes: 0, end };
        WriteState {
            guarantee,
            appended: start,
            placed: 0,
            due: 0,
            wanted: 0,
            submitted: 0,
            in_flight: VecDeque::new(),
            written: start,
            plain: 0,
            sync_due: 0,
            sync: SyncPhase::Idle,
            synced: start,
            kill_safe: Coverage::new(start),
            power_safe: Coverage::new(start),
            hurried: 0,
            awaited: 0,
        }
    }

    pub(in crate::log) fn ends(&self) -> Ends {
        Ends {
            appended: self.appended,
            submitted: self.submitted,
            written: self.written,
            synced: self.synced,
            kill_safe: self.kill_safe.prefix,
            power_safe: self.power_safe.prefix,
        }
    }

    /// Returns the prefix that `acks=all` counts.
    pub(in crate::log) fn acknowledged(&self) -> u64 {
        match self.guarantee {
            Safety::Kill => self.kill_safe.prefix.bytes,
            Safety::PowerLoss => self.power_safe.prefix.bytes,
        }
    }

    pub(super) fn is_power_safe(&self) -> bool {
        self.guarantee == Safety::PowerLoss
    }

    pub(super) fn placed(&self) -> u64 {
        self.placed
    }

    /// Returns whether an acknowledgement may wait for only the write of the bytes after `bytes`.
    pub(in crate::log) fn is_hurried_after(&self, bytes: u64) -> bool {
        self.hurried > bytes
    }

    pub(in crate::log) fn is_syncing(&self) -> bool {
        self.sync != SyncPhase::Idle
    }

    /// Returns whether all batches are written, and no sync is due or running.
    pub(in crate::log) fn is_settled(&self) -> bool {
        self.written == self.appended && !self.is_syncing() && !self.needs_sync()
    }

    pub(super) fn is_in_round(&self) -> bool {
        self.awaited > self.acknowledged()
    }

    /// Returns the bytes that are ready for a write.
    pub(super) fn ready_size(&self) -> u64 {
        let is_ready =
            self.submitted < self.due || self.submitted + WRITE_UNIT as u64 <= self.wanted;
        if is_ready {
            self.placed - self.submitted
        } else {
            0
        }
    }

    pub(super) fn backlog(&self) -> u64 {
        let ordered = self.submitted.max(self.due).max(self.wanted);
        self.acknowledged().min(self.placed).saturating_sub(ordered)
    }

    pub(super) fn needs_sync(&self) -> bool {
        self.sync == SyncPhase::Idle && self.synced.bytes < self.sync_due.min(self.written.bytes)
    }

    /// Returns whether something needs a sync for bytes that no journal protects.
    pub(super) fn is_sync_awaited(&self) -> bool {
        self.power_safe.prefix.bytes < self.sync_due
    }

    /// Returns whether its next write is small and awaited, like one of the metadata log.
    pub(super) fn passes_writes(&self) -> bool {
        self.ready_size() < SMALL_SIZE_MAX && self.is_sync_awaited() && !self.is_in_round()
    }

    /// Returns whether a durable write would replace a sync, and delay no acknowledgement.
    pub(super) fn gains_from_durable_write(&self, also_in_round: bool) -> bool {
        self.is_power_safe()
            && self.acknowledged() < self.due
            && (also_in_round || self.awaited <= self.submitted)
            && !self.is_hurried_after(self.submitted)
    }

    pub(super) fn totals(&self) -> Totals {
        let appended = self.appended.bytes;
        let written = self.written.bytes;
        let unplaced = appended - self.placed;
        let waiting = if self.is_power_safe() { unplaced } else { 0 };
        let unacknowledged = if self.is_power_safe() {
            appended - self.acknowledged()
        } else {
            0
        };
        let is_writing = written < self.awaited.min(self.due)
            || written + WRITE_UNIT as u64 <= self.awaited.min(self.wanted);
        let due = self.due.max(self.submitted);
        // A second write leaves the last unit, so its log still counts.
        let has_backlog = self.acknowledged().min(self.placed) > due;
        Totals {
            waiting,
            waiting_logs: u64::from(waiting > 0),
            paced: unplaced - waiting,
            unacknowledged,
            backlog: self.backlog(),
            backlog_logs: u64::from(has_backlog),
            kill_safe_backlog_logs: u64::from(has_backlog && !self.is_power_safe()),
            writing_logs: u64::from(is_writing),
            unsettled_logs: u64::from(self.is_in_round()),
            unwritten: appended - self.kill_safe.prefix.bytes,
            due: unplaced + due - written,
        }
    }

    pub(super) fn check_invariants(&self) {
        let appended = self.appended.bytes;
        let written = self.written.bytes;
        let kill_safe = self.kill_safe.prefix;
        let power_safe = self.power_safe.prefix;
        let in_segments = [self.synced.bytes, written, self.submitted, self.placed];
        assert!(in_segments.is_sorted(), "rule 1: {in_segments:?}");
        let guaranteed = [self.synced.bytes, power_safe.bytes, kill_safe.bytes];
        assert!(guaranteed.is_sorted(), "rule 12: {guaranteed:?}");
        assert!((written..=appended).contains(&kill_safe.bytes), "rule 12");
        assert!(self.synced.end <= self.written.end && power_safe.end <= kill_safe.end);
        assert!(self.due.max(self.wanted) <= self.placed && self.placed <= appended);
        let last = self.in_flight.back().map_or(written, |it| it.end.bytes);
        assert_eq!(last, self.submitted, "rule 3");
    }

    pub(in crate::log) fn set_guarantee(&mut self, guarantee: Safety) {
        // The queue in which a batch waits depends on the guarantee, so none may wait any more.
        if guarantee != self.guarantee {
            self.demand_sync(self.appended.bytes);
        }
        self.guarantee = guarantee;
    }

    pub(super) fn append(&mut self, size: u64, end: Offset) {
        assert!(size > 0 && end > self.appended.end, "a batch has records");
        let bytes = self.appended.bytes + size;
        self.appended = Mark { bytes, end };
    }

    /// Makes the batches that were just appended survive a kill without waiting for their sync.
    pub(in crate::log) fn hurry(&mut self) {
        self.hurried = self.appended.bytes + HURRIED_SIZE;
    }

    pub(super) fn place(&mut self, bytes: u64) {
        self.placed = self.placed.max(bytes);
    }

    pub(in crate::log) fn demand_write(&mut self, bytes: u64) {
        self.place(bytes);
        self.due = self.due.max(bytes);
    }

    pub(in crate::log) fn demand_sync(&mut self, bytes: u64) {
        self.demand_write(bytes);
        self.sync_due = self.sync_due.max(bytes);
    }

    /// Has the first `bytes` acknowledged from the segments.
    pub(in crate::log) fn bypass_journal(&mut self, bytes: u64) {
        match self.guarantee {
            Safety::Kill => self.demand_write(bytes),
            Safety::PowerLoss => self.demand_sync(bytes),
        }
    }

    pub(super) fn write_backlog(&mut self) {
        self.wanted = self.wanted.max(self.acknowledged().min(self.placed));
    }

    pub(super) fn join_round(&mut self) {
        self.awaited = self.placed;
    }

    pub(super) fn leave_round(&mut self) {
        self.awaited = 0;
    }

    /// Records that a journal protects `run`. Returns whether a prefix has grown.
    pub(in crate::log) fn journaled(&mut self, run: Run, safety: Safety) -> bool {
        let mut has_grown = self.kill_safe.add(run);
        if safety == Safety::PowerLoss {
            has_grown |= self.power_safe.add(run);
        }
        has_grown
    }

    /// Returns the size of the next write, if one can start.
    ///
    /// Two writes of one unit are never in flight together (rule 2), so a write that ends inside a
    /// unit holds back the next. It does so only where something waits for those bytes.
    pub(super) fn next_write(&self, site: &Site, size_max: u64) -> Option<u64> {
        let head = site.position - align_down(site.position);
        let last = self.in_flight.back();
        let shares_unit = head > 0 && last.is_some_and(|it| it.phase == WritePhase::Running);
        if (shares_unit && !site.may_overlap) || self.in_flight.len() >= IN_FLIGHT_COUNT_MAX {
            return None;
        }
        let mut size = self.ready_size().min(size_max - head);
        if site.unflushed_max > 0 {
            let unflushed = self.submitted - self.synced.bytes;
            size = size.min(site.unflushed_max.saturating_sub(unflushed));
        }
        if let Some(rest) = site.rest.filter(|it| *it <= size) {
            return Some(rest);
        }
        let whole = align_down(head + size).saturating_sub(head);
        let size = if self.submitted + whole >= self.due {
            whole
        } else if last.is_some() && self.awaited < self.submitted + size {
            // More batches will share the next write.
            if whole < EFFICIENT_SIZE_MIN {
                return None;
            }
            whole
        } else {
            size
        };
        (size > 0).then_some(size)
    }

    /// Records that no write can start. Leaves the round if no completion will change that.
    pub(super) fn blocked(&mut self, unflushed_max: u64) {
        self.sync_before(unflushed_max);
        if self.in_flight.is_empty() && self.ready_size() > 0 {
            self.leave_round();
        }
    }

    /// Asks for a sync at half of the limit on unflushed bytes, at which the writes would stop.
    fn sync_before(&mut self, unflushed_max: u64) {
        if unflushed_max > 0 && self.submitted - self.synced.bytes >= unflushed_max / 2 {
            self.sync_due = self.sync_due.max(self.submitted);
        }
    }

    /// Records a write of the next `size` bytes. `end` follows the last batch that it completes.
    pub(super) fn submit(&mut self, size: u64, end: Option<Offset>, unflushed_max: u64) {
        let before = self.in_flight.back().map_or(self.written, |it| it.end);
        self.submitted += size;
        let end = Mark {
            bytes: self.submitted,
            end: end.unwrap_or(before.end),
        };
        let phase = WritePhase::Running;
        self.in_flight.push_back(Write { end, phase });
        self.sync_before(unflushed_max);
    }

    /// Records the completion of the write that ends at `bytes`. Writes complete in any order.
    pub(super) fn complete(&mut self, bytes: u64, is_durable: bool) {
        let write = self.in_flight.iter_mut().find(|it| it.end.bytes == bytes);
        let write = write.expect("a completed write was in flight");
        write.phase = if is_durable {
            WritePhase::Durable
        } else {
            WritePhase::Written
        };
        let has_completed = |write: &mut Write| write.phase != WritePhase::Running;
        while let Some(write) = self.in_flight.pop_front_if(has_completed) {
            self.written = write.end;
            if write.phase == WritePhase::Written {
                self.plain = write.end.bytes;
            }
        }
        self.segments_progressed();
    }

    pub(super) fn order_sync(&mut self) {
        assert!(self.needs_sync());
        self.sync = SyncPhase::Ordered;
    }

    /// Records that the ordered sync is submitted next. It covers the completed writes (rule 1).
    pub(in crate::log) fn begin_sync(&mut self) {
        assert!(self.is_syncing(), "a sync was ordered");
        self.sync = SyncPhase::Running(self.written);
    }

    pub(in crate::log) fn end_sync(&mut self) {
        let SyncPhase::Running(mark) = self.sync else {
            unreachable!("a sync ends after it has begun");
        };
        assert!(
            mark.bytes >= self.synced.bytes,
            "syncs of a log are in order"
        );
        self.sync = SyncPhase::Idle;
        self.synced = mark;
        self.segments_progressed();
    }

    fn segments_progressed(&mut self) {
        // The `RWF_DSYNC` writes that directly follow the synced prefix extend it.
        if self.synced.bytes >= self.plain {
            self.synced = self.written;
        }
        let prefix = |to| Run { from: 0, to };
        self.journaled(prefix(self.written), Safety::Kill);
        self.journaled(prefix(self.synced), Safety::PowerLoss);
    }

    /// Moves the end of a log back. All its batches are durable in its segments.
    pub(in crate::log) fn truncate(&mut self, end: Offset) {
        assert_eq!(self.synced, self.appended, "it was flushed");
        assert!(!self.is_syncing(), "its sync would bring the end back");
        self.appended.end = end;
        self.written = self.appended;
        self.synced = self.appended;
        self.kill_safe.prefix = self.appended;
        self.power_safe.prefix = self.appended;
    }
}

#[cfg(test)]
mod tests {
    impl super::WriteState {
        /// Returns whether completed `RWF_DSYNC` writes wait for the sync of a plain one.
        pub(in crate::log) fn holds_back_durable_writes(&self) -> bool {
            self.synced.bytes < self.plain && self.plain < self.written.bytes
        }
    }
}
