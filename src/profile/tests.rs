use std::sync::Arc;
use std::time::Duration;

use super::cause::{Cause, Diagnosis, Evidence, diagnose};
use super::explanation::explain;
use super::report::Activity;
use super::slowest::{Kept, MINUTE_NS, MINUTES_MAX, Minutes, Reporter};
use super::timeline::{Meanwhile, SAMPLE_COUNT_MAX, Sample, Timelines};
use super::window::{DATA_REQUESTS_MAX, WindowPart, summarize};
use crate::metrics::{BackgroundWork, RequestStage, ShardMetrics, StageClock};
use crate::types::{Monotonic, ShardId};

const SHARD: ShardId = ShardId(0);

fn ms(ms: u64) -> Monotonic {
    Monotonic(ms * 1_000_000)
}

/// Returns the clock of a Produce request with these microseconds.
fn clock(metrics: &ShardMetrics, stages: &[(RequestStage, u64)]) -> StageClock {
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
        own: None,
        owner: None,
        has_other_owner: false,
        behind_us: 0,
        previous: None,
        deferred_read_us: 0,
    }
}

fn kept(clock: &StageClock) -> Arc<Kept> {
    Arc::new(Kept {
        delay_us: clock.delay_us(),
        finished_at: 0,
        peer: ([127, 0, 0, 1], 1).into(),
        client_id: "client".into(),
        shard: SHARD,
        owner: SHARD,
        clock: *clock,
        diagnosis: diagnose(&evidence(clock)),
        activity: None,
        owner_activity: None,
    })
}

#[test]
fn the_slowest_of_each_minute_are_kept_and_a_long_poll_is_not_slow() {
    let (metrics, mut minutes) = (ShardMetrics::new(), Minutes::default());
    let mut offer = |now, wait_us, send_us| {
        let stages = [
            (RequestStage::WaitRecords, wait_us),
            (RequestStage::Send, send_us),
        ];
        let clock = clock(&metrics, &stages);
        let (minute, _) = minutes.current(Monotonic(now));
        minute.offer(clock.delay_us(), || kept(&clock));
    };
    let mut times: Vec<u64> = (1..=100).collect();
    fastrand::Rng::with_seed(1).shuffle(&mut times);
    for time in times {
        offer(0, (100 - time) * 5000, time);
    }
    offer(MINUTE_NS, 0, 7);
    let delays = |now| {
        let recent = minutes.recent(Monotonic(now));
        let mut delays: Vec<_> = recent.iter().map(|it| it.delay_us).collect();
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
            let clock = clock(
                &metrics,
                &[(RequestStage::Write, write), (RequestStage::Flush, flush)],
            );
            shards[usize::from(random.u8(..8) == 0)].record(&clock, || kept(&clock));
            delays.push(write + flush);
        }
        delays.sort_unstable_by(|a, b| b.cmp(a));
        let reporter = Reporter {
            node_id: 1,
            topic_name: &|_| None,
            disks: [].into(),
            delays: Vec::new(),
        };
        let profile = summarize(&reporter, Duration::ZERO, &shards);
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

/// The milliseconds on the CPU, descheduled, in the longest descheduling, and stalled.
fn core([cpu, descheduled, longest, stall]: [u64; 4]) -> Meanwhile {
    Meanwhile {
        activity: Activity {
            cpu_us: Some(cpu * 1000),
            descheduled_us: Some(descheduled * 1000),
            stall_us: stall * 1000,
            requests: 5,
            ..Activity::default()
        },
        longest_descheduled_us: longest * 1000,
        had_admission_wait: false,
    }
}

#[test]
fn a_stage_of_100_ms_gets_its_cause_from_the_shards_activity() {
    for (stage, times, cause) in [
        (RequestStage::Flush, [1, 0, 0, 0], Cause::SlowFlush),
        // Polling for work keeps a shard on the CPU while the disk is slow.
        (RequestStage::Flush, [100, 0, 0, 0], Cause::SlowFlush),
        // Many short time slices of another process do not explain one long flush.
        (RequestStage::Flush, [40, 60, 3, 0], Cause::SlowFlush),
        (RequestStage::Flush, [1, 90, 45, 80], Cause::CpuHog),
        (RequestStage::Flush, [95, 0, 0, 80], Cause::BusyCore),
        (RequestStage::Flush, [1, 0, 0, 80], Cause::StalledCore),
        (RequestStage::Validate, [40, 60, 3, 0], Cause::CpuHog),
        (RequestStage::Validate, [100, 0, 0, 80], Cause::SlowHandler),
        (RequestStage::Enqueue, [100, 0, 0, 0], Cause::BusyCore),
        (RequestStage::Enqueue, [1, 0, 0, 0], Cause::StalledCore),
        (RequestStage::Admit, [1, 0, 0, 0], Cause::RequestMemory),
        (RequestStage::Send, [100, 0, 0, 0], Cause::SlowClient),
    ] {
        let clock = clock(&ShardMetrics::new(), &[(stage, 100_000)]);
        let own = core(times);
        let diagnosis = diagnose(&Evidence {
            own: Some(&own),
            ..evidence(&clock)
        });
        assert_eq!(diagnosis.cause, cause, "{stage:?} {times:?}");
    }
}

#[test]
fn a_request_below_a_millisecond_has_no_cause() {
    for (us, cause) in [(128, Cause::NotSlow), (1000, Cause::SlowFlush)] {
        let clock = clock(&ShardMetrics::new(), &[(RequestStage::Flush, us)]);
        assert_eq!(diagnose(&evidence(&clock)).cause, cause);
    }
}

#[test]
fn a_wait_for_the_store_is_a_delay_and_a_longer_wait_for_records_is_not() {
    let metrics = ShardMetrics::new();
    let mut clock = clock(&metrics, &[(RequestStage::ReadMemory, 2000)]);
    clock.end_stage(&metrics, RequestStage::ReadRemote, ms(102));
    clock.end_stage(&metrics, RequestStage::WaitRecords, ms(500));
    assert_eq!(clock.delay_us(), 102_000);
    assert_eq!(clock.delay_span(), ms(0)..ms(102));
    assert_eq!(
        explain(&kept(&clock), None),
        "The request waited 100.0 ms for records from the remote store."
    );
    for (times, cause) in [
        ([40, 60, 3, 0], Cause::Remote),
        ([1, 0, 0, 80], Cause::StalledCore),
    ] {
        let own = core(times);
        let diagnosis = diagnose(&Evidence {
            own: Some(&own),
            ..evidence(&clock)
        });
        assert_eq!(diagnosis.cause, cause, "{times:?}");
    }
}

#[test]
fn only_the_shard_that_ran_the_stage_is_blamed() {
    let clock = clock(&ShardMetrics::new(), &[(RequestStage::Flush, 100_000)]);
    let (idle, hogged) = (core([1, 0, 0, 0]), core([1, 90, 90, 0]));
    let cause = |own, owner| {
        let evidence = Evidence {
            own: Some(own),
            owner: Some(owner),
            has_other_owner: true,
            ..evidence(&clock)
        };
        diagnose(&evidence).cause
    };
    assert_eq!(cause(&hogged, &idle), Cause::SlowFlush);
    assert_eq!(cause(&idle, &hogged), Cause::CpuHog);
}

#[test]
fn a_queued_request_inherits_a_cause_only_if_that_explains_its_wait() {
    let metrics = ShardMetrics::new();
    let flush = |us| diagnose(&evidence(&clock(&metrics, &[(RequestStage::Flush, us)])));
    let queued = clock(&metrics, &[(RequestStage::ReplyQueue, 100_000)]);
    let cause = |previous: Option<Diagnosis>| {
        let evidence = Evidence {
            behind_us: 100_000,
            previous,
            ..evidence(&queued)
        };
        diagnose(&evidence).cause
    };
    assert_eq!(cause(Some(flush(100_000))), Cause::SlowFlush);
    assert_eq!(cause(Some(flush(100))), Cause::EarlierRequest);
    assert_eq!(cause(None), Cause::EarlierRequest);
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
