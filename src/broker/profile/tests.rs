mod disks;
mod occupants;
mod spreads;
mod verdicts;

use std::sync::Arc;
use std::time::Duration;

use ringlog_io::HostTick;
use ringlog_protocol::metrics::{BackgroundWork, ShardMetrics, Stage, StageClock, Unread};
use ringlog_protocol::types::{Monotonic, ShardId};

use super::blame::{Evidence, Part, blame};
use super::cause::Cause;
use super::explanation::explain;
use super::report::{Activity, Disk};
use super::slowest::{Kept, MINUTE_NS, MINUTES_MAX, Minutes, Reporter};
use super::timeline::{Meanwhile, SAMPLE_COUNT_MAX, Sample, Timelines};
use super::window::{DATA_REQUESTS_MAX, WindowPart, summarize};

const SHARD: ShardId = ShardId(0);

fn ms(ms: u64) -> Monotonic {
    Monotonic(ms * 1_000_000)
}

/// Returns the clock of a Produce request with these microseconds.
fn clock(metrics: &ShardMetrics, stages: &[(Stage, u64)]) -> StageClock {
    let (mut clock, mut now) = (StageClock::start(0, Monotonic(0)), 0);
    for &(stage, us) in stages {
        now += us * 1000;
        clock.end_stage(metrics, stage, Monotonic(now));
    }
    clock
}

fn evidence(clock: &StageClock) -> Evidence<'_> {
    Evidence {
        clock,
        shard: SHARD,
        owner: SHARD,
        during: &|_, _| None,
        responded_at: ms(0),
        earlier: None,
        deferred_read_us: 0,
        has_lost_packets: false,
    }
}

fn reporter(host: Vec<HostTick>) -> Reporter<'static> {
    let disk = Disk {
        log_dir: "/data".into(),
        devices: Vec::new(),
    };
    Reporter {
        node_id: 1,
        is_degraded: false,
        topic_name: &|_| None,
        disks: [(0, disk)].into(),
        estimates: Default::default(),
        delays: Vec::new(),
        host,
        clients: Vec::new(),
    }
}

fn kept(clock: &StageClock) -> Arc<Kept> {
    Arc::new(Kept {
        finished_at: 0,
        peer: ([127, 0, 0, 1], 1).into(),
        client_id: "client".into(),
        shard: SHARD,
        owner: SHARD,
        clock: *clock,
        parts: blame(&evidence(clock)),
        activity: None,
        owner_activity: None,
        events: Vec::new(),
    })
}

#[test]
fn the_slowest_of_each_minute_are_kept_and_a_long_poll_is_not_slow() {
    let (metrics, mut minutes) = (ShardMetrics::new(), Minutes::default());
    let mut offer = |now, wait_us, send_us| {
        let stages = [(Stage::WaitRecords, wait_us), (Stage::Send, send_us)];
        let clock = clock(&metrics, &stages);
        let minute = minutes.current(Monotonic(now));
        minute.slowest.offer(clock.delay_us(), || kept(&clock));
    };
    let mut times: Vec<u64> = (1..=100).collect();
    fastrand::Rng::with_seed(1).shuffle(&mut times);
    for time in times {
        offer(0, (100 - time) * 5000, time);
    }
    offer(MINUTE_NS, 0, 7);
    let delays = |now| {
        let recent = minutes.recent(Monotonic(now));
        let recent = recent.flat_map(|it| it.slowest.requests());
        let mut delays: Vec<_> = recent.map(|it| it.clock.delay_us()).collect();
        delays.sort_unstable();
        delays
    };
    let expected: Vec<u64> = [7].into_iter().chain(91..=100).collect();
    assert_eq!(delays(MINUTE_NS), expected);
    assert_eq!(delays(MINUTES_MAX * MINUTE_NS), [7]);
}

#[test]
fn a_windows_tail_equals_that_of_all_requests_sorted() {
    let metrics = ShardMetrics::new();
    for seed in 0..6 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut shards: [WindowPart; 2] = Default::default();
        let mut delays = Vec::new();
        for _ in 0..random.usize(1..3 * DATA_REQUESTS_MAX) {
            let (write, flush) = (random.u64(..1000), random.u64(..1_000_000));
            let clock = clock(&metrics, &[(Stage::Write, write), (Stage::Flush, flush)]);
            shards[usize::from(random.u8(..8) == 0)].record(&clock, || kept(&clock));
            delays.push(write + flush);
        }
        delays.sort_unstable_by(|a, b| b.cmp(a));
        let profile = summarize(&reporter(Vec::new()), Duration::ZERO, &shards);
        let (produce, tail) = (&profile.apis[0], &delays[..delays.len().div_ceil(1000)]);
        assert_eq!(produce.count, delays.len() as u64);
        assert_eq!(produce.delay_total_us, delays.iter().sum::<u64>());
        assert_eq!(produce.tail.explained_count, tail.len() as u64);
        assert_eq!(produce.tail.threshold_us, tail[tail.len() - 1]);
        let mean = tail.iter().sum::<u64>() / tail.len() as u64;
        assert!(mean.abs_diff(produce.tail.delay_mean_us) <= 2, "{seed}");
        let listed = produce.slowest.iter().map(|it| it.delay_us);
        assert!(listed.eq(delays.iter().copied().take(100)), "{seed}");
    }
}

#[test]
fn activity_covers_only_the_requests_interval_even_after_thinning() {
    let timelines = Timelines::new(1);
    let last = 5 * SAMPLE_COUNT_MAX as u64;
    for step in 0..=last {
        let mut sample = Sample {
            at: ms(2 * step),
            ..Sample::default()
        };
        sample.totals.requests = 10 * step;
        // The thread is descheduled for 1 ms, once.
        sample.thread.descheduled_ns = Some(if step > last - 10 { 1_000_000 } else { 0 });
        let deletion = &mut sample.totals.work[BackgroundWork::Deletion as usize];
        (deletion.begun, deletion.ended) = ((step > last - 9).into(), (step > last - 5).into());
        assert!(timelines.try_push(SHARD, sample));
    }
    let during = |from, to| {
        let meanwhile = timelines.during(SHARD, &(ms(from)..ms(to)), None);
        let it = meanwhile?.activity;
        Some((it.requests, it.descheduled_us?, it.background.join(",")))
    };
    let end = 2 * last;
    assert_eq!(during(101, 301), Some((1000, 0, String::new())));
    assert_eq!(during(end - 30, end), Some((150, 1000, "deletion".into())));
    assert_eq!(during(end - 14, end - 12), Some((10, 0, "deletion".into())));
    assert_eq!(during(end - 4, end), Some((20, 0, String::new())));
    assert_eq!(during(end + 1, end + 2), None);
}

/// The milliseconds busy, descheduled, stopped, and of the longest absence.
fn core([busy, descheduled, stopped, longest]: [u64; 4]) -> Option<Meanwhile> {
    Some(Meanwhile {
        activity: Activity {
            descheduled_us: Some(descheduled * 1000),
            requests: 5,
            ..Activity::default()
        },
        busy_us: busy * 1000,
        stopped_us: stopped * 1000,
        longest_absence_us: longest * 1000,
        ..Meanwhile::default()
    })
}

/// Lists the causes with their milliseconds.
fn shares(evidence: &Evidence<'_>) -> String {
    let parts = blame(evidence).into_iter();
    Vec::from_iter(parts.map(|it| format!("{} {}", it.cause, it.us / 1000))).join(", ")
}

#[test]
fn a_shard_gets_only_the_time_of_a_stage_that_it_explains() {
    use Stage::*;
    for (stage, times, expected) in [
        (Flush, [1, 0, 0, 0], "slow flush 100"),
        // A shard that is busy but responsive does not delay a flush.
        (Flush, [100, 0, 0, 1], "slow flush 100"),
        // Nor do many short time slices of another process.
        (Flush, [40, 60, 0, 3], "slow flush 100"),
        (Replicate, [10, 90, 0, 5], "slow follower 100"),
        (ReadRemote, [40, 60, 0, 3], "remote 100"),
        // The flush outlasted the pause.
        (Flush, [0, 0, 60, 60], "slow flush 100"),
        (Flush, [0, 90, 0, 45], "CPU hog 90, slow flush 10"),
        (Flush, [95, 0, 0, 80], "busy core 95, slow flush 5"),
        (Flush, [0, 0, 80, 80], "stalled core 80, slow flush 20"),
        (ReadRemote, [0, 0, 80, 80], "stalled core 80, remote 20"),
        (Validate, [40, 60, 0, 3], "CPU hog 60, slow handler 40"),
        (Validate, [100, 0, 0, 80], "slow handler 100"),
        (Enqueue, [100, 0, 0, 0], "busy core 100"),
        (Enqueue, [1, 0, 0, 0], "unknown 99, busy core 1"),
        (Admit, [1, 0, 0, 0], "request memory 100"),
        (Send, [100, 0, 0, 0], "slow client 100"),
    ] {
        let clock = clock(&ShardMetrics::new(), &[(stage, 100_000)]);
        let found = shares(&Evidence {
            during: &|_, _| core(times),
            ..evidence(&clock)
        });
        assert_eq!(found, expected, "{stage:?} {times:?}");
    }
}

#[test]
fn evidence_of_one_stage_does_not_explain_another() {
    let stages = [(Stage::Enqueue, 40_000), (Stage::Flush, 60_000)];
    let clock = clock(&ShardMetrics::new(), &stages);
    let found = shares(&Evidence {
        during: &|_, span| core([0, 60, 0, 60]).filter(|_| span.start < ms(40)),
        ..evidence(&clock)
    });
    assert_eq!(found, "slow flush 60, CPU hog 40");
}

#[test]
fn the_wait_before_a_read_goes_to_the_quota_the_earlier_request_or_the_shard() {
    for (ready_ms, pause_ms, times, expected) in [
        (0, 0..0, [0, 0, 100, 100], "stalled core 100"),
        (100, 0..0, [0, 0, 100, 100], "stalled core 100"),
        (0, 0..0, [70, 30, 0, 3], "busy core 70, CPU hog 30"),
        (0, 0..0, [0; 4], "unknown 100"),
        (0, 0..100, [40, 60, 0, 3], "client quota 100"),
        (100, 0..0, [40, 60, 0, 3], "slow flush 100"),
        (100, 0..0, [100, 0, 0, 3], "slow flush 90, busy core 10"),
        (90, 80..100, [0; 4], "slow flush 80, client quota 20"),
    ] {
        let mut clock = StageClock::start(0, ms(100));
        clock.unread = Unread::new(
            ms(0)..ms(100),
            ms(ready_ms),
            ms(pause_ms.start)..ms(pause_ms.end),
        );
        let found = shares(&Evidence {
            during: &|_, _| core(times),
            responded_at: ms(100),
            earlier: Some(Part::new(Cause::SlowFlush, SHARD, ms(0)..ms(90))),
            ..evidence(&clock)
        });
        assert_eq!(found, expected, "{ready_ms} {pause_ms:?} {times:?}");
        assert_eq!((clock.delay_us(), clock.latency_us()), (0, 100_000));
    }
}

#[test]
fn a_connections_first_request_does_not_wait_for_an_earlier_one() {
    let mut clock = StageClock::start(0, ms(100));
    clock.unread = Unread::new(ms(0)..ms(100), ms(100), ms(0)..ms(0));
    assert_eq!(shares(&evidence(&clock)), "unknown 100");
}

#[test]
fn the_watchdogs_evidence_refines_only_a_cause_that_it_explains() {
    use Cause::*;
    const MOST: Duration = Duration::from_millis(900);
    type Change = fn(&mut HostTick);
    fn store(tick: &mut HostTick, shard: ShardId) {
        tick.storing
            .push((shard, std::path::Path::new("/data/ring").into()));
    }
    let cases: [(Cause, Change, Cause); 13] = [
        (CpuHog, |it| it.throttled = MOST, CpuQuota),
        (CpuHog, |it| it.throttled = MOST / 9, CpuHog),
        (
            CpuHog,
            |it| (it.throttled, it.span) = (MOST, ms(2000)..ms(3000)),
            CpuHog,
        ),
        (CpuHog, |it| it.late = MOST, CpuHog),
        (SlowFlush, |it| it.throttled = MOST, SlowFlush),
        (StalledCore, |it| it.late = MOST, PausedProcess),
        (StalledCore, |it| store(it, SHARD), BlockedFileSystem),
        (StalledCore, |it| store(it, ShardId(1)), StalledCore),
        (SlowFlush, |it| it.read_size = 1 << 30, BacklogRead),
        (
            SlowFlush,
            |it| (it.read_size, it.written_size) = (1 << 30, 1 << 30),
            SlowFlush,
        ),
        (
            SlowFlush,
            |it| (it.written_size, it.write_limit) = (950, Some(1000)),
            WriteQuota,
        ),
        (
            SlowFlush,
            |it| (it.written_size, it.write_limit) = (300, Some(1000)),
            SlowFlush,
        ),
        (
            SlowFlush,
            |it| (it.written_size, it.write_limit) = (9000, Some(1000)),
            SlowFlush,
        ),
    ];
    for (index, (cause, change, expected)) in cases.into_iter().enumerate() {
        let mut tick = HostTick {
            span: ms(0)..ms(950),
            ..HostTick::default()
        };
        change(&mut tick);
        let part = reporter(vec![tick]).refined(&Part::new(cause, SHARD, ms(0)..ms(1000)));
        assert_eq!(part.cause, expected, "case {index}");
    }
}

#[test]
fn a_request_below_a_millisecond_has_no_cause() {
    for (us, cause) in [(128, Cause::NotSlow), (1000, Cause::SlowFlush)] {
        let clock = clock(&ShardMetrics::new(), &[(Stage::Flush, us)]);
        assert_eq!(blame(&evidence(&clock))[0].cause, cause);
    }
}

#[test]
fn a_wait_for_the_store_is_a_delay_and_a_longer_wait_for_records_is_not() {
    let metrics = ShardMetrics::new();
    let mut clock = clock(&metrics, &[(Stage::ReadMemory, 2000)]);
    clock.end_stage(&metrics, Stage::ReadRemote, ms(102));
    clock.end_stage(&metrics, Stage::WaitRecords, ms(500));
    assert_eq!(clock.delay_us(), 102_000);
    assert_eq!(clock.delay_span(), ms(0)..ms(102));
    let request = kept(&clock);
    assert_eq!(
        explain(&request, &request.parts, None),
        "The request waited 100.0 ms for records from the remote store."
    );
}

#[test]
fn only_the_shard_that_ran_the_stage_is_blamed() {
    let clock = clock(&ShardMetrics::new(), &[(Stage::Flush, 100_000)]);
    for (hogged, expected) in [(SHARD, "slow flush 100"), (ShardId(1), "CPU hog 100")] {
        let found = shares(&Evidence {
            owner: ShardId(1),
            during: &|shard, _| core([0, 100, 0, 90]).filter(|_| shard == hogged),
            ..evidence(&clock)
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn a_queued_request_inherits_a_cause_only_if_that_explains_its_wait() {
    let queued = clock(&ShardMetrics::new(), &[(Stage::ReplyQueue, 100_000)]);
    for (flush_ms, expected) in [
        (Some(100), "slow flush 100"),
        (Some(1), "earlier request 100"),
        (None, "earlier request 100"),
    ] {
        let found = shares(&Evidence {
            responded_at: ms(100),
            earlier: flush_ms.map(|it| Part::new(Cause::SlowFlush, SHARD, ms(0)..ms(it))),
            ..evidence(&queued)
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn packet_loss_explains_a_wait_in_the_socket_that_has_no_other_cause() {
    let mut held = StageClock::start(0, ms(200));
    (held.unread.socket_us, held.unread.held_us) = (200_000, 200_000);
    let flush = Part::new(Cause::SlowFlush, SHARD, ms(0)..ms(200));
    for (has_lost_packets, earlier, expected) in [
        (false, None, "earlier request 200"),
        (true, None, "packet loss 200"),
        (true, Some(flush), "slow flush 200"),
    ] {
        let found = shares(&Evidence {
            responded_at: ms(200),
            earlier,
            has_lost_packets,
            ..evidence(&held)
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn a_queue_on_a_saturated_shard_keeps_both_shares() {
    let queued = clock(&ShardMetrics::new(), &[(Stage::ReplyQueue, 100_000)]);
    let found = shares(&Evidence {
        during: &|_, _| core([30, 70, 0, 5]),
        responded_at: ms(100),
        earlier: Some(Part::new(Cause::CpuHog, SHARD, ms(0)..ms(50))),
        ..evidence(&queued)
    });
    assert_eq!(found, "CPU hog 70, busy core 30");
}

#[test]
fn causes_have_one_name_and_future_ones_are_unknown() {
    for cause in [
        Cause::CpuHog,
        Cause::SlowFollower,
        Cause::Remote,
        Cause::RequestMemory,
    ] {
        assert_eq!(serde_json::to_value(cause).unwrap(), cause.name());
    }
    let future: Cause = serde_json::from_str("\"cosmic_ray\"").unwrap();
    assert_eq!(future, Cause::Unknown);
}

#[test]
fn a_page_fault_lasts_only_as_long_as_the_thread_neither_ran_nor_slept() {
    let sample = |at_ms, on_cpu_ms: u64| {
        let mut sample = Sample {
            at: ms(at_ms),
            ..Sample::default()
        };
        sample.thread.on_cpu_ns = Some(on_cpu_ms * 1_000_000);
        sample
    };
    for (ran_ms, slept_ms, blocked_ms) in [(1, 38, 1), (5, 0, 35), (2, 39, 0)] {
        let slept = Duration::from_millis(slept_ms);
        let blocked = sample(140, 7 + ran_ms).blocked_since(&sample(100, 7), slept);
        assert_eq!(blocked, Duration::from_millis(blocked_ms));
    }
}
