//! The scheduler of one shard in one log directory. It receives appends, completions and the time,
//! and returns the next writes and syncs. `docs/architecture.md` has a picture.

mod invariants;
mod pacing;
mod placement;
mod second_writes;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringlog_io::OPERATION_SIZE_MAX;
use ringlog_protocol::types::{Monotonic, Offset};

use super::round::{ROUND_TIME_MAX, SharedRound};
use super::sizes::{DiskSizes, FixedRoute, SLOW_WRITE_TIME, SMALL_SIZE_MAX, window_time};
use super::write_state::{Site, Totals, WriteState};
use crate::log::segment::{WRITE_SIZE_MAX, align_down};

/// With fewer bytes in flight, a separate step for the syncs takes much of a round's time, so a
/// disk with cheap syncs uses `RWF_DSYNC` (row `keyed` on XFS). The threshold is a choice.
const SHORT_ROUND_SIZE_MAX: u64 = 8 << 20;

/// The least write window of a shard (design decision 21). A choice: more keeps a slow disk busy,
/// but lengthens its queue.
const WINDOW_SIZE_MIN: u64 = 128 << 10;

/// Small awaited writes may exceed the window by this. The window is checked before a write starts,
/// so other logs can exceed it by one largest write.
const PASSING_SIZE_MAX: u64 = 2 * WRITE_SIZE_MAX;

/// A quiet log writes less in a second than the disk does in this time (row `quiet`). A choice:
/// more lets busier logs pass the rounds, but their bytes are then written twice.
const QUIET_TIME: Duration = Duration::from_millis(2);

/// A quiet log may be ahead of that rate by this time. A choice, with the same trade-off.
const QUIET_BURST_TIME: Duration = Duration::from_millis(200);

/// A busy log stays busy for this long without batches, so that it does not pass for quiet while
/// its producers wait for a round. Where rounds seek, that would cost a twentieth of the rate.
const BUSY_TIME: Duration = ROUND_TIME_MAX;

/// A log's index in its scheduler.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::log) struct Slot(usize);

/// What the scheduler wants done next. The caller reports the outcome before it asks again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::log) enum Order {
    /// Offer these batches to the journal.
    Journal(Range<u64>),
    /// Offer them to the cached ring only. They are placed later.
    Cache(Range<u64>),
    /// Start the write that [`Scheduler::next_write`] allows, or call [`Scheduler::blocked`].
    Write,
    Sync,
}

/// The write that a log may start.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct NextWrite {
    pub(in crate::log) size: u64,
    /// It should include its flush.
    pub(in crate::log) is_durable: bool,
}

/// When to call [`Scheduler::next`] without an event.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct Alarm {
    pub(in crate::log) at: Monotonic,
    /// Call it earlier if the shared round leaves this version.
    pub(in crate::log) round_version: Option<u64>,
}

/// What the scheduler has done since the last [`Scheduler::take_counts`].
#[derive(Clone, Copy, Default, Debug)]
pub(in crate::log) struct Counts {
    pub(in crate::log) round_count: u64,
    /// The kill-safe bytes that had to wait.
    pub(in crate::log) paced_size: u64,
    pub(in crate::log) appended_size: u64,
    /// The seconds that bytes have waited for their acknowledgement, summed over the bytes.
    pub(in crate::log) wait_sum: f64,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct Settings {
    pub(in crate::log) sizes: DiskSizes,
    pub(in crate::log) route: Option<FixedRoute>,
    pub(in crate::log) paces_kill_safe_logs: bool,
    pub(in crate::log) window_max: u64,
    /// Among how many shards the disk's budgets are divided.
    pub(in crate::log) shard_count: u64,
    /// 0 without a journal.
    pub(in crate::log) ring_size: u64,
    /// The journal is on another disk.
    pub(in crate::log) is_journal_free: bool,
}

impl Settings {
    /// Returns a shard's write window until a round has sized it.
    fn first_window(&self) -> u64 {
        self.shard_size_in(window_time(self.sizes.latency))
    }

    /// Returns a shard's part of what the disk writes in `time`.
    fn shard_size_in(&self, time: Duration) -> u64 {
        self.sizes.size_in(time) / self.shard_count
    }
}

/// This shard's part of its latest round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Idle,
    Writing,
    /// Its syncs wait for the writes of the other shards.
    Written,
    Syncing,
}

impl Phase {
    fn defers_syncs(self) -> bool {
        matches!(self, Phase::Writing | Phase::Written)
    }
}

struct Entry<L> {
    log: L,
    state: WriteState,
    /// The prefix that the latest placement has taken.
    taken: u64,
    /// When its batches would have arrived at the highest rate of a quiet log.
    paced_until: Monotonic,
    /// It is in `write_queue`.
    is_queued: bool,
    /// It is in `large_backlogs`.
    has_large_backlog: bool,
}

impl<L> Entry<L> {
    /// Returns the size of a segment write that would end with the taken batches.
    fn unsubmitted_size(&self) -> u64 {
        self.taken - self.state.ends().submitted
    }
}

/// A batch that is not placed.
struct Arrival {
    slot: Slot,
    bytes: Range<u64>,
    is_quiet: bool,
}

pub(in crate::log) struct Scheduler<L> {
    settings: Settings,
    round: Arc<SharedRound>,
    entries: Vec<Option<Entry<L>>>,
    free: Vec<Slot>,
    totals: Totals,
    /// Its part of [`SharedRound::in_flight`].
    published: u64,
    /// It has told [`SharedRound::set_busy`] so.
    occupies_disk: bool,
    /// The bytes that waited for their acknowledgement after the last step, and its time.
    awaited: (u64, Monotonic),
    phase: Phase,
    round_number: u64,
    began_at: Monotonic,
    /// The bytes that it has written in that round.
    written_size: u64,
    /// The shared round's deadline, unless that had passed, and its version, at the last look.
    retry_at: Monotonic,
    seen_version: u64,
    /// Batches that were appended since the last call of [`Scheduler::next`], and earlier ones.
    arrived: Vec<Arrival>,
    waiting: VecDeque<Arrival>,
    /// Batches of kill-safe logs that wait for second writes.
    paced: VecDeque<Arrival>,
    /// The paced bytes that may be placed although the second writes lag.
    paced_credit: u64,
    /// More of them would take the space that quiet logs need.
    awaits_ring_space: bool,
    /// The bytes of quiet logs that have passed since the last placement.
    passed_size: u64,
    /// The logs that the last placement sent to their segments.
    direct_count: u64,
    orders: VecDeque<(Slot, Order)>,
    /// The logs that wait for the window.
    write_queue: VecDeque<Slot>,
    /// The log whose next write follows its last one at once, so that the disk need not seek.
    run: Option<Slot>,
    /// The bytes of its writes in a row.
    run_size: u64,
    /// The logs whose syncs wait until the round is written.
    deferred_syncs: BTreeSet<Slot>,
    /// The logs that wait for a second write, oldest first.
    large_backlogs: VecDeque<Slot>,
    /// The write window, before its limits apply.
    window: u64,
    /// The bytes of the running segment writes.
    writing_size: u64,
    /// The next write to complete had no segment write of this shard before it.
    was_idle: bool,
    last_write_time: Duration,
    counts: Counts,
}

impl<L: Clone> Scheduler<L> {
    pub(in crate::log) fn new(settings: Settings, round: Arc<SharedRound>) -> Scheduler<L> {
        Scheduler {
            settings,
            round,
            entries: Vec::new(),
            free: Vec::new(),
            totals: Totals::default(),
            published: 0,
            occupies_disk: false,
            awaited: (0, Monotonic(0)),
            phase: Phase::Idle,
            round_number: 0,
            began_at: Monotonic(0),
            written_size: 0,
            retry_at: Monotonic(0),
            seen_version: 0,
            arrived: Vec::new(),
            waiting: VecDeque::new(),
            paced: VecDeque::new(),
            paced_credit: 0,
            awaits_ring_space: false,
            passed_size: 0,
            direct_count: 0,
            orders: VecDeque::new(),
            write_queue: VecDeque::new(),
            run: None,
            run_size: 0,
            deferred_syncs: BTreeSet::new(),
            large_backlogs: VecDeque::new(),
            window: settings.first_window(),
            writing_size: 0,
            was_idle: false,
            last_write_time: Duration::ZERO,
            counts: Counts::default(),
        }
    }

    pub(in crate::log) fn set_journal(&mut self, ring_size: u64, is_free: bool) {
        self.settings.ring_size = ring_size;
        self.settings.is_journal_free = is_free;
    }

    pub(in crate::log) fn set_awaits_ring_space(&mut self, awaits_space: bool) {
        self.awaits_ring_space = awaits_space;
    }

    pub(in crate::log) fn sizes(&self) -> &DiskSizes {
        &self.settings.sizes
    }

    pub(in crate::log) fn set_sizes(&mut self, sizes: DiskSizes) {
        if sizes != self.settings.sizes {
            self.settings.sizes = sizes;
            self.window = self.settings.first_window();
        }
    }

    pub(in crate::log) fn insert(&mut self, log: L, state: WriteState) -> Slot {
        self.totals.replace(Totals::default(), state.totals());
        let slot = self.free.pop().unwrap_or_else(|| {
            self.entries.push(None);
            Slot(self.entries.len() - 1)
        });
        self.entries[slot.0] = Some(Entry {
            log,
            state,
            taken: 0,
            paced_until: Monotonic(0),
            is_queued: false,
            has_large_backlog: false,
        });
        self.change(slot, |_| ());
        slot
    }

    pub(in crate::log) fn remove(&mut self, slot: Slot) -> WriteState {
        let mut state = self.entries[slot.0].take().expect("it is in use").state;
        self.totals.replace(state.totals(), Totals::default());
        self.free.push(slot);
        self.arrived.retain(|it| it.slot != slot);
        self.waiting.retain(|it| it.slot != slot);
        self.paced.retain(|it| it.slot != slot);
        self.orders.retain(|(ordered, _)| *ordered != slot);
        self.write_queue.retain(|it| *it != slot);
        self.deferred_syncs.remove(&slot);
        self.large_backlogs.retain(|it| *it != slot);
        self.run.take_if(|it| *it == slot);
        state.leave_round();
        state
    }

    fn entry(&self, slot: Slot) -> &Entry<L> {
        self.entries[slot.0].as_ref().expect("it is in use")
    }

    fn entry_mut(&mut self, slot: Slot) -> &mut Entry<L> {
        self.entries[slot.0].as_mut().expect("it is in use")
    }

    pub(in crate::log) fn state(&self, slot: Slot) -> &WriteState {
        &self.entry(slot).state
    }

    /// Applies an event to a log, and adds the log to the queues for what it then needs.
    pub(in crate::log) fn change<T>(
        &mut self,
        slot: Slot,
        event: impl FnOnce(&mut WriteState) -> T,
    ) -> T {
        let outcome = self.apply(slot, event);
        self.queue_write(slot);
        self.order_or_defer_sync(slot);
        self.queue_backlog(slot);
        outcome
    }

    /// Applies an event to a log and to the totals.
    fn apply<T>(&mut self, slot: Slot, event: impl FnOnce(&mut WriteState) -> T) -> T {
        let state = &mut self.entry_mut(slot).state;
        let before = state.totals();
        let outcome = event(state);
        state.check_invariants();
        let after = state.totals();
        self.totals.replace(before, after);
        outcome
    }

    fn queue_write(&mut self, slot: Slot) {
        let entry = self.entry_mut(slot);
        if entry.is_queued || entry.state.ready_size() == 0 {
            return;
        }
        entry.is_queued = true;
        if entry.state.passes_writes() || self.run == Some(slot) {
            self.write_queue.push_front(slot);
        } else {
            self.write_queue.push_back(slot);
        }
    }

    fn order_or_defer_sync(&mut self, slot: Slot) {
        let state = self.state(slot);
        if !state.needs_sync() {
            return;
        }
        let passes_round = state.is_sync_awaited() && !state.is_in_round();
        if self.phase.defers_syncs() && !passes_round {
            self.deferred_syncs.insert(slot);
        } else {
            self.apply(slot, WriteState::order_sync);
            self.orders.push_back((slot, Order::Sync));
        }
    }

    /// Records a batch that ends before `end`.
    pub(in crate::log) fn append(&mut self, slot: Slot, size: u64, end: Offset, now: Monotonic) {
        self.apply(slot, |it| it.append(size, end));
        self.counts.appended_size += size;
        let quiet_rate = (self.settings.sizes.size_in(QUIET_TIME)).clamp(1, OPERATION_SIZE_MAX);
        let has_long_rounds = self.state(slot).is_power_safe() && self.settings.sizes.seeks();
        let busy_time = if has_long_rounds {
            QUIET_BURST_TIME
        } else {
            BUSY_TIME
        };
        let entry = self.entry_mut(slot);
        let lead = entry.paced_until.since(now);
        let time = Duration::from_nanos(size * 1_000_000_000 / quiet_rate);
        entry.paced_until = now + (lead + time).min(QUIET_BURST_TIME + busy_time);
        let to = entry.state.ends().appended.bytes;
        self.arrived.push(Arrival {
            slot,
            bytes: to - size..to,
            is_quiet: lead < QUIET_BURST_TIME,
        });
    }

    /// Returns the next order. After `None`, ask again after any event or at the alarm.
    pub(in crate::log) fn next(&mut self, now: Monotonic) -> Option<(L, Order)> {
        let mut next = self.next_order();
        if next.is_none() {
            self.step(now);
            next = self.next_order();
        }
        next.map(|(slot, order)| (self.entry(slot).log.clone(), order))
    }

    /// Makes the decisions that follow from the events since the last step.
    fn step(&mut self, now: Monotonic) {
        self.seen_version = self.round.version();
        self.advance_round(now);
        let held_until = self.round.held_until();
        let is_held = now < held_until;
        if !is_held {
            self.write_second_time();
        }
        self.admit(now, is_held);
        self.admit_paced();
        self.record_load(now);
        let deadline = self.round.deadline().max(held_until);
        self.retry_at = if deadline > now {
            deadline
        } else {
            now + ROUND_TIME_MAX
        };
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// Counts the waits since the last step, and tells a measurement whether it would be disturbed.
    fn record_load(&mut self, now: Monotonic) {
        let Totals {
            unacknowledged,
            waiting,
            paced,
            ..
        } = self.totals;
        let (size, since) = std::mem::replace(&mut self.awaited, (unacknowledged + paced, now));
        self.counts.wait_sum += size as f64 * now.since(since).as_secs_f64();
        let placed_size = unacknowledged.saturating_sub(waiting);
        let occupies_disk = self.writing_size + placed_size >= SMALL_SIZE_MAX;
        if std::mem::replace(&mut self.occupies_disk, occupies_disk) != occupies_disk {
            self.round.set_busy(occupies_disk);
        }
    }

    /// Returns when to ask again without an event.
    pub(in crate::log) fn alarm(&self) -> Option<Alarm> {
        let has_waiting = self.totals.waiting + self.totals.paced > 0;
        let at = match self.phase {
            Phase::Idle if !has_waiting => return None,
            Phase::Idle => self.retry_at,
            Phase::Writing | Phase::Written | Phase::Syncing => self.began_at + ROUND_TIME_MAX,
        };
        let awaits_other_shards = match self.phase {
            Phase::Writing => false,
            Phase::Written => true,
            Phase::Idle | Phase::Syncing => has_waiting,
        };
        let round_version = awaits_other_shards.then_some(self.seen_version);
        Some(Alarm { at, round_version })
    }

    fn next_order(&mut self) -> Option<(Slot, Order)> {
        if let Some(order) = self.orders.pop_front() {
            return Some(order);
        }
        let slot = *self.write_queue.front()?;
        let size_max = if self.run == Some(slot) {
            self.settings.window_max
        } else if self.state(slot).passes_writes() {
            self.window() + PASSING_SIZE_MAX
        } else {
            self.window()
        };
        if self.writing_size >= size_max {
            return None;
        }
        self.write_queue.pop_front();
        self.entry_mut(slot).is_queued = false;
        Some((slot, Order::Write))
    }

    pub(in crate::log) fn window(&self) -> u64 {
        self.window.clamp(WINDOW_SIZE_MIN, self.settings.window_max)
    }

    /// Returns a log's next write, if one can start.
    pub(in crate::log) fn next_write(&self, slot: Slot, site: &Site) -> Option<NextWrite> {
        let sizes = &self.settings.sizes;
        let wanted_size = (self.window() / 4).max(sizes.efficient_size());
        let size_max = align_down(wanted_size).clamp(OPERATION_SIZE_MAX, WRITE_SIZE_MAX);
        let state = self.state(slot);
        let size = state.next_write(site, size_max)?;
        let also_in_round = sizes.has_cheap_syncs && self.round.in_flight() < SHORT_ROUND_SIZE_MAX;
        let is_durable = size >= SMALL_SIZE_MAX
            && state.gains_from_durable_write(also_in_round)
            && !sizes.has_slow_flushes();
        Some(NextWrite { size, is_durable })
    }

    /// Records that a log cannot write. The round goes on without it, unless it awaits a write.
    pub(in crate::log) fn blocked(&mut self, slot: Slot, unflushed_max: u64) {
        self.apply(slot, |it| it.blocked(unflushed_max));
        self.run = None;
        // The log returns to the write queue only with its next event.
        self.order_or_defer_sync(slot);
        self.queue_backlog(slot);
    }

    /// Records a write of `size` bytes. `end` follows the last batch that it completes.
    pub(in crate::log) fn submitted(
        &mut self,
        slot: Slot,
        size: u64,
        end: Option<Offset>,
        unflushed_max: u64,
    ) {
        if self.writing_size == 0 {
            self.was_idle = true;
        }
        self.writing_size += size;
        self.apply(slot, |it| it.submit(size, end, unflushed_max));
        self.extend_run(slot, size);
        self.change(slot, |_| ());
    }

    /// Records that the write of a log's `bytes` has completed after `time`.
    pub(in crate::log) fn completed(
        &mut self,
        slot: Slot,
        bytes: Range<u64>,
        is_durable: bool,
        time: Duration,
    ) {
        let size = bytes.end - bytes.start;
        self.writing_size -= size;
        self.written_size += size;
        if self.was_idle {
            self.was_idle = false;
            self.round.write_completed(time);
        }
        self.last_write_time = time;
        self.change(slot, |it| it.complete(bytes.end, is_durable));
    }

    fn window_time(&self) -> Duration {
        window_time(self.round.latency().max(self.settings.sizes.latency))
    }

    /// Updates this shard's part of the disk's load. Outside rounds and pauses it does so in steps,
    /// so that a light load rarely writes to shared memory.
    fn publish(&mut self, now: Monotonic) {
        let size = self.totals.unacknowledged;
        let is_exact = size == 0 || self.phase != Phase::Idle || now < self.round.deadline();
        let step = if is_exact { 1 } else { SMALL_SIZE_MAX };
        if size.abs_diff(self.published) >= step {
            self.round.publish(self.published, size, now);
            self.published = size;
        }
    }

    /// Takes its bytes out of the load of the disk. It is not asked again.
    pub(in crate::log) fn close(&self, now: Monotonic) {
        self.round.publish(self.published, 0, now);
        if self.occupies_disk {
            self.round.set_busy(false);
        }
    }

    /// Moves this shard's part of the round through all the phases that have ended.
    fn advance_round(&mut self, now: Monotonic) {
        self.publish(now);
        let elapsed = now.since(self.began_at);
        let is_overdue = elapsed >= ROUND_TIME_MAX;
        if self.phase != Phase::Idle && is_overdue {
            for slot in (0..self.entries.len()).map(Slot) {
                if self.entries[slot.0].is_some() {
                    self.apply(slot, WriteState::leave_round);
                }
            }
        }
        if self.phase == Phase::Writing && self.totals.writing_logs == 0 {
            self.round.written(self.round_number, self.direct_count > 0);
            self.phase = Phase::Written;
        }
        if self.phase == Phase::Written && (is_overdue || self.round.is_written(self.round_number))
        {
            self.resize_window(elapsed);
            self.phase = Phase::Syncing;
            for slot in std::mem::take(&mut self.deferred_syncs) {
                self.change(slot, |_| ());
            }
        }
        if self.phase == Phase::Syncing && self.totals.unsettled_logs == 0 {
            self.phase = Phase::Idle;
            let idle_time = self.settings.sizes.idle_time();
            self.round.settled(self.round_number, now, idle_time);
        }
    }

    /// Sizes the window for the rate of a round whose writes took `elapsed` (design decision 21).
    fn resize_window(&mut self, elapsed: Duration) {
        if self.written_size == 0 || elapsed.is_zero() {
            return;
        }
        let factor = self.window_time().div_duration_f64(elapsed);
        // A short round can owe its rate to burst credits, or to writes that began before it.
        let known_size = self.settings.shard_size_in(self.window_time());
        let proven_size = self.written_size.max(known_size);
        let measured = ((self.written_size as f64 * factor) as u64).min(proven_size);
        // A round that was in time, or waited for slow writes, does not show the bandwidth.
        let may_shrink = factor < 1.0 && self.round.latency() < SLOW_WRITE_TIME;
        if may_shrink || measured > self.window {
            self.window = measured;
        }
    }

    pub(in crate::log) fn totals(&self) -> Totals {
        self.totals
    }

    /// Returns whether it has had a round lately.
    pub(in crate::log) fn is_busy(&self, now: Monotonic) -> bool {
        self.round_number > 0 && now < self.began_at + ROUND_TIME_MAX
    }

    /// Returns the counts and resets them.
    pub(in crate::log) fn take_counts(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }
}
