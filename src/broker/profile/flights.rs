//! Reads the flight recorders of all shards, for the evidence and the picture of a slow request.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use ringlog_protocol::metrics::{Event, EventKind, EventRing, NOTABLE_TIME_MIN, Work};
use ringlog_protocol::types::{Monotonic, ShardId};

use super::blame::Part;
use super::cause::Cause;
use super::disk_load::{PERIOD, Usual};
use super::timeline::Meanwhile;

/// The disks' usual behaviour is learned from at most this many of the latest periods at a time.
const PERIOD_COUNT_MAX: u32 = 10;

/// A request keeps at most this many events, after those that are close were merged.
pub(super) const PICTURED_COUNT_MAX: usize = 96;

/// Events are close within this fraction of the picture's time, or more if they are too many.
const RESOLUTION: u32 = 200;

/// Fewer new logs do not load a disk.
const CREATION_COUNT_MIN: u32 = 8;

/// A working disk creates a log within this time.
const CREATION_US_MAX: u64 = 500_000;

/// The rings of all shards.
#[derive(Clone)]
pub(crate) struct Flights {
    rings: Arc<[EventRing]>,
    disks: Arc<Mutex<Disks>>,
}

#[derive(Default)]
struct Disks {
    /// By device.
    usual: BTreeMap<u32, Usual>,
    learned_to: Monotonic,
}

/// Consecutive events of one kind and work.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Merged {
    pub(super) kind: EventKind,
    pub(super) work: Option<Work>,
    /// Set if only one shard is affected.
    pub(super) shard: Option<ShardId>,
    pub(super) span: Range<Monotonic>,
    pub(super) count: u32,
    pub(super) size: u64,
}

/// The events that all shards have recorded around a request.
pub(super) struct Scene {
    /// In the order of their ends.
    events: Vec<(ShardId, Event)>,
    usual: BTreeMap<u32, Usual>,
    span: Range<Monotonic>,
    /// The disk that the request waited for longest.
    device: Option<u32>,
}

impl Flights {
    pub(crate) fn new(shard_count: usize) -> Flights {
        Flights {
            rings: (0..shard_count).map(|_| EventRing::default()).collect(),
            disks: Arc::default(),
        }
    }

    pub(super) fn ring(&self, shard: ShardId) -> &EventRing {
        &self.rings[shard.index()]
    }

    /// Completes the samples of a shard with its absences, which they miss if those are short.
    pub(super) fn add_absences(&self, shard: ShardId, span: &Range<Monotonic>, to: &mut Meanwhile) {
        let (mut absent_us, mut last_us) = (0, 0);
        self.ring(shard).visit_since(span.start, |event| {
            if event.kind != EventKind::Absent {
                return;
            }
            let us = event.overlap_us(span);
            absent_us += us;
            to.longest_absence_us = to.longest_absence_us.max(us);
            if us > 0 && event.end + NOTABLE_TIME_MIN >= span.end {
                last_us = us;
            }
        });
        let descheduled_us = to.activity.descheduled_us.unwrap_or(0);
        let stopped_us = absent_us.saturating_sub(to.busy_us + descheduled_us);
        if 2 * stopped_us >= absent_us {
            to.stopped_us = to.stopped_us.max(stopped_us);
            to.last_stopped_us = to.last_stopped_us.max(stopped_us.min(last_us));
        }
        to.last_descheduled_us = to.last_descheduled_us.max(descheduled_us.min(last_us));
    }

    fn overlapping(&self, span: &Range<Monotonic>) -> Vec<(ShardId, Event)> {
        let mut events = Vec::new();
        for (shard, ring) in (0..).map(ShardId).zip(self.rings.iter()) {
            ring.visit_since(span.start, |event| {
                events.extend((event.start() <= span.end).then_some((shard, *event)));
            });
        }
        events.sort_by_key(|it| it.1.end);
        events
    }

    pub(super) fn scene(&self, span: Range<Monotonic>, now: Monotonic) -> Scene {
        // Without the lock, no disk counts as busy.
        let usual = self.disks.try_lock().map(|mut disks| {
            self.learn(&mut disks, now);
            disks.usual.clone()
        });
        Scene {
            events: self.overlapping(&span),
            usual: usual.unwrap_or_default(),
            span,
            device: None,
        }
    }

    /// Adds the periods that have ended since the last call.
    fn learn(&self, disks: &mut Disks, now: Monotonic) {
        let start = disks.learned_to.max(now.before(PERIOD * PERIOD_COUNT_MAX));
        if now.since(start) < PERIOD {
            return;
        }
        let mut events = self.overlapping(&(start..now));
        events.retain(|it| it.1.kind.is_disk());
        for (_, event) in &events {
            disks.usual.entry(event.device).or_default();
        }
        let mut rest = &events[..];
        disks.learned_to = start;
        while disks.learned_to + PERIOD <= now {
            disks.learned_to = disks.learned_to + PERIOD;
            let period;
            (period, rest) = rest.split_at(rest.partition_point(|it| it.1.end < disks.learned_to));
            for (device, usual) in &mut disks.usual {
                usual.add_period(
                    period
                        .iter()
                        .map(|it| &it.1)
                        .filter(|it| it.device == *device),
                );
            }
        }
    }
}

impl Scene {
    /// Names the broker's own work that explains a part, if any does.
    pub(super) fn attribute(&mut self, part: &mut Part) {
        use Cause::*;
        let on_shard =
            |shard, event: &Event| shard == part.shard && event.kind == EventKind::Running;
        let is_move = |_, event: &Event| event.work == Some(Work::ShardMoves);
        match part.cause {
            // Many short faults are no stall, but the shard sees the completion only after them.
            SlowFlush | SlowWrite
                if self.filling_work(part, on_shard) == Some(Work::PageFaults) =>
            {
                (part.cause, part.work) = (StalledCore, Some(Work::PageFaults));
            }
            SlowFlush | SlowWrite | SlowRead => {
                self.judge_disk(part);
                if part.work.is_none_or(|it| it == Work::Records) && self.creates_logs(part) {
                    (part.work, part.load) = (Some(Work::TopicCreation), None);
                }
            }
            BusyCore | StalledCore => {
                let creation = self.creates_logs(part).then_some(Work::TopicCreation);
                part.work = self.filling_work(part, on_shard).or(creation);
            }
            Unknown | SlowHandler => part.work = self.filling_work(part, is_move),
            _ => {}
        }
    }

    /// Returns whether many logs were being created during a wait. The file system does most of
    /// their I/O, so the disk's events do not show it.
    fn creates_logs(&self, part: &Part) -> bool {
        let is_creation =
            |it: &Event| it.kind == EventKind::Task && it.work == Some(Work::TopicCreation);
        let mut creations = self.events.iter().filter(|it| is_creation(&it.1));
        // Otherwise the creations have only waited for the same stalled disk.
        let has_progress =
            part.us < CREATION_US_MAX || creations.any(|it| u64::from(it.1.us) < part.us / 2);
        part.opening_count >= CREATION_COUNT_MIN && has_progress
    }

    /// Returns the work whose selected events take at least half of a part's time.
    fn filling_work(&self, part: &Part, selects: impl Fn(ShardId, &Event) -> bool) -> Option<Work> {
        let mut times_us = BTreeMap::<Option<Work>, u64>::new();
        for (_, event) in self.events.iter().filter(|it| selects(it.0, &it.1)) {
            *times_us.entry(event.work).or_default() += event.overlap_us(&part.span);
        }
        let (work, us) = times_us.into_iter().max_by_key(|it| it.1)?;
        work.filter(|_| 2 * us >= part.us)
    }

    fn judge_disk(&mut self, part: &mut Part) {
        let awaited = if part.cause == Cause::SlowRead {
            Work::Fetches
        } else {
            Work::Records
        };
        let operations = self.events.iter().filter(|it| it.1.kind.is_disk());
        let own = operations.clone().filter(|it| it.0 == part.shard);
        let own = own.filter(|it| it.1.work == Some(awaited) && it.1.overlap_us(&part.span) > 0);
        // With several disks, the request has most likely waited for the slowest operation.
        let Some((_, slowest)) = own.max_by_key(|it| it.1.overlap_us(&part.span)) else {
            return;
        };
        let (device, span) = (slowest.device, &part.span);
        let operations = operations.map(|it| it.1);
        let events =
            Vec::from_iter(operations.filter(|it| it.device == device && it.overlap_us(span) > 0));
        self.device.get_or_insert(device);
        let is_fetch = |it: &Event| it.work == Some(Work::Fetches);
        part.has_background_reads |= !events.iter().any(is_fetch);
        part.load = self
            .usual
            .get(&device)
            .and_then(|it| it.judge(&events, span));
        part.work = part.load.map(|it| it.work);
    }

    /// Returns the events of the request's disk and shards, and the tasks of all shards.
    pub(super) fn picture(&self, shards: [ShardId; 2]) -> Vec<Merged> {
        let mut events = Vec::new();
        for (shard, event) in &self.events {
            let is_local = !event.kind.is_disk() && event.kind != EventKind::Task;
            let is_elsewhere =
                event.kind.is_disk() && self.device.is_some_and(|it| it != event.device);
            if is_elsewhere || (is_local && !shards.contains(shard)) {
                continue;
            }
            events.push(Merged {
                kind: event.kind,
                work: event.work,
                shard: is_local.then_some(*shard),
                span: event.start().max(self.span.start)..event.end.min(self.span.end),
                count: 1,
                size: event.size.into(),
            });
        }
        let lane = |it: &Merged| (it.shard, it.work, it.kind);
        events.sort_by_key(|it| (lane(it), it.span.start));
        let time = self.span.end.since(self.span.start);
        for gap in (0..=RESOLUTION.ilog2() + 1).map(|it| time * (1 << it) / RESOLUTION) {
            events.dedup_by(|next, merged| {
                let is_close =
                    lane(next) == lane(merged) && next.span.start <= merged.span.end + gap;
                if is_close {
                    merged.span.end = merged.span.end.max(next.span.end);
                    merged.count += next.count;
                    merged.size += next.size;
                }
                is_close
            });
            if events.len() <= PICTURED_COUNT_MAX {
                break;
            }
        }
        events.truncate(PICTURED_COUNT_MAX);
        events.shrink_to_fit();
        events
    }
}
