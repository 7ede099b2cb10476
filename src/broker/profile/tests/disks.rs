//! Busy and slow disks, from the events of a modelled queue.

use std::ops::Range;

use ringlog_protocol::metrics::{Event, EventKind, FlightRecorder, Work};
use ringlog_protocol::types::{Monotonic, ShardId};

use super::{SHARD, ms, reporter};
use crate::profile::blame::Part;
use crate::profile::cause::Cause;
use crate::profile::flights::{Flights, PICTURED_COUNT_MAX};
use crate::profile::timeline::Meanwhile;

const OTHER: ShardId = ShardId(1);
const KIB: u32 = 1024;

/// The slow request waits from then on.
const INCIDENT_MS: u64 = 2000;

fn recorders() -> (Flights, [FlightRecorder; 2]) {
    let flights = Flights::new(2);
    let recorders = [SHARD, OTHER].map(|shard| {
        let recorder = FlightRecorder::default();
        recorder.start(flights.ring(shard).clone());
        recorder
    });
    (flights, recorders)
}

/// A queue of 125 MB/s and 3,000 operations/s with 1 ms of latency, and shard 0's steady writes.
#[derive(Clone)]
struct Model {
    steady_size: u32,
    /// The operations that shard 1 submits at the incident's start: their count, size and work.
    burst: (u32, u32, Work),
    burst_device: u32,
    /// For this long, the device does nothing, or else adds as much to each operation.
    stall_ms: u64,
    added_ms: u64,
}

const CALM: Model = Model {
    steady_size: 4 * KIB,
    burst: (0, 0, Work::Records),
    burst_device: 0,
    stall_ms: 0,
    added_ms: 0,
};

impl Model {
    /// Returns the cause's title and limit for a write that starts at `at_ms`.
    fn judge(&self, at_ms: u64) -> String {
        let (flights, recorders) = recorders();
        let (mut idle_us, mut span) = ([0; 2], Range::default());
        for now_ms in (0..INCIDENT_MS + 200).step_by(2) {
            let mut submit = |shard: ShardId, device: u32, size: u32, work| {
                let stall_us = 1000 * (INCIDENT_MS + self.stall_ms);
                let is_late = now_ms >= INCIDENT_MS;
                let idle_us = &mut idle_us[device as usize];
                *idle_us = (*idle_us)
                    .max(1000 * now_ms)
                    .max(stall_us * u64::from(is_late));
                *idle_us += (u64::from(size) / 125).max(333);
                let end_us = *idle_us + 1000 * (1 + self.added_ms * u64::from(is_late));
                let span = ms(now_ms)..Monotonic(1000 * end_us);
                let kind = match work {
                    Work::Fetches => EventKind::Read,
                    _ => EventKind::Write,
                };
                let event = Event::new(kind, Some(work), span.clone());
                recorders[shard.index()].record(Event {
                    size,
                    device,
                    ..event
                });
                span
            };
            for _ in 0..self.burst.0 * u32::from(now_ms == INCIDENT_MS) {
                submit(OTHER, self.burst_device, self.burst.1, self.burst.2);
            }
            let own = submit(SHARD, 0, self.steady_size, Work::Records);
            if now_ms == at_ms {
                span = own;
            }
        }
        let mut part = Part::new(Cause::SlowFlush, SHARD, span.clone());
        flights.scene(span.clone(), span.end).attribute(&mut part);
        let reporter = reporter(Vec::new());
        let part = reporter.refined(&part);
        let limit = reporter.load(&part).and_then(|it| it.limit);
        let title = reporter.origin(&part, "").title();
        limit.map_or(title.clone(), |it| format!("{title}: {it}"))
    }
}

#[test]
fn a_busy_disk_is_named_with_its_work_and_its_limit() {
    for (burst, expected) in [
        ((2, 1024 * KIB, Work::Fetches), "reads of a backlog: bytes"),
        ((16, 256 * KIB, Work::Compaction), "compaction: bytes"),
        ((60, 4 * KIB, Work::Checkpoints), "checkpoints: operations"),
        ((60, 32 * KIB, Work::SecondWrites), "second writes"),
        (
            (16, 256 * KIB, Work::ReplicaCopies),
            "copies of replicas: bytes",
        ),
        (
            (30, 128 * KIB, Work::Records),
            "the producers' records: bytes",
        ),
    ] {
        let found = Model { burst, ..CALM }.judge(INCIDENT_MS + 2);
        assert_eq!(found, format!("disk busy with {expected}"));
    }
}

#[test]
fn a_slow_disk_is_not_called_busy_whatever_it_carries() {
    for steady_size in [4 * KIB, 64 * KIB] {
        for delay_ms in [10, 20, 50] {
            let steady = Model {
                steady_size,
                ..CALM
            };
            let stalled = Model {
                stall_ms: delay_ms,
                ..steady.clone()
            };
            assert_eq!(
                stalled.judge(INCIDENT_MS),
                "slow flush",
                "{steady_size} {delay_ms}"
            );
            let slower = Model {
                added_ms: delay_ms,
                ..steady
            };
            assert_eq!(
                slower.judge(INCIDENT_MS + 100),
                "slow flush",
                "{steady_size} {delay_ms}"
            );
        }
    }
    let burst = (16, 128 * KIB, Work::Compaction);
    let stalled = Model {
        burst,
        stall_ms: 40,
        ..CALM
    };
    assert_eq!(stalled.judge(INCIDENT_MS), "slow flush");
}

#[test]
fn work_on_another_disk_explains_nothing() {
    let model = Model {
        burst: (16, 256 * KIB, Work::Compaction),
        burst_device: 1,
        added_ms: 30,
        ..CALM
    };
    assert_eq!(model.judge(INCIDENT_MS + 2), "slow flush");
}

#[test]
fn a_shard_is_held_up_only_by_its_own_work_or_by_a_move() {
    use EventKind::{Running, Task};
    for (cause, shard, kind, work, end_ms, is_named) in [
        (Cause::BusyCore, SHARD, Running, Work::Compaction, 20, true),
        (Cause::BusyCore, SHARD, Running, Work::Compaction, 5, false),
        (Cause::BusyCore, OTHER, Running, Work::Compaction, 20, false),
        (Cause::BusyCore, SHARD, Task, Work::Compaction, 20, false),
        (
            Cause::StalledCore,
            SHARD,
            Running,
            Work::PageFaults,
            20,
            true,
        ),
        (Cause::CpuHog, SHARD, Running, Work::Compaction, 20, false),
        (Cause::Unknown, OTHER, Task, Work::ShardMoves, 20, true),
        (Cause::Unknown, SHARD, Task, Work::Checkpoints, 20, false),
    ] {
        let (flights, recorders) = recorders();
        recorders[shard.index()].record_notable(kind, work, ms(0)..ms(end_ms));
        let mut part = Part::new(cause, SHARD, ms(0)..ms(20));
        flights.scene(ms(0)..ms(20), ms(20)).attribute(&mut part);
        assert_eq!(
            part.work,
            is_named.then_some(work),
            "{cause} {kind:?} {work:?}"
        );
    }
}

#[test]
fn a_flush_that_page_faults_fill_is_not_called_slow() {
    for (fault_count, expected) in [(1, Cause::SlowFlush), (3, Cause::StalledCore)] {
        let (flights, recorders) = recorders();
        for start in (0..fault_count).map(|it| it * 10) {
            let span = ms(start)..ms(start + 8);
            recorders[SHARD.index()].record_notable(EventKind::Running, Work::PageFaults, span);
        }
        let mut part = Part::new(Cause::SlowFlush, SHARD, ms(0)..ms(40));
        flights.scene(ms(0)..ms(40), ms(40)).attribute(&mut part);
        assert_eq!(part.cause, expected);
    }
}

#[test]
fn many_new_logs_explain_a_slow_flush_unless_they_have_stalled_too() {
    for (opening_count, creation_ms, wait_ms, expected) in [
        (20, 30, 20, "disk busy with topic creation"),
        (3, 30, 20, "slow flush"),
        (20, 30, 2000, "disk busy with topic creation"),
        (20, 2000, 2000, "slow flush"),
    ] {
        let (flights, recorders) = recorders();
        recorders[1].record_notable(EventKind::Task, Work::TopicCreation, ms(0)..ms(creation_ms));
        let mut part = Part::new(Cause::SlowFlush, SHARD, ms(0)..ms(wait_ms));
        part.opening_count = opening_count;
        flights
            .scene(ms(0)..ms(wait_ms), ms(wait_ms))
            .attribute(&mut part);
        assert_eq!(reporter(Vec::new()).origin(&part, "").title(), expected);
    }
}

#[test]
fn an_absence_counts_as_a_stop_unless_the_thread_ran() {
    let (flights, recorders) = recorders();
    recorders[0].record(Event::new(EventKind::Absent, None, ms(5)..ms(25)));
    for (busy_us, expected) in [(1000, 19_000), (18_000, 0)] {
        let mut core = Meanwhile {
            busy_us,
            ..Meanwhile::default()
        };
        flights.add_absences(SHARD, &(ms(0)..ms(25)), &mut core);
        assert_eq!(
            (core.stopped_us, core.last_stopped_us),
            (expected, expected)
        );
        assert_eq!(core.longest_absence_us, 20_000);
    }
}

#[test]
fn a_picture_is_bounded_and_loses_no_bytes() {
    for seed in 0..20 {
        let (mut random, (flights, recorders)) = (fastrand::Rng::with_seed(seed), recorders());
        let count = [1, 50, 3000][seed as usize % 3];
        for number in 0..count {
            let start = Monotonic(number * 10_000_000 / count);
            let span = start..Monotonic(start.0 + random.u64(..10_000));
            let work = random.choice(Work::ALL.iter().copied());
            let event = Event::new(EventKind::Write, work, span);
            recorders[random.usize(..2)].record(Event { size: 7, ..event });
        }
        let picture = flights.scene(ms(0)..ms(11), ms(11)).picture([SHARD; 2]);
        assert!(picture.len() <= PICTURED_COUNT_MAX, "{seed}");
        assert_eq!(
            picture.iter().map(|it| it.size).sum::<u64>(),
            7 * count,
            "{seed}"
        );
        let mut pairs = picture.windows(2).filter(|it| it[0].work == it[1].work);
        assert!(pairs.all(|it| it[0].span.end < it[1].span.start), "{seed}");
    }
}

#[test]
fn a_queue_of_background_work_is_busy_although_one_task_had_filled_the_disk_without_one() {
    let (flights, recorders) = recorders();
    let record = |shard: usize, kind, work, size, span| {
        let event = Event::new(kind, Some(work), span);
        recorders[shard].record(Event { size, ..event });
    };
    record(
        0,
        EventKind::Write,
        Work::Records,
        4 * KIB,
        ms(1500)..ms(1501),
    );
    for end_ms in (2..INCIDENT_MS + 60).step_by(2) {
        let depth = if end_ms < INCIDENT_MS { 1 } else { 9 };
        let span = ms(end_ms - 2 * depth)..ms(end_ms);
        record(1, EventKind::Read, Work::Compaction, 256 * KIB, span);
    }
    let span = ms(INCIDENT_MS + 30)..ms(INCIDENT_MS + 48);
    record(0, EventKind::Write, Work::Records, 4 * KIB, span.clone());
    let mut part = Part::new(Cause::SlowFlush, SHARD, span.clone());
    flights.scene(span.clone(), span.end).attribute(&mut part);
    assert_eq!(part.work, Some(Work::Compaction));
}
