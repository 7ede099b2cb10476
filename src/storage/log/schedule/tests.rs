//! Drives the schedulers of one disk alone, with completions in any order.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use ringlog_protocol::types::{Monotonic, Offset};

use super::round::{ROUND_TIME_MAX, SharedRound};
use super::*;
use crate::log::segment::{WRITE_SIZE_MAX, align_down, align_up};

const SHARD_COUNT: usize = 3;
const LOG_COUNT: usize = 8;

/// What has really happened to a log, which has one segment.
struct Truth {
    shard: usize,
    slot: Slot,
    /// Where each batch ends.
    batch_ends: Vec<u64>,
    /// The bytes that survive a kill, and a power loss.
    kept: [Vec<Range<u64>>; 2],
    written: Vec<Range<u64>>,
    offered_to: u64,
}

impl Truth {
    fn mark(&self, bytes: u64) -> Mark {
        let end = self.batch_ends.partition_point(|it| *it <= bytes) as Offset;
        Mark { bytes, end }
    }

    fn prefix(&mut self, safety: Safety) -> u64 {
        let kept = &mut self.kept[safety as usize];
        kept.sort_unstable_by_key(|it| it.start);
        let extend = |end: u64, it: &Range<u64>| {
            if it.start <= end {
                end.max(it.end)
            } else {
                end
            }
        };
        kept.iter().fold(0, extend)
    }
}

enum Pending {
    Write(Range<u64>, bool),
    Commit(Range<u64>),
    OrderedSync,
    Sync(Vec<Range<u64>>),
}

#[derive(Clone, Debug)]
enum Step {
    Append(usize, u64),
    /// A batch for every log, like a keyed request.
    AppendToAll(u64),
    Hurry(usize),
    Flush(usize),
    Move(usize),
    Complete(usize),
    Wait(u64),
    ToggleFullJournal,
    /// A measurement that holds the disk for these microseconds, unless it ends earlier.
    Hold(u64),
    /// It ends with a bandwidth of this many MB/s.
    Release(u64),
}

struct World {
    round: Arc<SharedRound>,
    schedulers: Vec<Scheduler<usize>>,
    logs: Vec<Truth>,
    pending: Vec<(usize, Pending)>,
    now: Monotonic,
    unflushed_max: u64,
    is_journal_full: bool,
    /// The shards before it are stalled.
    first_running: usize,
    /// The least time of a write.
    latency: Duration,
}

fn guarantee(log: usize) -> Safety {
    if log % 4 == 3 {
        Safety::Kill
    } else {
        Safety::PowerLoss
    }
}

impl World {
    fn new(settings: Settings, unflushed_max: u64) -> World {
        let round = Arc::new(SharedRound::default());
        let new_scheduler = |_| Scheduler::new(settings, Arc::clone(&round));
        let mut schedulers = Vec::from_iter((0..SHARD_COUNT).map(new_scheduler));
        let logs = (0..LOG_COUNT).map(|log| Truth {
            shard: log % SHARD_COUNT,
            slot: schedulers[log % SHARD_COUNT].insert(log, WriteState::new(0, guarantee(log))),
            batch_ends: Vec::new(),
            kept: Default::default(),
            written: Vec::new(),
            offered_to: 0,
        });
        World {
            logs: logs.collect(),
            round,
            schedulers,
            pending: Vec::new(),
            now: Monotonic(0) + ROUND_TIME_MAX,
            unflushed_max,
            is_journal_full: false,
            first_running: 0,
            latency: Duration::ZERO,
        }
    }

    fn state(&self, log: usize) -> &WriteState {
        self.schedulers[self.logs[log].shard].state(self.logs[log].slot)
    }

    fn change<T>(&mut self, log: usize, event: impl FnOnce(&mut WriteState) -> T) -> T {
        self.schedulers[self.logs[log].shard].change(self.logs[log].slot, event)
    }

    fn append(&mut self, log: usize, size: u64) {
        let truth = &mut self.logs[log];
        (truth.batch_ends).push(truth.batch_ends.last().unwrap_or(&0) + size);
        let end = truth.batch_ends.len() as Offset;
        self.schedulers[truth.shard].append(truth.slot, size, end, self.now);
    }

    fn journaled(&mut self, log: usize, bytes: Range<u64>, safety: Safety) {
        let from = bytes.start;
        let to = self.logs[log].mark(bytes.end);
        for kept in &mut self.logs[log].kept[..=safety as usize] {
            kept.push(bytes.clone());
        }
        self.change(log, |it| it.journaled(Run { from, to }, safety));
    }

    fn write(&mut self, log: usize) {
        let truth = &self.logs[log];
        let ends = self.state(log).ends();
        let limit = self.unflushed_max;
        let site = Site {
            position: ends.submitted,
            rest: None,
            unflushed_max: limit,
            may_overlap: false,
        };
        let scheduler = &mut self.schedulers[truth.shard];
        let Some(NextWrite { size, is_durable }) = scheduler.next_write(truth.slot, &site) else {
            return scheduler.blocked(truth.slot, limit);
        };
        let bytes = ends.submitted..ends.submitted + size;
        assert!(bytes.end - align_down(bytes.start) <= WRITE_SIZE_MAX);
        assert!(
            limit == 0 || bytes.end - ends.synced.bytes <= limit,
            "rule 8"
        );
        for (_, pending) in self.pending.iter().filter(|it| it.0 == log) {
            let overlaps = |it: &Range<u64>| align_up(it.end) > align_down(bytes.start);
            assert!(
                !matches!(pending, Pending::Write(it, _) if overlaps(it)),
                "rule 2"
            );
        }
        scheduler.submitted(truth.slot, size, Some(truth.mark(bytes.end).end), limit);
        self.pending.push((log, Pending::Write(bytes, is_durable)));
    }

    fn obey(&mut self, log: usize, order: Order) {
        match order {
            Order::Journal(bytes) => {
                let offered_to = std::mem::replace(&mut self.logs[log].offered_to, bytes.end);
                assert!(
                    offered_to <= bytes.start,
                    "a ring gets batches once, in order"
                );
                match guarantee(log) {
                    _ if self.is_journal_full => {
                        self.change(log, |it| it.bypass_journal(bytes.end))
                    }
                    Safety::Kill => self.journaled(log, bytes, Safety::Kill),
                    Safety::PowerLoss => self.pending.push((log, Pending::Commit(bytes))),
                }
            }
            Order::Cache(bytes) => self.journaled(log, bytes, Safety::Kill),
            Order::Write => self.write(log),
            Order::Sync => self.pending.push((log, Pending::OrderedSync)),
        }
    }

    fn complete(&mut self, index: usize) {
        let (log, pending) = self.pending.remove(index);
        let truth = &mut self.logs[log];
        match pending {
            Pending::Write(bytes, is_durable) => {
                truth.written.push(bytes.clone());
                for kept in &mut truth.kept[..=usize::from(is_durable)] {
                    kept.push(bytes.clone());
                }
                let time = self.latency + Duration::from_millis(index as u64);
                self.schedulers[truth.shard].completed(truth.slot, bytes, is_durable, time);
            }
            Pending::Commit(bytes) => self.journaled(log, bytes, Safety::PowerLoss),
            Pending::OrderedSync => {
                let covered = std::mem::take(&mut truth.written);
                self.pending.push((log, Pending::Sync(covered)));
                self.change(log, WriteState::begin_sync);
            }
            Pending::Sync(covered) => {
                truth.kept[Safety::PowerLoss as usize].extend(covered);
                self.change(log, WriteState::end_sync);
            }
        }
    }

    /// Asks each scheduler for orders until the round stops changing, and checks all guarantees.
    fn ask(&mut self) {
        let mut version = None;
        while version.replace(self.round.version()) != Some(self.round.version()) {
            for shard in self.first_running..SHARD_COUNT {
                while let Some((log, order)) = self.schedulers[shard].next(self.now) {
                    self.obey(log, order);
                    self.schedulers[shard].check_invariants();
                }
            }
        }
        for log in 0..LOG_COUNT {
            let ends = self.state(log).ends();
            let truth = &mut self.logs[log];
            for (mark, safety) in [
                (ends.kill_safe, Safety::Kill),
                (ends.power_safe, Safety::PowerLoss),
            ] {
                assert!(mark.bytes <= truth.prefix(safety), "{safety:?}");
                assert_eq!(mark, truth.mark(mark.bytes));
            }
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Append(log, size) => self.append(log, size),
            Step::AppendToAll(size) => (0..LOG_COUNT).for_each(|log| self.append(log, size)),
            Step::Hurry(log) => self.change(log, WriteState::hurry),
            Step::Flush(log) => self.change(log, |it| it.demand_sync(it.ends().appended.bytes)),
            Step::Move(log) => {
                if self.state(log).is_settled() && self.pending.iter().all(|it| it.0 != log) {
                    let truth = &mut self.logs[log];
                    let state = self.schedulers[truth.shard].remove(truth.slot);
                    truth.shard = (truth.shard + 1) % SHARD_COUNT;
                    truth.slot = self.schedulers[truth.shard].insert(log, state);
                }
            }
            Step::Complete(_) if self.pending.is_empty() => {}
            Step::Complete(index) => self.complete(index % self.pending.len()),
            Step::Wait(micros) => self.now = self.now + Duration::from_micros(micros),
            Step::ToggleFullJournal => self.is_journal_full ^= true,
            Step::Hold(micros) => {
                let until = self.now + Duration::from_micros(micros);
                self.round.hold(until.before(ROUND_TIME_MAX));
            }
            Step::Release(mb) => {
                self.round.release();
                let sizes = DiskSizes {
                    bandwidth: mb as f64 * 1e6,
                    ..DiskSizes::default()
                };
                (self.schedulers.iter_mut()).for_each(|it| it.set_sizes(sizes));
            }
        }
        self.schedulers.iter().for_each(Scheduler::check_invariants);
        self.ask();
    }

    /// Completes everything, and lets pauses end. No round may have to run out of time.
    fn drain(&mut self) {
        loop {
            while !self.pending.is_empty() {
                self.step(Step::Complete(0));
            }
            let alarms = self.schedulers.iter().filter_map(|it| it.alarm());
            let Some(at) = alarms.map(|it| it.at).min() else {
                return;
            };
            assert!(
                at > self.now && at.since(self.now) <= ROUND_TIME_MAX / 4,
                "a round is stuck"
            );
            self.now = at;
            self.ask();
        }
    }
}

fn settings() -> impl Strategy<Value = Settings> {
    let one_of = |values: [u64; 3]| prop::sample::select(values.to_vec());
    let disk = (
        one_of([1, 125, 3000]),
        one_of([3, 333, 1000]),
        one_of([0, 0, 2000]),
    );
    let route = prop::sample::select(vec![FixedRoute::Small, FixedRoute::Large, FixedRoute::All]);
    let rest = (
        prop::option::weighted(0.2, route),
        one_of([1, 4, 32]),
        any::<[bool; 3]>(),
    );
    (disk, rest).prop_map(
        |((mb, operation, flush), (route, ring_mib, flags))| Settings {
            sizes: DiskSizes {
                bandwidth: mb as f64 * 1e6,
                operation_time: Duration::from_micros(operation),
                flush_time: Duration::from_micros(flush),
                has_cheap_syncs: flags[2],
                ..DiskSizes::default()
            },
            route,
            paces_kill_safe_logs: flags[0],
            window_max: 16 << 20,
            shard_count: SHARD_COUNT as u64,
            ring_size: ring_mib << 20,
            is_journal_free: flags[1],
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    let regular = prop::sample::select(vec![512, 4096, 16 << 10, 128 << 10, 1 << 20]);
    let size = prop_oneof![regular, 61..3000u64, 61..400_000u64];
    prop_oneof![
        8 => (0..LOG_COUNT, size.clone()).prop_map(|(log, size)| Step::Append(log, size)),
        2 => size.prop_map(Step::AppendToAll),
        1 => (0..LOG_COUNT).prop_map(Step::Hurry),
        1 => (0..LOG_COUNT).prop_map(Step::Flush),
        2 => (0..LOG_COUNT).prop_map(Step::Move),
        24 => (0..64usize).prop_map(Step::Complete),
        4 => (0..2000u64).prop_map(Step::Wait),
        1 => Just(Step::ToggleFullJournal),
    ]
}

proptest! {
    #![proptest_config(Config {
        rng_seed: RngSeed::Fixed(123),
        failure_persistence: None,
        ..Config::default()
    })]

    #[test]
    fn every_batch_is_acknowledged_and_none_too_early(
        settings in settings(),
        unflushed_max in prop::sample::select(vec![0, 1 << 20]),
        mut steps in prop::collection::vec(step(), 0..200),
        measurement in prop::option::of((0..200usize, 0..100_000u64, 0..40usize, 1..3000u64)),
    ) {
        if let Some((index, micros, step_count, mb)) = measurement.filter(|it| it.0 < steps.len()) {
            steps.insert(index, Step::Hold(micros));
            if index + step_count < steps.len() {
                steps.insert(index + step_count + 1, Step::Release(mb));
            }
        }
        let mut world = World::new(settings, unflushed_max);
        steps.into_iter().for_each(|it| world.step(it));
        world.drain();
        for log in 0..LOG_COUNT {
            let state = world.state(log);
            prop_assert_eq!(state.acknowledged(), state.ends().appended.bytes);
        }
        prop_assert_eq!(world.round.in_flight(), 0);
        prop_assert!(world.round.is_idle());
    }
}

pub(super) fn cloud_volume_settings() -> Settings {
    Settings {
        sizes: DiskSizes::default(),
        route: None,
        paces_kill_safe_logs: true,
        window_max: 16 << 20,
        shard_count: SHARD_COUNT as u64,
        ring_size: 32 << 20,
        is_journal_free: false,
    }
}

fn cloud_volume() -> World {
    World::new(cloud_volume_settings(), 0)
}

#[test]
fn a_slow_disk_keeps_its_window_and_journals_what_its_bandwidth_allows() {
    for (size, is_journaled) in [(2 << 20, true), (30 << 20, true), (48 << 20, false)] {
        let mut world = cloud_volume();
        world.latency = Duration::from_millis(300);
        let window = world.schedulers[0].window();
        world.step(Step::Append(0, 640 << 10));
        world.step(Step::Wait(900_000));
        while !world.pending.is_empty() {
            world.step(Step::Complete(0));
        }
        assert_eq!(world.schedulers[0].window(), window);
        world.step(Step::Wait(900_000));
        world.step(Step::Append(0, size));
        let commits = matches!(world.pending[..], [(0, Pending::Commit(_))]);
        assert_eq!(commits, is_journaled, "{size}");
    }
}

#[test]
fn a_short_round_grows_the_window_only_to_its_own_size() {
    let mut settings = cloud_volume_settings();
    // Slow flushes leave every large write to a round.
    settings.sizes.flush_time = SLOW_FLUSH_MIN;
    let mut world = World::new(settings, 0);
    let first_window = world.schedulers[0].window();
    let sizes = [400 << 10, 2 << 20];
    for (size, window) in sizes.into_iter().zip([first_window, sizes[1]]) {
        world.step(Step::Wait(2_000_000));
        world.step(Step::Append(0, size));
        world.step(Step::Wait(1000));
        world.drain();
        assert_eq!(world.schedulers[0].window(), window, "{size}");
    }
}

#[test]
fn a_measurement_gets_an_idle_disk_and_only_quiet_logs_pass_it() {
    let mut world = cloud_volume();
    world.step(Step::Append(0, 4 << 20));
    world.step(Step::Hold(500_000));
    world.step(Step::Append(1, 4 << 20));
    assert!(!world.round.is_idle());
    while !world.pending.is_empty() {
        world.step(Step::Complete(0));
    }
    world.step(Step::Append(2, 1000));
    assert!(world.round.is_idle());
    assert!(matches!(world.pending[..], [(2, Pending::Commit(_))]));
    world.step(Step::Release(125));
    assert!(world.pending.iter().any(|it| it.0 == 1));
}

#[test]
fn only_a_kill_safe_log_on_a_disk_that_seeks_gets_a_run_beyond_the_window() {
    const KILL_SAFE: usize = 3;
    for (log, operation_us, write_count) in
        [(KILL_SAFE, 1000, 16), (KILL_SAFE, 100, 5), (0, 1000, 5)]
    {
        let settings = Settings {
            sizes: DiskSizes {
                bandwidth: 1e9,
                operation_time: Duration::from_micros(operation_us),
                ..DiskSizes::default()
            },
            window_max: 64 << 20,
            ..cloud_volume_settings()
        };
        let mut world = World::new(settings, 0);
        world.is_journal_full = true;
        world.step(Step::Append(log, 40 << 20));
        assert_eq!(world.pending.len(), write_count, "{log} {operation_us}");
    }
}

#[test]
fn only_a_disk_that_checkpoints_stall_gets_fewer_of_them() {
    const MIB: u64 = 1 << 20;
    // The bandwidth in MiB/s, the microseconds of an operation and a flush, and the sizes in MiB.
    for (bandwidth, operation, flush, checkpoint, step) in [
        (125, 333, 0, 256, 16),
        (125, 333, 2000, 256, 16),
        (3000, 3, 0, 256, 16),
        (3000, 2, 2000, 2048, 384),
        (500, 12, 2000, 500, 64),
        (1000, 1000, 0, 1000, 16),
    ] {
        let sizes = DiskSizes {
            bandwidth: (bandwidth * MIB) as f64,
            operation_time: Duration::from_micros(operation),
            flush_time: Duration::from_micros(flush),
            ..DiskSizes::default()
        };
        let found = [sizes.checkpoint_size(), sizes.flush_step_size()];
        let rounded = found.map(|it| (it + MIB / 2) / MIB);
        assert_eq!(rounded, [checkpoint, step], "{sizes:?}");
    }
}

#[test]
fn a_stalled_shard_holds_the_others_back_for_one_round_only() {
    let mut world = cloud_volume();
    let run_others = |world: &mut World| {
        while let Some(index) = world.pending.iter().position(|it| it.0 != 0) {
            world.step(Step::Complete(index));
        }
        let ends = world.state(1).ends();
        ends.power_safe == ends.appended
    };
    let append = |world: &mut World, log| (0..40).for_each(|_| world.append(log, 16 << 10));
    for log in [0, 1] {
        append(&mut world, log);
    }
    world.ask();
    world.first_running = 1;
    assert!(!run_others(&mut world));
    world.step(Step::Wait(ROUND_TIME_MAX.as_micros() as u64));
    for _ in 0..3 {
        assert!(run_others(&mut world));
        append(&mut world, 1);
        world.ask();
    }
}

#[test]
fn a_pause_lets_the_last_request_reach_all_its_shards() {
    let at = |micros| Monotonic(0) + Duration::from_micros(micros);
    // After rounds of 64 ms, the producers are back with this many of their 4,000 bytes.
    let paused = |back_size| {
        let round = SharedRound::default();
        round.publish(0, 4000, at(0));
        for (last, began, size) in [(0, 0, 4000), (1, 64_000, back_size)] {
            let number = round.join(at(began), last, false).unwrap();
            round.written(number, true);
            round.publish(4000, 0, at(began + 64_000));
            round.settled(number, at(began + 64_000), Duration::ZERO);
            round.publish(0, size, at(began + 64_000));
        }
        round
    };
    for (back_size, resumes_at) in [(3000, 160_000), (3900, 129_000)] {
        let round = paused(back_size);
        assert_eq!(round.join(at(resumes_at - 1), 2, false), None);
        assert_eq!(round.join(at(resumes_at), 2, false), Some(3));
    }
    assert_eq!(paused(4000).join(at(128_000), 2, false), Some(3));
}
