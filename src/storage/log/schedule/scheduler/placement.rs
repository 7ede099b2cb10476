//! Places appended batches: in the journal, in their segments, or in the queue for the next round.

use std::cmp::Reverse;
use std::ops::Range;

use ringlog_io::OPERATION_SIZE_MAX;
use ringlog_protocol::types::Monotonic;

use super::{Arrival, Order, Phase, Scheduler, Slot};
use crate::log::schedule::sizes::{DiskSizes, EFFICIENT_SIZE_MIN, SLOW_WRITE_TIME, SMALL_SIZE_MAX};
use crate::log::schedule::write_state::WriteState;

/// What to do with the waiting batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Placement {
    /// Leave them in the queue. Only those of quiet logs may pass.
    Wait,
    /// Give all of them to the journal.
    Journal,
    /// Write them without a round, because the disk keeps up and they need no common flush.
    AtOnce,
    /// Write them in a round.
    Round,
}

/// The waiting batches that one placement covers. Each log's `taken` marks the end of its part.
struct Taken {
    slots: Vec<Slot>,
    size: u64,
}

/// What the disk must do for one placement.
#[derive(Clone, Copy)]
struct Cost {
    /// The bytes for the journal and for the segments.
    total_size: u64,
    journaled_size: u64,
    segment_write_count: u64,
}

impl Cost {
    /// Returns the cost if a log's `new_size` bytes go to its segment instead of the journal. That
    /// write has `write_size` bytes, because it includes the log's backlog.
    fn with_segment_write(self, new_size: u64, write_size: u64) -> Cost {
        Cost {
            total_size: self.total_size + write_size - new_size,
            journaled_size: self.journaled_size - new_size,
            segment_write_count: self.segment_write_count + 1,
        }
    }

    /// Returns whether the operations take the disk no longer than the bytes.
    fn is_bandwidth_bound(self, sizes: &DiskSizes) -> bool {
        let journal_write_size = OPERATION_SIZE_MAX.max(sizes.efficient_size());
        let operation_count = self.segment_write_count + self.journaled_size / journal_write_size;
        operation_count * sizes.break_even_size() <= self.total_size
    }
}

impl<L: Clone> Scheduler<L> {
    /// Places the new batches and the waiting ones, as far as the load allows. While a measurement
    /// holds the disk, only quiet logs pass.
    pub(super) fn admit(&mut self, now: Monotonic, is_held: bool) {
        let is_paced = self.is_paced();
        let mut arrived = std::mem::take(&mut self.arrived);
        arrived.retain(|arrival| {
            let is_placed = self.place_regardless_of_load(arrival, is_paced);
            !is_placed
        });
        let mut placement = if is_held {
            Placement::Wait
        } else {
            self.choose_placement(now)
        };
        if placement == Placement::Round {
            placement = self.start_round(now);
        }
        for arrival in arrived.drain(..) {
            if self.state(arrival.slot).is_power_safe() {
                self.enqueue(arrival, placement);
            } else {
                self.pace(arrival);
            }
        }
        // The vector keeps its capacity.
        self.arrived = arrived;
        if placement != Placement::Wait {
            self.plan(placement);
        } else if self.totals.waiting == 0 {
            self.waiting.clear();
        }
    }

    /// Places a batch of an unpaced kill-safe log or on a fixed route. Returns whether the batch
    /// is now placed.
    fn place_regardless_of_load(&mut self, arrival: &Arrival, is_paced: bool) -> bool {
        let slot = arrival.slot;
        let Range { start, end } = arrival.bytes;
        let state = self.state(slot);
        if end <= state.placed() {
            return true;
        }
        if !state.is_power_safe() {
            if is_paced {
                return false;
            }
            self.pass(slot);
            return true;
        }
        let Some(route) = self.settings.route else {
            return false;
        };
        let unflushed_size = state.ends().appended.bytes - state.acknowledged();
        if route.takes(end - start, unflushed_size) {
            if state.is_hurried_after(end - 1) {
                self.orders.push_back((slot, Order::Cache(start..end)));
            }
            self.journal(slot, end);
        } else {
            self.change(slot, |it| it.bypass_journal(end));
        }
        true
    }

    /// Chooses what to do with the waiting batches. A round still needs [`Self::start_round`].
    fn choose_placement(&self, now: Monotonic) -> Placement {
        if self.totals.waiting == 0 {
            return Placement::Wait;
        }
        if self.gains_nothing_from_round() {
            // Quiet logs cannot pass a queue of commits, so the excess waits here.
            let fits_window = self.totals.unacknowledged <= self.totals.waiting + self.window();
            if fits_window && !self.is_lagging() {
                return Placement::Journal;
            }
            return Placement::Wait;
        }
        if !self.is_lagging() {
            if self.is_journal_faster(now) {
                return Placement::Journal;
            }
            if self.can_write_at_once() {
                return Placement::AtOnce;
            }
        }
        match self.phase {
            Phase::Idle => Placement::Round,
            Phase::Syncing if self.has_large_round() => Placement::Round,
            Phase::Writing | Phase::Written | Phase::Syncing => Placement::Wait,
        }
    }

    /// Returns whether the disk gets only second writes of the waiting bytes, because they are
    /// small and the journal is on another disk.
    fn gains_nothing_from_round(&self) -> bool {
        self.settings.is_journal_free && !self.has_large_writes()
    }

    /// Returns whether one commit acknowledges the load sooner than a round, because the load is
    /// light or the disk's writes are slow.
    fn is_journal_faster(&self, now: Monotonic) -> bool {
        let sizes = &self.settings.sizes;
        let in_flight = self.round.in_flight().max(self.totals.unacknowledged);
        if now >= self.round.deadline() && in_flight < sizes.light_size() {
            return true;
        }
        let latency = self.round.latency();
        latency >= SLOW_WRITE_TIME && in_flight <= sizes.size_in(latency) && self.writes_in_time()
    }

    fn can_write_at_once(&self) -> bool {
        self.totals.unacknowledged <= self.window()
            && self.writes_in_time()
            && self.has_large_writes()
            && !self.settings.sizes.has_slow_flushes()
    }

    /// Returns whether the last write met no long queue.
    fn writes_in_time(&self) -> bool {
        self.last_write_time <= 2 * self.window_time()
    }

    /// Returns whether the mean waiting log has enough bytes for a write of its own.
    fn has_large_writes(&self) -> bool {
        self.totals.waiting >= self.totals.waiting_logs * self.direct_size()
    }

    /// Returns whether a round would gain little from waiting for more bytes.
    fn has_large_round(&self) -> bool {
        self.totals.waiting >= self.large_round_size(self.totals.waiting_logs)
    }

    /// Returns the bytes from which a round of `log_count` logs gains little from more.
    fn large_round_size(&self, log_count: u64) -> u64 {
        let sizes = &self.settings.sizes;
        let size_min = sizes.overlapping_size_min() / self.settings.shard_count;
        size_min.max(log_count * sizes.efficient_size())
    }

    /// Returns the size from which a write of its own costs less than writing its bytes twice.
    fn direct_size(&self) -> u64 {
        EFFICIENT_SIZE_MIN.max(self.settings.sizes.break_even_size() / 2)
    }

    /// Joins or starts the disk's round. Returns `Wait` if a pause or another shard prevents that.
    fn start_round(&mut self, now: Monotonic) -> Placement {
        let is_large = self.has_large_round();
        let Some(number) = self.round.join(now, self.round_number, is_large) else {
            return Placement::Wait;
        };
        self.round_number = number;
        self.phase = Phase::Writing;
        self.began_at = now;
        self.written_size = 0;
        self.counts.round_count += 1;
        Placement::Round
    }

    /// Adds a batch to the waiting ones, unless its log is quiet and may pass them.
    fn enqueue(&mut self, arrival: Arrival, placement: Placement) {
        let slot = arrival.slot;
        let Range { start, end } = arrival.bytes;
        let is_written_now = placement == Placement::AtOnce && end - start >= EFFICIENT_SIZE_MIN;
        if self.state(slot).is_hurried_after(end - 1) && !is_written_now {
            self.orders.push_back((slot, Order::Cache(start..end)));
        }
        if placement != Placement::Wait || !self.pass_if_quiet(&arrival) {
            self.waiting.push_back(arrival);
        }
    }

    /// Gives a quiet log's batch to the journal ahead of the queue. Returns whether it has.
    pub(super) fn pass_if_quiet(&mut self, arrival: &Arrival) -> bool {
        let Range { start, end } = arrival.bytes;
        let may_pass = arrival.is_quiet
            && end.saturating_sub(self.state(arrival.slot).placed()) < EFFICIENT_SIZE_MIN
            && self.passed_size < OPERATION_SIZE_MAX;
        if may_pass {
            self.passed_size += end - start;
            self.journal(arrival.slot, end);
        }
        may_pass
    }

    /// Takes the waiting batches in the order of their arrival. A round of large writes leaves half
    /// of the bytes in flight to keep the disk busy during its syncs.
    fn take(&mut self, placement: Placement) -> Taken {
        let half = self.totals.unacknowledged.div_ceil(2);
        let mut slots = Vec::new();
        let mut size = 0;
        while placement != Placement::Round
            || size < half.max(self.large_round_size(slots.len() as u64))
        {
            let Some(Arrival { slot, bytes, .. }) = self.waiting.pop_front() else {
                break;
            };
            let entry = self.entry_mut(slot);
            let placed = entry.state.placed();
            if bytes.end <= placed {
                continue;
            }
            if entry.taken <= placed {
                slots.push(slot);
            }
            size += bytes.end - entry.taken.max(placed);
            entry.taken = bytes.end;
        }
        Taken { slots, size }
    }

    /// Sends the logs with the most unwritten bytes to their segments, as long as the operations
    /// take the disk no longer than the bytes. The others go to the journal.
    fn plan(&mut self, placement: Placement) {
        let Taken { mut slots, size } = self.take(placement);
        self.passed_size = 0;
        self.paced_credit = size.min(self.totals.paced);
        let was_lagging = self.is_lagging();
        if placement != Placement::Journal {
            slots.sort_by_cached_key(|it| Reverse(self.entry(*it).unsubmitted_size()));
        }
        // The journal saves no operation if the ring cannot gather a larger write.
        let gathered_size_max = self.ring_share(slots.len() as u64).max(EFFICIENT_SIZE_MIN);
        let direct_size = self.direct_size().min(gathered_size_max);
        let new_size_min = if self.settings.is_journal_free {
            self.direct_size()
        } else {
            SMALL_SIZE_MAX
        };
        let mut cost = Cost {
            total_size: size,
            journaled_size: size,
            segment_write_count: 0,
        };
        for slot in slots {
            let entry = self.entry(slot);
            let end = entry.taken;
            let new_size = end - entry.state.placed();
            let direct_cost = cost.with_segment_write(new_size, entry.unsubmitted_size());
            let is_direct = placement != Placement::Journal
                && new_size >= new_size_min
                && (new_size >= direct_size
                    || direct_cost.is_bandwidth_bound(&self.settings.sizes));
            if is_direct {
                cost = direct_cost;
            } else {
                self.journal(slot, end);
            }
            self.change(slot, |it| {
                if is_direct {
                    it.bypass_journal(end);
                }
                if placement == Placement::Round {
                    it.join_round();
                }
            });
        }
        self.direct_count = cost.segment_write_count;
        if was_lagging {
            while let Some(slot) = self.write_large_backlog(self.excess_max() / 2) {
                self.change(slot, WriteState::join_round);
            }
        }
    }

    /// Orders a log's unplaced bytes before `end` into the journal.
    pub(super) fn journal(&mut self, slot: Slot, end: u64) {
        let start = self.state(slot).placed();
        if start < end {
            self.apply(slot, |it| it.place(end));
            self.orders.push_back((slot, Order::Journal(start..end)));
        }
    }

    /// Gives a log's waiting batches to the journal now.
    pub(in crate::log) fn pass(&mut self, slot: Slot) {
        self.journal(slot, self.state(slot).ends().appended.bytes);
    }
}
