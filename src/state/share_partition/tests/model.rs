//! Compares [`SharePartition`] with a model that tracks every offset by itself, under random
//! fetches, acknowledgements, renewals, expiries, deletions, dead letters, failed writes and leader
//! changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use fastrand::Rng;
use ringlog_protocol::metrics::ShareCounts;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, Offset};

use crate::share_partition::state::WINDOW_FACTOR;
use crate::share_partition::{
    Acquisition, Holder, Limits, Lock, RecordState, SessionEnd, SharePartition, StoredRange,
    StoredState, parse_acknowledgements,
};

const LIMITS: Limits = Limits {
    delivery_count_max: 4,
    record_locks_max: 12,
    has_dead_letter_topic: false,
};
const LOG_END: Offset = 160;
const HOLDERS: Range<Holder> = 1..4;
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Status {
    Open,
    Held(Lock),
    Acknowledging(Lock, i8),
    Writing(Lock, i8),
    Archiving { is_rejected: bool },
    Finished,
}

#[derive(Clone, Copy, Debug)]
struct Record {
    status: Status,
    delivery_count: i16,
}

const NEW: Record = Record {
    status: Status::Open,
    delivery_count: 0,
};

impl Record {
    fn is_at_limit(&self) -> bool {
        self.delivery_count >= LIMITS.delivery_count_max
    }

    /// Returns the status after a pending acknowledgement.
    fn outcome(&self, limits: Limits) -> Status {
        match self.status {
            Status::Acknowledging(_, kind) | Status::Writing(_, kind) => self.after(kind, limits),
            status => status,
        }
    }

    fn after(&self, kind: i8, limits: Limits) -> Status {
        match kind {
            RELEASE if !self.is_at_limit() => Status::Open,
            RELEASE | REJECT if limits.has_dead_letter_topic => Status::Archiving {
                is_rejected: kind == REJECT,
            },
            _ => Status::Finished,
        }
    }

    fn fail_delivery(&mut self, limits: Limits, counts: &mut ShareCounts) {
        counts.delivery_limit_reached += u64::from(self.is_at_limit());
        self.status = self.after(RELEASE, limits);
    }
}

struct World {
    rng: Rng,
    now: Monotonic,
    limits: Limits,
    machine: SharePartition,
    /// The batches of the log, and whether each has records.
    log: Vec<(Range<Offset>, bool)>,
    log_start: Offset,
    records: Vec<Record>,
    start: Offset,
    /// No offset from here on has been touched.
    end: Offset,
    counts: ShareCounts,
    /// The share coordinator's state.
    stored_start: Offset,
    stored: BTreeMap<Offset, (RecordState, i16)>,
    /// The write in progress, and the acceptances that it confirms.
    write: Option<(StoredState, Vec<Offset>)>,
    accepted: Vec<Offset>,
    confirmed: BTreeSet<Offset>,
    delivered: BTreeSet<Offset>,
    /// The offsets that a member has tried to accept, or to report as a gap.
    processed: BTreeSet<Offset>,
    /// The offsets whose rejection was confirmed.
    rejected: BTreeSet<Offset>,
    dead_letters: BTreeSet<Offset>,
}

impl World {
    fn new(seed: u64) -> World {
        let (mut rng, mut log, mut end) = (Rng::with_seed(seed), Vec::new(), 0);
        while end < LOG_END {
            let next = LOG_END.min(end + rng.i64(1..6));
            log.push((end..next, rng.u8(..6) > 0));
            end = next;
        }
        let stored = StoredState {
            start_offset: 0,
            ranges: Vec::new(),
        };
        let limits = Limits {
            has_dead_letter_topic: rng.bool(),
            ..LIMITS
        };
        World {
            limits,
            rng,
            now: Monotonic(1),
            machine: SharePartition::new(limits, &stored),
            log,
            log_start: 0,
            records: vec![NEW; LOG_END as usize],
            start: 0,
            end: 0,
            counts: ShareCounts::default(),
            stored_start: 0,
            stored: BTreeMap::new(),
            write: None,
            accepted: Vec::new(),
            confirmed: BTreeSet::new(),
            delivered: BTreeSet::new(),
            processed: BTreeSet::new(),
            rejected: BTreeSet::new(),
            dead_letters: BTreeSet::new(),
        }
    }

    fn record(&self, offset: Offset) -> Record {
        self.records.get(offset as usize).copied().unwrap_or(NEW)
    }

    fn window(&mut self) -> &mut [Record] {
        &mut self.records[self.start as usize..]
    }

    fn settle(&mut self) {
        for offset in self.start..self.log_start {
            let record = &mut self.records[offset as usize];
            if !matches!(record.outcome(self.limits), Status::Archiving { .. }) {
                record.status = Status::Finished;
            }
        }
        while self.record(self.start).status == Status::Finished {
            self.start += 1;
        }
        self.end = self.end.max(self.start).max(self.log_start);
    }

    fn next_available(&self) -> Option<Offset> {
        let mut offsets = self.start..=LOG_END;
        let open = offsets.find(|&it| self.record(it).status == Status::Open)?;
        let mut offsets = self.start..=LOG_END;
        let unfinished =
            offsets.find(|&it| self.record(it).outcome(self.limits) != Status::Finished)?;
        let has_room = open < unfinished + LIMITS.record_locks_max
            && open < self.start + WINDOW_FACTOR * LIMITS.record_locks_max;
        (open < self.end || has_room).then_some(open)
    }

    /// Returns how many records a fetch may hold once it reaches this open one, if it is throttled.
    fn throttled_count(&self, offset: Offset, acquired_count: usize) -> Option<usize> {
        let is_alike = |it: &Record| it.status == Status::Open && it.delivery_count == 2;
        let run = (offset..LOG_END)
            .map(|it| self.record(it))
            .take_while(is_alike);
        match (self.record(offset).delivery_count, acquired_count) {
            (..2, _) => None,
            (_, 0) => Some((run.count() / 2).max(1)),
            _ => Some(acquired_count),
        }
    }

    fn fetch(&mut self, holder: Holder, batch_count: usize) {
        let expires_at = Monotonic(self.now.0 + self.rng.u64(1..20));
        let lock = Lock { holder, expires_at };
        let limit = self.rng.bool().then(|| self.rng.usize(1..8));
        let record_limit = limit.map(|it| it as u64);
        let mut acquisition = Acquisition::new(lock, self.rng.i64(0..8), record_limit);
        let mut throttled = None;
        let (mut expected, mut cursor) = (Vec::new(), 0);
        for _ in 0..batch_count {
            let next = self.machine.next_available(cursor).map(|it| it.start);
            assert_eq!(next, self.next_available());
            let mut log = self.log.iter().cloned();
            let Some((batch, has_records)) = log.find(|it| next.is_some_and(|at| at < it.0.end))
            else {
                break;
            };
            if has_records {
                self.machine.acquire(batch.clone(), &mut acquisition);
            } else {
                self.machine.skip(batch.clone());
            }
            for offset in batch.start.max(self.start)..batch.end {
                if has_records && self.record(offset).status == Status::Open {
                    throttled = throttled.or(self.throttled_count(offset, expected.len()));
                }
                if [limit, throttled].contains(&Some(expected.len())) {
                    break;
                }
                self.end = self.end.max(offset + 1);
                let record = &mut self.records[offset as usize];
                if record.status == Status::Open && has_records {
                    record.status = Status::Held(lock);
                    record.delivery_count += 1;
                    expected.push((offset, record.delivery_count));
                } else if record.status == Status::Open {
                    record.status = Status::Finished;
                }
            }
            cursor = batch.end;
            self.settle();
            if [limit, throttled].contains(&Some(expected.len())) {
                assert!(acquisition.end_offset <= cursor);
                break;
            }
        }
        self.machine.settle();
        let ranges = acquisition.ranges.iter();
        let acquired = ranges.flat_map(|it| it.offsets.clone().map(|at| (at, it.delivery_count)));
        assert_eq!(acquired.collect::<Vec<_>>(), expected);
        for (offset, count) in expected {
            assert!(!self.confirmed.contains(&offset), "{offset} has returned");
            assert!(!self.rejected.contains(&offset), "{offset} was rejected");
            assert!(count <= LIMITS.delivery_count_max);
            self.delivered.insert(offset);
            self.counts.delivered += 1;
            self.counts.redelivered += u64::from(count > 1);
        }
    }

    fn is_held(&self, offset: Offset, holder: Holder) -> bool {
        matches!(self.record(offset).status, Status::Held(lock) if lock.holder == holder)
    }

    /// Mostly acknowledges a run of held records, and sometimes any offsets near the window.
    fn acknowledge_some(&mut self, holder: Holder) {
        let mut first = self.rng.i64((self.start - 3).max(0)..self.end + 2);
        let mut end = first + self.rng.i64(1..8);
        let held = (self.start..self.end).filter(|&it| self.is_held(it, holder));
        let held: Vec<Offset> = held.collect();
        if !held.is_empty() && self.rng.u8(..5) > 0 {
            first = held[self.rng.usize(..held.len()) * usize::from(self.rng.bool())];
            let run = (first..first + self.rng.i64(1..12)).take_while(|it| held.contains(it));
            end = first + run.count() as i64;
        }
        let kind_count = if self.rng.bool() { 1 } else { end - first };
        let kinds = (0..kind_count).map(|_| [0, 1, 1, 1, 2, 2, 3, 4][self.rng.usize(..8)]);
        let kinds = kinds.collect();
        self.acknowledge(holder, first..end, kinds);
    }

    fn acknowledge(&mut self, holder: Holder, offsets: Range<Offset>, kinds: Vec<i8>) {
        let batch = (offsets.start, offsets.end - 1, kinds.clone());
        let parsed = parse_acknowledgements(&[batch]).unwrap();
        let expires_at = Monotonic(self.now.0 + self.rng.u64(1..40));
        let needs_write = self.machine.needs_write() || kinds.iter().any(|&it| it != RENEW);
        let result = self.machine.acknowledge(holder, &parsed, expires_at);
        let mut relevant = offsets.start.max(self.start)..offsets.end;
        if !relevant.all(|it| self.is_held(it, holder)) {
            let is_after_end = offsets.end > self.end && self.start < self.end;
            let error = result.expect_err("a record is not held");
            let is_malformed = is_after_end && error == KafkaErrorCode::INVALID_REQUEST;
            assert!(is_malformed || error == KafkaErrorCode::INVALID_RECORD_STATE);
            return;
        }
        assert_eq!(result, Ok(()));
        assert_eq!(self.machine.needs_write(), needs_write);
        for (offset, &kind) in offsets.zip(kinds.iter().cycle()) {
            if let (true, Status::Held(lock)) = (offset >= self.start, self.record(offset).status) {
                self.records[offset as usize].status = match kind {
                    RENEW => Status::Held(Lock { holder, expires_at }),
                    _ => Status::Acknowledging(lock, kind),
                };
                self.processed.extend((kind <= ACCEPT).then_some(offset));
            }
            self.accepted.extend((kind == ACCEPT).then_some(offset));
        }
    }

    fn begin_write(&mut self) {
        if self.write.is_none() && self.machine.needs_write() {
            let accepted = std::mem::take(&mut self.accepted);
            self.write = Some((self.machine.begin_write(), accepted));
            for record in self.window() {
                if let Status::Acknowledging(lock, kind) = record.status {
                    record.status = Status::Writing(lock, kind);
                }
            }
        }
    }

    /// A write that fails may still have been applied.
    fn end_write(&mut self, is_durable: bool) {
        let Some((write, accepted)) = self.write.take() else {
            return;
        };
        if is_durable || self.rng.bool() {
            self.stored_start = self.stored_start.max(write.start_offset);
            for range in write.ranges {
                for offset in range.offsets {
                    let new = (range.state, range.delivery_count);
                    let old = self.stored.entry(offset).or_insert(new);
                    *old = new.max(*old);
                }
            }
        }
        self.machine.end_write(is_durable);
        self.confirmed
            .extend(accepted.into_iter().filter(|_| is_durable));
        for offset in self.start..self.end {
            let (record, counts) = (&mut self.records[offset as usize], &mut self.counts);
            match (record.status, is_durable) {
                (Status::Writing(lock, _), false) => record.status = Status::Held(lock),
                (Status::Writing(_, RELEASE), true) => {
                    counts.released += 1;
                    record.fail_delivery(self.limits, counts);
                    let stored_count = self.stored.get(&offset).map_or(0, |it| it.1);
                    let is_final =
                        self.stored.get(&offset).map(|it| it.0) > Some(RecordState::Available);
                    let is_stored = stored_count >= record.delivery_count || is_final;
                    assert!(offset < self.stored_start || is_stored, "{offset}");
                }
                (Status::Writing(_, kind), true) => {
                    record.status = record.after(kind, self.limits);
                    self.rejected.extend((kind == REJECT).then_some(offset));
                    match kind {
                        GAP => counts.gaps += 1,
                        ACCEPT => counts.accepted += 1,
                        _ => counts.rejected += 1,
                    }
                }
                _ => {}
            }
        }
    }

    fn pass_time(&mut self, nanoseconds: u64) {
        self.now = Monotonic(self.now.0 + nanoseconds);
        self.machine.expire(self.now);
        for record in &mut self.records[self.start as usize..] {
            if matches!(record.status, Status::Held(lock) if lock.expires_at <= self.now) {
                self.counts.lock_expired += 1;
                record.fail_delivery(self.limits, &mut self.counts);
            }
        }
    }

    fn close_session(&mut self, holder: Holder) {
        let end = [SessionEnd::Closed, SessionEnd::Lost][self.rng.usize(..2)];
        self.machine.release(holder, end);
        for record in &mut self.records[self.start as usize..] {
            match &mut record.status {
                Status::Held(lock) if lock.holder == holder => {
                    let is_spared = end == SessionEnd::Closed && record.is_at_limit();
                    record.delivery_count -= i16::from(is_spared);
                    record.fail_delivery(self.limits, &mut self.counts);
                }
                Status::Acknowledging(lock, _) | Status::Writing(lock, _)
                    if lock.holder == holder =>
                {
                    lock.expires_at = Monotonic(0);
                }
                _ => {}
            }
        }
    }

    /// A write that is not acknowledged may still have reached the dead-letter topic.
    fn write_dead_letters(&mut self, count: usize, is_acknowledged: bool) {
        let due = self.machine.dead_ranges().flat_map(|it| it.offsets);
        let due: Vec<Offset> = due.take(count).collect();
        for offset in due {
            self.dead_letters.insert(offset);
            if is_acknowledged {
                assert_eq!(self.machine.archive(offset..offset + 1), 1);
                self.records[offset as usize].status = Status::Finished;
            }
        }
    }

    fn change_leader(&mut self) {
        self.end_write(false);
        self.accepted.clear();
        (self.start, self.end) = (self.stored_start, self.stored_start);
        self.records.fill(NEW);
        self.counts = ShareCounts::default();
        let mut ranges = Vec::new();
        for (&offset, &(state, delivery_count)) in self.stored.range(self.start..) {
            ranges.push(StoredRange {
                offsets: offset..offset + 1,
                state,
                delivery_count,
            });
            let status = match state {
                RecordState::Available => Status::Open,
                RecordState::Archiving => Status::Archiving {
                    is_rejected: delivery_count < LIMITS.delivery_count_max,
                },
                _ => Status::Finished,
            };
            self.records[offset as usize] = Record {
                status,
                delivery_count,
            };
            self.end = offset + 1;
        }
        let stored = StoredState {
            start_offset: self.start,
            ranges,
        };
        self.machine = SharePartition::new(self.limits, &stored);
    }

    fn compare(&mut self) {
        self.machine.advance_to(self.log_start);
        self.settle();
        assert_eq!(self.machine.start_offset(), self.start);
        assert_eq!(self.machine.counts, self.counts);
        assert!(self.machine.durable_start_offset() <= self.stored_start);
        let statuses = (self.start..LOG_END).map(|it| (it, self.record(it).status));
        let dead = statuses
            .clone()
            .filter_map(|(offset, status)| match status {
                Status::Archiving { is_rejected } => Some((offset, is_rejected)),
                _ => None,
            });
        let due = self.machine.dead_ranges();
        let due = due.flat_map(|it| it.offsets.zip(std::iter::repeat(it.is_rejected)));
        assert_eq!(Vec::from_iter(due), Vec::from_iter(dead));
        let unfinished = statuses.filter(|it| it.1 != Status::Finished);
        let backlog = unfinished.clone().filter(|it| it.0 >= self.log_start);
        let in_flight =
            unfinished.filter(|it| !matches!(it.1, Status::Open | Status::Archiving { .. }));
        assert_eq!(self.machine.in_flight_count(), in_flight.count() as u64);
        let log = self.log_start..LOG_END;
        assert_eq!(self.machine.backlog(log), backlog.count() as u64);
    }

    fn step(&mut self) {
        let (holder, amount) = (self.rng.u64(HOLDERS), self.rng.usize(1..5));
        match self.rng.u8(..108) {
            0..25 => self.fetch(holder, amount),
            25..60 => self.acknowledge_some(holder),
            60..74 => self.begin_write(),
            74..86 => self.end_write(true),
            86..89 => self.end_write(false),
            89..95 => self.pass_time(3 * amount as u64),
            95..97 => self.close_session(holder),
            97 => self.log_start = LOG_END.min(self.start + amount as i64).max(self.log_start),
            step @ 100.. => self.write_dead_letters(amount, step > 101),
            _ => self.change_leader(),
        }
        self.compare();
    }

    /// Lets one member accept everything, which must finish the log.
    fn drain(&mut self) {
        for _ in 0..LOG_END {
            self.begin_write();
            self.end_write(true);
            self.compare();
            self.pass_time(100);
            self.write_dead_letters(usize::MAX, true);
            self.compare();
            self.fetch(1, 8);
            for offset in self.start..self.end {
                if self.is_held(offset, 1) {
                    self.acknowledge(1, offset..offset + 1, vec![ACCEPT]);
                }
            }
            if self.stored_start == LOG_END {
                break;
            }
        }
        assert_eq!(self.stored_start, LOG_END);
        let batches = self.log.iter().filter(|it| it.1);
        for offset in batches.flat_map(|it| it.0.clone()) {
            let is_handled = offset < self.log_start || self.delivered.contains(&offset);
            assert!(is_handled, "{offset} was never delivered");
            let is_deleted = offset < self.log_start && !self.rejected.contains(&offset);
            let is_kept = self.processed.contains(&offset) || self.dead_letters.contains(&offset);
            let is_lost = self.limits.has_dead_letter_topic && !is_deleted && !is_kept;
            assert!(!is_lost, "{offset} has no dead letter");
        }
    }
}

#[test]
fn a_share_partition_agrees_with_the_model() {
    let (mut confirmed_count, mut dead_count) = (0, 0);
    for seed in 0..300 {
        let result = std::panic::catch_unwind(|| {
            let mut world = World::new(seed);
            (0..400).for_each(|_| world.step());
            let confirmed_count = world.confirmed.len();
            world.drain();
            (confirmed_count, world.dead_letters.len())
        });
        let (confirmed, dead) = result.unwrap_or_else(|_| panic!("seed {seed} failed"));
        confirmed_count += confirmed;
        dead_count += dead;
    }
    assert!(confirmed_count > 3000, "only {confirmed_count} acceptances");
    assert!(dead_count > 500, "only {dead_count} dead letters");
}
