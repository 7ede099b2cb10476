//! Gathers the batches that the journal has acknowledged into efficient writes to their segments.

use std::time::Duration;

use super::{Scheduler, Slot};
use crate::log::schedule::sizes::SMALL_SIZE_MAX;
use crate::log::schedule::write_state::WriteState;
use crate::log::segment::WRITE_SIZE_MAX;

/// The mean backlog of a log is at least this, if the ring has space. Its writes are twice as
/// large. A choice: more saves padding and operations, but needs a larger ring.
const BACKLOG_SIZE_MIN: u64 = 32 << 10;

/// All backlogs together may also take the disk this long. A choice: fewer and larger writes save
/// CPU time, but delay the commits after them.
const BACKLOG_TIME: Duration = Duration::from_millis(4);

/// The backlog takes at most this fraction of a ring, so that it is written before its release.
/// The journal releases frames after half a ring, and a backlog is written at twice its mean size.
const RING_DIVISOR: u64 = 4;

/// With this much more backlog on the disk, appends wait until a part of it is written. A choice:
/// more absorbs longer bursts, but lengthens that wait.
const EXCESS_SIZE_MAX: u64 = 4 << 20;

/// On a disk that seeks, the backlogs of kill-safe logs are this many times larger. The seeks to a
/// run and to its next extent then take an eighth of its time (row `bulk-4`).
const RUN_FACTOR: u64 = 8;

/// A run ends after this many bytes. A choice: more saves few seeks, and delays the other logs.
const RUN_SIZE_MAX: u64 = 16 << 20;

impl<L: Clone> Scheduler<L> {
    pub(super) fn queue_backlog(&mut self, slot: Slot) {
        let entry = self.entry(slot);
        let backlog = entry.state.backlog();
        if !entry.has_large_backlog
            && backlog >= SMALL_SIZE_MAX
            && backlog >= self.backlog_per_log()
        {
            self.entry_mut(slot).has_large_backlog = true;
            self.large_backlogs.push_back(slot);
        }
    }

    /// Returns the backlog that makes second writes efficient, as far as the ring holds it.
    fn backlog_per_log(&self) -> u64 {
        let log_count = self.totals.backlog_logs.max(1) * self.settings.shard_count;
        let cheap = self.settings.sizes.size_in(BACKLOG_TIME) / log_count;
        let wanted = self.efficient_backlog().max(cheap.min(WRITE_SIZE_MAX / 2));
        wanted.min(self.ring_share(self.totals.backlog_logs))
    }

    /// Returns the backlog that the ring holds for each of `log_count` logs.
    pub(super) fn ring_share(&self, log_count: u64) -> u64 {
        self.settings.ring_size / RING_DIVISOR / log_count.max(1)
    }

    fn efficient_backlog(&self) -> u64 {
        let sizes = &self.settings.sizes;
        let is_kill_safe = 2 * self.totals.kill_safe_backlog_logs > self.totals.backlog_logs;
        if sizes.seeks() && is_kill_safe {
            RUN_FACTOR * sizes.break_even_size()
        } else {
            sizes.break_even_size().max(BACKLOG_SIZE_MIN)
        }
    }

    /// Returns by how much the backlogs exceed their efficient size.
    fn excess(&self) -> u64 {
        // The next round is likely to write the backlogs of the last one's logs for free.
        let wanted = self.backlog_per_log() * (self.totals.backlog_logs + self.direct_count);
        self.totals.backlog.saturating_sub(wanted)
    }

    pub(super) fn excess_max(&self) -> u64 {
        let excess_max = EXCESS_SIZE_MAX / self.settings.shard_count;
        excess_max.min(self.ring_share(2))
    }

    /// Returns whether appends must wait for second writes.
    pub(super) fn is_lagging(&self) -> bool {
        !self.large_backlogs.is_empty() && self.excess() > self.excess_max()
    }

    /// Orders the write of the oldest large backlog, if the excess is above `kept_size`.
    pub(super) fn write_large_backlog(&mut self, kept_size: u64) -> Option<Slot> {
        while self.excess() > kept_size {
            let slot = self.large_backlogs.pop_front()?;
            self.entry_mut(slot).has_large_backlog = false;
            if self.state(slot).backlog() >= self.backlog_per_log() {
                self.change(slot, WriteState::write_backlog);
                return Some(slot);
            }
        }
        None
    }

    /// Writes one backlog at a time, so that commits find the disk's queue short.
    pub(super) fn write_second_time(&mut self) {
        if self.write_queue.is_empty() && self.writing_size <= self.excess() / 2 {
            self.write_large_backlog(0);
        }
    }

    /// Returns the ring size that efficient second writes need, or 0 while the disk keeps up. With
    /// a journal disk, releases write the backlogs before they are in excess, so their sum counts.
    pub(in crate::log) fn wanted_ring_size(&self) -> u64 {
        let is_crowded = self.settings.is_journal_free && self.totals.backlog > self.ring_share(2);
        if self.is_lagging() || self.totals.paced > 0 || is_crowded {
            self.efficient_backlog() * self.totals.backlog_logs * RING_DIVISOR
        } else {
            0
        }
    }

    /// Decides whether a log that has started a write of `size` bytes starts its next one at once.
    /// Power-safe logs take turns instead, because their producers wait for the writes.
    pub(super) fn extend_run(&mut self, slot: Slot, size: u64) {
        if self.run != Some(slot) {
            self.run_size = 0;
        }
        self.run_size += size;
        let state = self.state(slot);
        let continues = !state.is_power_safe()
            && state.ready_size() > 0
            && self.run_size < RUN_SIZE_MAX
            && self.settings.sizes.seeks();
        self.run = continues.then_some(slot);
    }
}
