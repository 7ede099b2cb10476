//! The scheduler of one shard in one log directory. It is told of appends, completions and the
//! time, and returns the next writes and syncs. `docs/architecture.md` has a picture.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringlog_base::types::{Monotonic, Offset};
use ringlog_runtime::io::OPERATION_SIZE_MAX;

use super::round::{ROUND_TIME_MAX, SharedRound};
use super::sizes::{DiskSizes, EFFICIENT_SIZE_MIN, FixedRoute, SMALL_SIZE_MAX, window_time};
use super::write_state::{Site, Totals, WriteState};
use crate::log::segment::{WRITE_SIZE_MAX, align_down};

/// The mean backlog of a log is at least this, if the ring has room. Its writes are twice as large.
const BACKLOG_SIZE_MIN: u64 = 32 << 10;

/// Fewer writes save CPU time, so all backlogs together may also take the disk this long.
const BACKLOG_TIME: Duration = Duration::from_millis(4);

/// The backlog takes at most this fraction of a ring, so that it is written before its release.
const RING_DIVISOR: u64 = 4;

/// With this much more backlog on the disk, appends wait until a part of it is written.
const EXCESS_SIZE_MAX: u64 = 4 << 20;

/// With fewer bytes in flight, a separate step for the syncs takes much of a round's time.
const SHORT_ROUND_SIZE_MAX: u64 = 8 << 20;

/// The least write window of a shard.
const WINDOW_SIZE_MIN: u64 = 128 << 10;

/// A round would take several such writes, so the journal takes what the bandwidth allows in one.
/// A disk of 5 MB/s takes less for the largest write, so it is not mistaken for a slow one.
const SLOW_WRITE_TIME: Duration = Duration::from_millis(225);

/// A quiet log writes less in a second than the disk does in this time.
const QUIET_TIME: Duration = Duration::from_millis(2);

/// It may be ahead of that rate by this time.
const QUIET_BURST_TIME: Duration = Duration::from_millis(200);

/// A log's place in its scheduler.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::log) struct Slot(usize);

/// What the scheduler wants done next. It is told the outcome before it is asked again.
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

/// This shard's part of its latest round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Idle,
    Writing,
    /// Its syncs wait for the writes of the other shards.
    Written,
    Syncing,
}

/// How waiting bytes are placed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Turn {
    /// The journal takes all of them.
    Light,
    /// The disk keeps up and their writes need no common flush, so they need no round.
    AtOnce,
    Round,
}

struct Entry<L> {
    log: L,
    state: WriteState,
    /// The prefix that the current turn takes.
    taken: u64,
    /// When its batches would have arrived at the highest rate of a quiet log.
    paced_until: Monotonic,
    is_queued: bool,
    is_ripe: bool,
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
    /// The bytes of quiet logs that have passed since the last turn.
    passed_size: u64,
    /// The logs that the last turn sent to their segments.
    direct_count: u64,
    orders: VecDeque<(Slot, Order)>,
    /// Logs that wait for the window, for their sync, and for a second write.
    queued: VecDeque<Slot>,
    held: BTreeSet<Slot>,
    ripe: VecDeque<Slot>,
    window: u64,
    flying_size: u64,
    /// The next write to complete had no segment write of this shard before it.
    was_idle: bool,
    /// How long the last write took.
    write_time: Duration,
    /// What [`Scheduler::take_counts`] returns next.
    counts: [u64; 3],
}

impl<L: Clone> Scheduler<L> {
    pub(in crate::log) fn new(settings: Settings, round: Arc<SharedRound>) -> Scheduler<L> {
        let window = settings.sizes.size_in(window_time(settings.sizes.latency));
        Scheduler {
            settings,
            round,
            entries: Vec::new(),
            free: Vec::new(),
            totals: Totals::default(),
            published: 0,
            phase: Phase::Idle,
            round_number: 0,
            began_at: Monotonic(0),
            written_size: 0,
            retry_at: Monotonic(0),
            seen_version: 0,
            arrived: Vec::new(),
            waiting: VecDeque::new(),
            passed_size: 0,
            direct_count: 0,
            orders: VecDeque::new(),
            queued: VecDeque::new(),
            held: BTreeSet::new(),
            ripe: VecDeque::new(),
            window: window / settings.shard_count,
            flying_size: 0,
            was_idle: false,
            write_time: Duration::ZERO,
            counts: [0; 3],
        }
    }

    pub(in crate::log) fn set_journal(&mut self, ring_size: u64, is_free: bool) {
        (self.settings.ring_size, self.settings.is_journal_free) = (ring_size, is_free);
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
            is_ripe: false,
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
        self.orders.retain(|it| it.0 != slot);
        self.queued.retain(|it| *it != slot);
        self.held.remove(&slot);
        self.ripe.retain(|it| *it != slot);
        state.leave_round();
        state
    }

    fn entry(&mut self, slot: Slot) -> &mut Entry<L> {
        self.entries[slot.0].as_mut().expect("it is in use")
    }

    pub(in crate::log) fn state(&self, slot: Slot) -> &WriteState {
        &self.entries[slot.0].as_ref().expect("it is in use").state
    }

    /// Applies an event to a log, and puts the log on the lists of what it then waits for.
    pub(in crate::log) fn change<T>(
        &mut self,
        slot: Slot,
        event: impl FnOnce(&mut WriteState) -> T,
    ) -> T {
        let outcome = self.count(slot, event);
        let entry = self.entries[slot.0].as_mut().expect("it is in use");
        let state = &entry.state;
        if state.ready_size() > 0 && !std::mem::replace(&mut entry.is_queued, true) {
            match state.passes_writes() {
                true => self.queued.push_front(slot),
                false => self.queued.push_back(slot),
            }
        }
        if state.needs_sync() {
            let is_writing = matches!(self.phase, Phase::Writing | Phase::Written);
            if !is_writing || (state.is_sync_awaited() && !state.is_in_round()) {
                self.count(slot, WriteState::order_sync);
                self.orders.push_back((slot, Order::Sync));
            } else {
                self.held.insert(slot);
            }
        }
        let backlog = self.state(slot).backlog();
        let is_ripe = backlog >= SMALL_SIZE_MAX && backlog >= self.backlog_per_log();
        if is_ripe && !std::mem::replace(&mut self.entry(slot).is_ripe, true) {
            self.ripe.push_back(slot);
        }
        outcome
    }

    /// Applies an event to a log and to the totals.
    fn count<T>(&mut self, slot: Slot, event: impl FnOnce(&mut WriteState) -> T) -> T {
        let state = &mut self.entries[slot.0].as_mut().expect("it is in use").state;
        let before = state.totals();
        let outcome = event(state);
        state.check_invariants();
        self.totals.replace(before, state.totals());
        outcome
    }

    /// Notes a batch that ends before `end`.
    pub(in crate::log) fn append(&mut self, slot: Slot, size: u64, end: Offset, now: Monotonic) {
        self.count(slot, |it| it.append(size, end));
        self.counts[2] += size;
        let quiet_rate = (self.settings.sizes.size_in(QUIET_TIME)).clamp(1, OPERATION_SIZE_MAX);
        let entry = self.entry(slot);
        let lead = entry.paced_until.since(now);
        let time = Duration::from_nanos(size * 1_000_000_000 / quiet_rate);
        entry.paced_until = now + (lead + time).min(2 * QUIET_BURST_TIME);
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
            self.seen_version = self.round.version();
            self.advance_round(now);
            self.write_second_time();
            self.admit(now);
            let deadline = Some(self.round.deadline()).filter(|it| *it > now);
            self.retry_at = deadline.unwrap_or(now + ROUND_TIME_MAX);
            next = self.next_order();
        }
        next.map(|(slot, order)| (self.entry(slot).log.clone(), order))
    }

    /// Returns when to ask again without an event: at a time, or when the round has left a version.
    pub(in crate::log) fn alarm(&self) -> Option<(Monotonic, Option<u64>)> {
        let (own, version) = (self.began_at + ROUND_TIME_MAX, Some(self.seen_version));
        match (self.phase, self.totals.waiting) {
            (Phase::Idle, 0) => None,
            (Phase::Idle, _) => Some((self.retry_at, version)),
            (Phase::Writing, _) | (Phase::Syncing, 0) => Some((own, None)),
            (Phase::Written | Phase::Syncing, _) => Some((own, version)),
        }
    }

    fn next_order(&mut self) -> Option<(Slot, Order)> {
        if let Some(order) = self.orders.pop_front() {
            return Some(order);
        }
        let passes = self.state(*self.queued.front()?).passes_writes();
        if self.flying_size >= self.window() + u64::from(passes) * WRITE_SIZE_MAX * 2 {
            return None;
        }
        let slot = self.queued.pop_front()?;
        self.entry(slot).is_queued = false;
        Some((slot, Order::Write))
    }

    pub(in crate::log) fn window(&self) -> u64 {
        self.window.clamp(WINDOW_SIZE_MIN, self.settings.window_max)
    }

    /// Returns the size of a log's next write, and whether it should include its flush.
    pub(in crate::log) fn next_write(&self, slot: Slot, site: &Site) -> Option<(u64, bool)> {
        let size_max = (self.window() / 4).max(self.settings.sizes.efficient_size());
        let size_max = align_down(size_max).clamp(OPERATION_SIZE_MAX, WRITE_SIZE_MAX);
        let state = self.state(slot);
        let size = state.next_write(site, size_max)?;
        let sizes = self.settings.sizes;
        let also_in_round = sizes.has_cheap_syncs && self.round.in_flight() < SHORT_ROUND_SIZE_MAX;
        let is_durable = size >= SMALL_SIZE_MAX
            && state.gains_from_durable_write(also_in_round)
            && !sizes.has_slow_flushes();
        Some((size, is_durable))
    }

    /// Notes that a log cannot write. The round goes on without it, unless it only awaits a write.
    pub(in crate::log) fn blocked(&mut self, slot: Slot, unflushed_max: u64) {
        self.entry(slot).is_queued = true;
        self.change(slot, |it| {
            if it.blocked(unflushed_max) && it.ready_size() > 0 {
                it.leave_round();
            }
        });
        self.entry(slot).is_queued = false;
    }

    /// Notes a write of `size` bytes. `end` follows the last batch that it completes.
    pub(in crate::log) fn submitted(
        &mut self,
        slot: Slot,
        size: u64,
        end: Option<Offset>,
        unflushed_max: u64,
    ) {
        self.was_idle |= self.flying_size == 0;
        self.flying_size += size;
        self.change(slot, |it| it.submit(size, end, unflushed_max));
    }

    /// Notes that the write of a log's `bytes` has completed after `time`.
    pub(in crate::log) fn completed(
        &mut self,
        slot: Slot,
        bytes: Range<u64>,
        is_durable: bool,
        time: Duration,
    ) {
        self.flying_size -= bytes.end - bytes.start;
        self.written_size += bytes.end - bytes.start;
        if std::mem::take(&mut self.was_idle) {
            self.round.write_completed(time);
        }
        self.write_time = time;
        self.change(slot, |it| it.complete(bytes.end, is_durable));
    }

    fn window_time(&self) -> Duration {
        window_time(self.round.latency().max(self.settings.sizes.latency))
    }

    fn publish(&mut self, now: Monotonic) {
        let size = self.totals.unacknowledged;
        let is_exact = size == 0 || self.phase != Phase::Idle || now < self.round.deadline();
        let step = if is_exact { 1 } else { SMALL_SIZE_MAX };
        if size.abs_diff(self.published) >= step {
            let before = std::mem::replace(&mut self.published, size);
            self.round.publish(before, size, now);
        }
    }

    /// Takes its bytes out of the load of the disk. It is not asked again.
    pub(in crate::log) fn close(&self, now: Monotonic) {
        self.round.publish(self.published, 0, now);
    }

    fn advance_round(&mut self, now: Monotonic) {
        self.publish(now);
        let time = now.since(self.began_at);
        if self.phase != Phase::Idle && time >= ROUND_TIME_MAX {
            for slot in (0..self.entries.len()).map(Slot) {
                if self.entries[slot.0].is_some() {
                    self.count(slot, WriteState::leave_round);
                }
            }
        }
        if self.phase == Phase::Writing && self.totals.writing_logs == 0 {
            self.round.written(self.round_number, self.direct_count > 0);
            self.phase = Phase::Written;
        }
        if self.phase == Phase::Written
            && (time >= ROUND_TIME_MAX || self.round.is_written(self.round_number))
        {
            if self.written_size > 0 && !time.is_zero() {
                let factor = self.window_time().div_duration_f64(time);
                // A round that was in time, or waited for slow writes, does not show the bandwidth.
                let may_shrink = factor < 1.0 && self.round.latency() < SLOW_WRITE_TIME;
                let size_min = u64::from(!may_shrink) * self.window;
                self.window = size_min.max((self.written_size as f64 * factor) as u64);
            }
            self.phase = Phase::Syncing;
            for slot in std::mem::take(&mut self.held) {
                self.change(slot, |_| ());
            }
        }
        if self.phase == Phase::Syncing && self.totals.unsettled_logs == 0 {
            self.phase = Phase::Idle;
            (self.round).settled(self.round_number, now, self.settings.sizes.idle_time());
        }
    }

    /// Returns the backlog that makes second writes efficient, as far as the ring holds it.
    fn backlog_per_log(&self) -> u64 {
        let log_count = self.totals.backlog_logs.max(1) * self.settings.shard_count;
        let cheap = self.settings.sizes.size_in(BACKLOG_TIME) / log_count;
        let wanted = self.efficient_backlog().max(cheap.min(WRITE_SIZE_MAX / 2));
        wanted.min(self.ring_share(self.totals.backlog_logs))
    }

    fn ring_share(&self, log_count: u64) -> u64 {
        self.settings.ring_size / RING_DIVISOR / log_count.max(1)
    }

    fn efficient_backlog(&self) -> u64 {
        self.settings.sizes.break_even_size().max(BACKLOG_SIZE_MIN)
    }

    fn excess(&self) -> u64 {
        // The next round is likely to write the backlogs of the last one's logs for free.
        let wanted = self.backlog_per_log() * (self.totals.backlog_logs + self.direct_count);
        self.totals.backlog.saturating_sub(wanted)
    }

    fn excess_max(&self) -> u64 {
        let excess_max = EXCESS_SIZE_MAX / self.settings.shard_count;
        excess_max.min(self.ring_share(2))
    }

    fn is_behind(&self) -> bool {
        !self.ripe.is_empty() && self.excess() > self.excess_max()
    }

    /// Orders the write of the oldest large backlog, if the excess is above `kept_size`.
    fn write_ripe(&mut self, kept_size: u64) -> Option<Slot> {
        while self.excess() > kept_size {
            let slot = self.ripe.pop_front()?;
            self.entry(slot).is_ripe = false;
            if self.state(slot).backlog() >= self.backlog_per_log() {
                self.change(slot, WriteState::write_backlog);
                return Some(slot);
            }
        }
        None
    }

    /// Writes one backlog at a time, so that commits find the disk's queue short.
    fn write_second_time(&mut self) {
        if self.queued.is_empty() && self.flying_size <= self.excess() / 2 {
            self.write_ripe(0);
        }
    }

    fn journal(&mut self, slot: Slot, to: u64) {
        let from = self.state(slot).placed();
        if from < to {
            self.count(slot, |it| it.place(to));
            self.orders.push_back((slot, Order::Journal(from..to)));
        }
    }

    /// Gives a log's waiting batches to the journal now.
    pub(in crate::log) fn pass(&mut self, slot: Slot) {
        self.journal(slot, self.state(slot).ends().appended.bytes);
    }

    /// Places new batches at once, or lets them wait for a turn.
    fn admit(&mut self, now: Monotonic) {
        let is_paced = self.settings.paces_kill_safe_logs && self.is_behind();
        let mut arrived = std::mem::take(&mut self.arrived);
        arrived.retain(|it| !self.place_without_turn(it, is_paced));
        let turn = self.turn(now);
        for arrival in arrived.drain(..) {
            let (slot, to) = (arrival.slot, arrival.bytes.end);
            let (state, size) = (self.state(slot), to - arrival.bytes.start);
            let is_written_now = turn == Some(Turn::AtOnce) && size >= EFFICIENT_SIZE_MIN;
            let waiting_size = to.saturating_sub(state.placed());
            if state.is_power_safe() && state.is_hurried_after(to - 1) && !is_written_now {
                let order = Order::Cache(arrival.bytes.clone());
                self.orders.push_back((slot, order));
            }
            if turn.is_none()
                && arrival.is_quiet
                && waiting_size < EFFICIENT_SIZE_MIN
                && self.passed_size < OPERATION_SIZE_MAX
            {
                self.passed_size += size;
                self.journal(slot, to);
                continue;
            }
            self.counts[1] += u64::from(!self.state(slot).is_power_safe()) * size;
            self.waiting.push_back(arrival);
        }
        self.arrived = arrived;
        match turn {
            Some(turn) => self.plan(turn),
            None if self.totals.waiting == 0 => self.waiting.clear(),
            None => {}
        }
    }

    /// Places a batch whose place does not depend on the load. Returns whether it has one.
    fn place_without_turn(&mut self, arrival: &Arrival, is_paced: bool) -> bool {
        let (slot, Range { start, end }) = (arrival.slot, arrival.bytes.clone());
        let state = self.state(slot);
        let unflushed_size = state.ends().appended.bytes - state.acknowledged();
        match self.settings.route {
            _ if end <= state.placed() => {}
            _ if !state.is_power_safe() && is_paced => return false,
            _ if !state.is_power_safe() => self.pass(slot),
            Some(route) if route.takes(end - start, unflushed_size) => {
                if state.is_hurried_after(end - 1) {
                    self.orders.push_back((slot, Order::Cache(start..end)));
                }
                self.journal(slot, end);
            }
            Some(_) => self.change(slot, |it| it.bypass_journal(end)),
            None => return false,
        }
        true
    }

    /// Returns how the waiting bytes are placed, unless they must go on waiting.
    fn turn(&mut self, now: Monotonic) -> Option<Turn> {
        let (totals, sizes) = (self.totals, self.settings.sizes);
        if totals.waiting == 0 {
            return None;
        }
        let is_large = totals.waiting >= totals.waiting_logs * self.direct_size();
        // The disk gets only second writes of these bytes, which no round would make cheaper.
        let is_free = totals.unacknowledged == 0 || (self.settings.is_journal_free && !is_large);
        if is_free {
            // Quiet logs cannot pass a queue of commits, so the excess waits here.
            let keeps_up = totals.unacknowledged <= totals.waiting + self.window();
            return (keeps_up && !self.is_behind()).then_some(Turn::Light);
        }
        if !self.is_behind() {
            let in_flight = self.round.in_flight().max(totals.unacknowledged);
            let is_light = now >= self.round.deadline() && in_flight < sizes.light_size();
            let is_in_time = self.write_time <= 2 * self.window_time();
            let latency = self.round.latency();
            let is_slow = latency >= SLOW_WRITE_TIME && in_flight <= sizes.size_in(latency);
            if is_light || (is_slow && is_in_time) {
                return Some(Turn::Light);
            }
            let keeps_up = totals.unacknowledged <= self.window() && is_in_time;
            if keeps_up && is_large && !sizes.has_slow_flushes() {
                return Some(Turn::AtOnce);
            }
        }
        let is_large = totals.waiting >= self.large_size(totals.waiting_logs);
        if self.phase != Phase::Idle && !(self.phase == Phase::Syncing && is_large) {
            return None;
        }
        self.round_number = self.round.join(now, self.round_number, is_large)?;
        (self.phase, self.began_at) = (Phase::Writing, now);
        self.written_size = 0;
        self.counts[0] += 1;
        Some(Turn::Round)
    }

    /// Returns the bytes from which a round of `log_count` logs gains little from more.
    fn large_size(&self, log_count: u64) -> u64 {
        let sizes = self.settings.sizes;
        let size_min = sizes.overlapping_size_min() / self.settings.shard_count;
        size_min.max(log_count * sizes.efficient_size())
    }

    /// Returns the size from which a write of its own costs less than writing its bytes twice.
    fn direct_size(&self) -> u64 {
        EFFICIENT_SIZE_MIN.max(self.settings.sizes.break_even_size() / 2)
    }

    /// Takes the waiting batches in the order of their arrival, and returns their logs and bytes. A
    /// round of large writes leaves half of the bytes in flight to keep the disk busy meanwhile.
    fn take(&mut self, turn: Turn) -> (Vec<Slot>, u64) {
        let (mut slots, mut size) = (Vec::new(), 0);
        let half = u64::max(self.totals.unacknowledged, self.totals.waiting).div_ceil(2);
        while (turn != Turn::Round || size < half.max(self.large_size(slots.len() as u64)))
            && let Some(Arrival { slot, bytes, .. }) = self.waiting.pop_front()
        {
            let entry = self.entry(slot);
            let (placed, taken) = (entry.state.placed(), entry.taken);
            if bytes.end > placed {
                slots.extend((taken <= placed).then_some(slot));
                size += bytes.end - taken.max(placed);
                entry.taken = bytes.end;
            }
        }
        (slots, size)
    }

    /// Sends the logs with the most unwritten bytes to their segments, as long as the operations
    /// take the disk no longer than the bytes. The others go to the journal.
    fn plan(&mut self, turn: Turn) {
        let (mut slots, mut size) = self.take(turn);
        self.passed_size = 0;
        let (sizes, is_behind) = (self.settings.sizes, self.is_behind());
        let new_size_min = match turn {
            Turn::Light => u64::MAX,
            _ if self.settings.is_journal_free => self.direct_size(),
            _ => SMALL_SIZE_MAX,
        };
        let unwritten = |it: &Entry<L>| it.taken - it.state.ends().submitted;
        if turn != Turn::Light {
            slots.sort_by_cached_key(|it| Reverse(unwritten(self.entry(*it))));
        }
        let (mut journaled_size, mut write_count) = (size, 0);
        // The journal saves no operation if the ring cannot gather a larger write.
        let direct_size =
            (self.direct_size()).min(self.ring_share(slots.len() as u64).max(EFFICIENT_SIZE_MIN));
        let journal_write_size = OPERATION_SIZE_MAX.max(sizes.efficient_size());
        for slot in slots {
            let entry = self.entry(slot);
            let (to, write_size) = (entry.taken, unwritten(entry));
            let (new_size, is_power_safe) =
                (to - entry.state.placed(), entry.state.is_power_safe());
            let (rest, total) = (journaled_size - new_size, size + write_size - new_size);
            let operation_count = write_count + 1 + rest / journal_write_size;
            let fits =
                operation_count * sizes.break_even_size() <= total || new_size >= direct_size;
            if is_power_safe && new_size >= new_size_min && fits {
                (journaled_size, size, write_count) = (rest, total, write_count + 1);
            } else {
                self.journal(slot, to);
            }
            self.change(slot, |it| {
                if it.placed() < to {
                    it.bypass_journal(to);
                }
                if turn == Turn::Round {
                    it.join_round();
                }
            });
        }
        self.direct_count = write_count;
        if is_behind {
            while let Some(slot) = self.write_ripe(self.excess_max() / 2) {
                self.change(slot, WriteState::join_round);
            }
        }
    }

    pub(in crate::log) fn totals(&self) -> Totals {
        self.totals
    }

    /// Returns whether it has had a round lately.
    pub(in crate::log) fn is_busy(&self, now: Monotonic) -> bool {
        self.round_number > 0 && now < self.began_at + ROUND_TIME_MAX
    }

    /// Returns the ring size that efficient second writes need, or 0 while the disk keeps up. With
    /// a journal disk, releases write the backlogs before they are in excess, so their sum counts.
    pub(in crate::log) fn wanted_ring_size(&self) -> u64 {
        let is_crowded = self.settings.is_journal_free && self.totals.backlog > self.ring_share(2);
        let size = self.efficient_backlog() * self.totals.backlog_logs * RING_DIVISOR;
        u64::from(self.is_behind() || is_crowded) * size
    }

    /// Returns and resets the rounds, the kill-safe bytes that waited for one, and all bytes.
    pub(in crate::log) fn take_counts(&mut self) -> [u64; 3] {
        std::mem::take(&mut self.counts)
    }
}
