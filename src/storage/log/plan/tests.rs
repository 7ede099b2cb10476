use std::time::Duration;

use ringlog_base::types::Monotonic;
use ringlog_runtime::io::Transfers;
use ringlog_runtime::io::sim::Random;

use super::estimate::Estimate;
use super::pausing::Pausing;
use super::*;

const MS: Duration = Duration::from_millis(1);
const KIB: u64 = 1024;

const GP3: RoundPlan = RoundPlan {
    bandwidth: 125e6,
    break_even_size: 42 * KIB,
    lacks_operations: true,
    has_pauses: true,
    round_trip: MS,
};

/// Returns a sample of a saturated disk whose transfers have `size` bytes.
fn saturated(bandwidth: f64, break_even_size: u64, size: u64) -> Transfers {
    let rate = bandwidth / size.max(break_even_size) as f64;
    let operation_count = (rate * SAMPLE_TIME.as_secs_f64()) as u64;
    Transfers {
        operation_count,
        size: operation_count * size,
        queued_size: operation_count * size,
        size_seconds: (operation_count * size) as f64 * 0.01,
        read_size: 0,
    }
}

#[test]
fn noisy_samples_of_mixed_sizes_show_the_break_even_size() {
    for (seed, break_even_kib) in (0..30).zip([12, 42, 150].into_iter().cycle()) {
        let mut random = Random::stream(seed, "estimate", 0);
        let mut estimate = Estimate::new(StatedLimits::default());
        for _ in 0..100 {
            let size = (4 * KIB) << random.below(7);
            for _ in 0..4 {
                let bandwidth = 125e6 * (0.9 + 0.2 * random.fraction());
                let sample = saturated(bandwidth, break_even_kib * KIB, size);
                estimate.add_saturated(sample, SAMPLE_TIME);
            }
        }
        let error = estimate.break_even_size() / (break_even_kib * KIB) as f64;
        assert!((0.7..1.42).contains(&error), "seed {seed}: {error}");
    }
}

#[test]
fn a_wrong_break_even_size_does_not_confirm_itself() {
    // The plan's transfers have 24 KiB without the journal, and 40 KiB with it.
    for (break_even_kib, expected_kib) in [(5, 24), (42, 40)] {
        let mut estimate = Estimate::new(StatedLimits::default());
        let mut size = 40;
        let sizes = (0..1000).map(|_| {
            let is_short = ((size * KIB) as f64) < estimate.break_even_size();
            size = if is_short { 40 } else { 24 };
            let sample = saturated(125e6, break_even_kib * KIB, size * KIB);
            (0..4).for_each(|_| estimate.add_saturated(sample, SAMPLE_TIME));
            size
        });
        let right_count = sizes.filter(|it| *it == expected_kib).count();
        assert!(right_count > 900, "{break_even_kib} KiB: {right_count}");
    }
}

#[test]
fn the_small_writes_of_new_topics_leave_no_break_even_size_that_rules_out_the_journal() {
    let mut estimate = Estimate::new(StatedLimits::default());
    let sizes = (0..1000).map(|index| {
        // Batches of 16 KiB take the journal only if they cost less twice than one operation does.
        let is_journaled = index > 20 && estimate.break_even_size() > (32 * KIB) as f64;
        let size = if is_journaled { 44 } else { 16 };
        let sample = saturated(125e6, 42 * KIB, size * KIB);
        (0..4).for_each(|_| estimate.add_saturated(sample, SAMPLE_TIME));
        size
    });
    assert!(sizes.filter(|it| *it == 44).count() > 900);
}

#[test]
fn the_file_systems_own_operations_do_not_rule_out_the_journal() {
    let mut estimate = Estimate::new(StatedLimits::default());
    let sizes = (0..40).map(|index| {
        // The first writes of new files take two operations each, unlike those that created them.
        let (count, size) = match index {
            0 => (2200, 19),
            _ if estimate.break_even_size() > (32 * KIB) as f64 => (1500, 52),
            _ => (1500, 28),
        };
        let sample = Transfers {
            operation_count: count,
            size: count * size * KIB,
            ..Transfers::default()
        };
        estimate.add_saturated(sample, Duration::from_secs(1));
        size
    });
    let journaled_count = sizes.filter(|it| *it == 52).count();
    assert!(journaled_count >= 20, "{journaled_count}");
}

#[test]
fn rounds_end_early_if_no_batch_would_be_written_twice() {
    let full = saturated(125e6, 42 * KIB, 256 * KIB);
    for (routed_share, has_rounds) in [(0, false), (1, true)] {
        let planner = &mut Planner::new(StatedLimits::default());
        assert!(run(planner, 10, 125e6, full).rounds.is_some());
        let size = full.size * 3 / 4;
        let mut traffic = Traffic {
            batch_size: size / (1 + routed_share),
            routed_size: size / 2 * routed_share,
            ..Traffic::default()
        };
        (traffic.transfers.size, traffic.transfers.queued_size) = (size, size / 4);
        (0..100).for_each(|_| planner.step(traffic, SAMPLE_TIME, SAMPLE_TIME, MS));
        assert_eq!(planner.plan().rounds.is_some(), has_rounds);
    }
}

/// Adds `count` samples in which `rate` bytes a second arrive, and the disk does `transfers`.
fn run(planner: &mut Planner, count: usize, rate: f64, transfers: Transfers) -> Plan {
    let size = (rate * SAMPLE_TIME.as_secs_f64()) as u64;
    let traffic = Traffic {
        transfers,
        batch_size: size,
        routed_size: size,
        is_ring_full: false,
    };
    (0..count).for_each(|_| planner.step(traffic, SAMPLE_TIME, SAMPLE_TIME, MS / 10));
    planner.plan()
}

#[test]
fn rounds_last_while_the_disk_could_not_write_the_load_twice() {
    let planner = &mut Planner::new(StatedLimits::default());
    let full = saturated(125e6, 42 * KIB, 256 * KIB);
    let unqueued = Transfers {
        queued_size: 0,
        ..full
    };
    assert_eq!(run(planner, 100, 1e9, unqueued).rounds, None);
    assert_eq!(run(planner, 10, 30e6, full).rounds, None);
    assert!(run(planner, 1, 62e6, full).rounds.is_some());
    assert!(run(planner, 100, 0.0, full).rounds.is_some());
    let calm = Transfers {
        queued_size: full.size / 4,
        ..full
    };
    assert!(run(planner, 100, 50e6, calm).rounds.is_some());
    assert_eq!(run(planner, 5, 30e6, calm).rounds, None);

    // The disk gets faster, but a producer that waits for each round sends no more.
    assert!(run(planner, 10, 115e6, full).rounds.is_some());
    assert_eq!(run(planner, 15, 115e6, unqueued).rounds, None);
}

#[test]
fn rounds_that_fill_the_disk_without_a_queue_are_rarely_left() {
    let planner = &mut Planner::new(StatedLimits::default());
    let full = saturated(125e6, 42 * KIB, 64 * KIB);
    let unqueued = Transfers {
        queued_size: 0,
        ..full
    };
    let mut plan = run(planner, 10, 62e6, full);
    let plans = (0..1000).map(|_| {
        plan = match plan.rounds {
            Some(_) => run(planner, 1, 110e6, unqueued),
            None => run(planner, 1, 62e6, full),
        };
        plan
    });
    let left_count = plans.filter(|it| it.rounds.is_none()).count();
    assert!((1..20).contains(&left_count), "{left_count}");
}

#[test]
fn a_disk_with_slow_flushes_has_rounds_only_if_its_bandwidth_is_stated() {
    let full = saturated(125e6, 42 * KIB, 64 * KIB);
    for (flush_times, bytes_per_second, has_rounds) in [
        ([2 * MS, 9 * MS], None, false),
        ([MS / 2, 9 * MS], None, true),
        ([2 * MS, 9 * MS], Some(125e6), true),
    ] {
        let planner = &mut Planner::new(StatedLimits {
            bytes_per_second,
            ..StatedLimits::default()
        });
        for time in flush_times {
            planner.add_flush_time(time);
        }
        assert_eq!(run(planner, 10, 62e6, full).rounds.is_some(), has_rounds);
    }
}

#[test]
fn large_batches_take_the_journal_after_a_light_load_but_not_after_none() {
    let planner = &mut Planner::new(StatedLimits::default());
    let (light, heavy) = (Transfers::default(), saturated(125e6, 0, 256 * KIB));
    assert_eq!(run(planner, 100, 0.0, light).route, Route::Medium);
    assert_eq!(run(planner, 5, 5e6, light).route, Route::Large);
    assert_eq!(run(planner, 1, 100e6, heavy).route, Route::Medium);
    assert_eq!(run(planner, 100, 0.0, light).route, Route::Medium);
}

#[test]
fn the_report_follows_the_disk_unless_its_limits_are_stated() {
    let stated = StatedLimits {
        bytes_per_second: Some(100e6),
        operations_per_second: Some(20_000.0),
    };
    let mut planners = [StatedLimits::default(), stated].map(Planner::new);
    assert_eq!(planners[0].report(), Default::default());
    for bandwidth in [125e6, 62e6, 250e6] {
        let [measured, stated] = planners.each_mut().map(|planner| {
            let sample = saturated(bandwidth, 42 * KIB, 64 * KIB);
            run(planner, 40, bandwidth / 2.0, sample);
            planner.report()
        });
        assert!((measured.bytes_per_second / bandwidth - 1.0).abs() < 0.03);
        assert!(measured.busy_ratio > 0.97 && (measured.write_amplification - 2.0).abs() < 0.1);
        let limits = [stated.bytes_per_second, stated.operations_per_second];
        assert_eq!(limits.map(|it| it as u64), [100_000_000, 20_000]);
    }
}

#[test]
fn each_log_takes_its_cheaper_lane() {
    let due = |new_kib, write_kib| Waiting {
        new_size: new_kib * KIB,
        write_size: write_kib * KIB,
        is_queued: false,
        is_due: true,
        is_journal_free: false,
    };
    let early = |waiting| Waiting {
        is_due: false,
        ..waiting
    };
    let free = |waiting| Waiting {
        is_journal_free: true,
        ..waiting
    };
    let queued = Waiting {
        is_queued: true,
        ..early(due(1, 20))
    };
    for (waiting, expected) in [
        (early(due(64, 64)), Lane::NextRound),
        (early(due(128, 128)), Lane::Segment),
        (queued, Lane::Segment),
        (due(16, 16), Lane::Journal),
        (due(16, 32), Lane::Segment),
        (due(32, 32), Lane::Segment),
        (due(2, 60), Lane::Journal),
        (free(due(64, 64)), Lane::Journal),
        (free(due(128, 128)), Lane::Segment),
    ] {
        assert_eq!(GP3.lane(waiting), expected, "{waiting:?}");
    }
    let spare_operations = RoundPlan {
        lacks_operations: false,
        ..GP3
    };
    assert_eq!(spare_operations.lane(due(16, 16)), Lane::Segment);
    assert_eq!(spare_operations.lane(due(2, 2)), Lane::Journal);
}

#[test]
fn thousands_of_slow_logs_leave_the_quiet_lane_to_small_batches() {
    let (mut lane, mut passed_size) = (QuietLane::default(), 0);
    for millis in 1..=1000 {
        let now = Monotonic(0) + MS * millis;
        let passed = (0..8).filter(|_| lane.take(now, 125e6, 16 * KIB));
        passed_size += passed.count() as u64 * 16 * KIB;
        assert!(lane.take(now, 125e6, 200));
    }
    assert!((1_500_000..2_000_000).contains(&passed_size));
}

#[test]
fn pauses_are_on_nearly_always_or_nearly_never() {
    for (paused_size, expected) in [(130, 95..=100), (100, 95..=100), (80, 0..=5)] {
        let mut pausing = Pausing::new();
        let paused = (0..2000).filter(|_| {
            let is_on = pausing.is_on();
            pausing.add(if is_on { paused_size } else { 100 }, SAMPLE_TIME);
            is_on
        });
        let percent = paused.count() / 20;
        assert!(expected.contains(&percent), "{paused_size}: {percent}");
    }
}

#[test]
fn a_round_ends_with_its_last_writer_and_pauses_until_its_bytes_return() {
    let at = |millis| Monotonic(0) + MS * millis;
    let part = Part {
        size: 500,
        wants_pause: true,
    };
    let mut rounds = Rounds::default();
    assert_eq!([0, 0].map(|it| rounds.join(at(1), it)), [Ok(1), Ok(1)]);
    assert!(!rounds.leave(at(20), 1, part));
    assert!(!rounds.arrived(200));
    assert_eq!(rounds.join(at(21), 1), Err(at(1) + ROUND_TIME_MAX));
    assert!(rounds.leave(at(40), 1, part));
    // What arrived during the round is not its producers' return.
    assert!(!rounds.arrived(800));
    assert_eq!(rounds.join(at(41), 1), Err(at(50)));
    assert!(rounds.arrived(75));
    assert_eq!(rounds.join(at(42), 1), Ok(2));

    // A round of a millisecond has no pause.
    assert!(rounds.leave(at(43), 2, part));
    assert_eq!([2, 1].map(|it| rounds.join(at(43), it)), [Ok(3), Ok(3)]);

    // A writer that hangs holds back the other for a limited time, and ends no later round.
    assert!(!rounds.leave(at(44), 3, part));
    assert_eq!(rounds.join(at(43) + ROUND_TIME_MAX, 3), Ok(4));
    assert!(!rounds.leave(at(2000), 3, part));
    assert!(rounds.leave(at(2001), 4, part));

    // A round that has queued no log waits for nearly all of its bytes.
    assert_eq!(rounds.join(at(3000), 4), Ok(5));
    assert!(rounds.leave(at(3008), 5, part));
    assert_eq!([480, 10].map(|it| rounds.arrived(it)), [false, true]);
}
