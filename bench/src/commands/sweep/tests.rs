use std::ops::ControlFlow;

use clap::Parser;
use ringlog_broker::profile::Resource;

use super::report::{Step, SweepReport, Verdict, Workload, WorkloadResult};
use super::scales;
use super::search::{End, GROWTH, Limits, PRECISION, Search};
use super::sizing::{ModeResult, Outcome, Shortage, SizingReport};
use crate::commands::cli::{Cli, Command};
use crate::load::end_to_end::EndToEndReport;
use crate::output::report::ProduceReport;
use crate::output::report::shape::{ShapeReport, ShapeSettings};

const BOUND_US: f64 = 20_000.0;
const LIMITS: Limits = Limits {
    min_rate: 100,
    max_rate: u64::MAX,
    step_count_max: 12,
    growth: GROWTH,
};

/// The report of a broker that takes `capacity` records per second, with this p99.
fn run(offered: u64, capacity: f64, p99_us: f64) -> ProduceReport {
    let mut run = ProduceReport::default();
    run.rate.records_per_s = capacity.min(offered as f64);
    run.record_us.p99 = p99_us;
    run
}

fn sweep(
    first: u64,
    limits: Limits,
    mut model: impl FnMut(u64) -> ProduceReport,
) -> WorkloadResult {
    let mut search = Search::new(first, limits);
    let mut result = WorkloadResult::new(Workload {
        partitions: 1,
        record_size: 100,
        producers: 1,
        class: None,
    });
    result.ended_by = loop {
        let rate = match search.next_rate() {
            Ok(rate) => rate,
            Err(end) => break end,
        };
        assert!((limits.min_rate..=limits.max_rate).contains(&rate));
        assert!(result.steps.iter().all(|it| it.offered_per_s != rate));
        assert!(result.steps.len() < limits.step_count_max as usize);
        let run = model(rate);
        let step = Step::new(rate, &run, BOUND_US);
        search.record(rate, step.verdict == Verdict::Passed);
        result.add(step, run);
    };
    result
}

fn assert_finds(result: &WorkloadResult, limit: f64) {
    let found = result.highest.unwrap().offered_per_s as f64;
    assert_eq!(result.ended_by, End::Converged, "{result:?}");
    assert!(
        found <= limit && limit <= found * PRECISION,
        "{found} for {limit}"
    );
    let run = result.run.as_ref().unwrap();
    assert_eq!(
        run.rate.records_per_s,
        result.highest.unwrap().records_per_s
    );
}

#[test]
fn the_search_finds_where_a_queue_reaches_the_bound() {
    for capacity in [50_000.0, 420_000.0, 9e6] {
        for idle_us in [100.0, 5_000.0, 15_000.0, 19_500.0] {
            // An M/M/1 queue: latency grows as 1 / (1 - utilization).
            let p99 = |rate| idle_us / (1.0 - rate as f64 / capacity).max(1e-9);
            for first in [0.7 * capacity, capacity, 1.3 * capacity] {
                let result = sweep(first as u64, LIMITS, |rate| run(rate, capacity, p99(rate)));
                assert_finds(&result, capacity * (1.0 - idle_us / BOUND_US));
            }
        }
    }
}

#[test]
fn the_search_finds_a_cliff() {
    for cliff in (0..30).map(|index| 150.0 * 1.3_f64.powi(index)) {
        let p99 = |rate| if rate as f64 <= cliff { 1e3 } else { 1e6 };
        let result = sweep(400_000, LIMITS, |rate| run(rate, 1e9, p99(rate)));
        assert_finds(&result, cliff);
        assert_eq!(result.cells()[8], "latency");
    }
}

#[test]
fn a_low_p99_does_not_count_if_the_rate_was_not_achieved() {
    let result = sweep(80_000, LIMITS, |rate| run(rate, 49_000.0, 1e3));
    assert_finds(&result, 50_000.0);
    assert_eq!(result.cells()[8], "throughput");

    let mut lagging = run(1000, 1000.0, 1e3);
    let mut read = EndToEndReport::default();
    read.consumed.records_per_s = 900.0;
    lagging.end_to_end = Some(read.clone());
    assert_eq!(
        Step::new(1000, &lagging, BOUND_US).verdict,
        Verdict::RateNotAchieved
    );
    (read.consumed.records_per_s, read.end_to_end_us.p99) = (1000.0, 2.0 * BOUND_US);
    lagging.end_to_end = Some(read);
    assert_eq!(
        Step::new(1000, &lagging, BOUND_US).verdict,
        Verdict::OverBound
    );
}

#[test]
fn the_search_ends_at_each_limit() {
    let slow = sweep(1_000_000, LIMITS, |rate| run(rate, 1e9, 1e6));
    assert_eq!((slow.ended_by, slow.steps.len()), (End::MinRate, 6));
    assert!(slow.highest.is_none() && slow.run.is_some());
    let fast = |rate| run(rate, 1e9, 1.0);
    assert_eq!(sweep(0, LIMITS, fast).ended_by, End::MaxSteps);
    let limits = Limits {
        max_rate: 1500,
        ..LIMITS
    };
    let capped = sweep(1000, limits, fast);
    assert_eq!(capped.ended_by, End::MaxRate);
    assert_eq!(capped.highest.unwrap().offered_per_s, 1500);
}

#[test]
fn with_random_results_the_response_is_the_highest_rate_that_passed() {
    let limits = Limits {
        min_rate: 1,
        ..LIMITS
    };
    // Each bit of `outcomes` decides one step.
    for (first, mut outcomes) in (0..1_u32 << 10).flat_map(|bits| [(7, bits), (90_000, bits)]) {
        let result = sweep(first, limits, |rate| {
            let p99_us = f64::from(outcomes & 1) * 1e6;
            outcomes >>= 1;
            run(rate, 1e9, p99_us)
        });
        let passed = result
            .steps
            .iter()
            .filter(|it| it.verdict == Verdict::Passed);
        let highest = passed.map(|it| it.offered_per_s).max();
        assert_eq!(result.highest.map(|it| it.offered_per_s), highest);
    }
}

/// The report of a replay whose producers achieved this share.
fn replay(scale: f64, achieved_share: f64, p99_us: f64) -> ProduceReport {
    let mut run = run(1000, 1e9, p99_us);
    run.record_us.count = 1;
    run.settings.rate = Some(1000);
    run.settings.shape = Some(ShapeSettings {
        scale,
        length_s: 5.0,
        ..ShapeSettings::default()
    });
    run.shape = Some(ShapeReport {
        file: "a.json".to_owned(),
        recording_s: 60.0,
        achieved_share,
        ..ShapeReport::default()
    });
    run
}

fn sweep_scales(scale_max: Option<f64>, limit: f64) -> WorkloadResult {
    let mut search = scales::search(scale_max, None);
    let mut result = WorkloadResult::new(Workload::of_replay(&ProduceReport::default()));
    result.ended_by = loop {
        let rate = match search.next_rate() {
            Ok(rate) => rate,
            Err(end) => break end,
        };
        let scale = scales::scale_of(rate);
        let run = replay(scale, 1.0, if scale <= limit { 1e3 } else { 1e6 });
        let step = Step::of_replay(&run, BOUND_US);
        search.record(rate, step.verdict == Verdict::Passed);
        result.add(step, run);
    };
    result
}

#[test]
fn the_default_steps_find_any_scale() {
    for limit in (0..50).map(|index| 0.025 * 1.3_f64.powi(index)) {
        let result = sweep_scales(None, limit);
        let found = result.highest.unwrap().scale.unwrap();
        assert_eq!(result.ended_by, End::Converged, "{limit}");
        assert!(found <= limit && limit <= found * PRECISION, "{limit}");
    }
    for (scale_max, limit, words) in [
        (None, 8.1, "carries 8"),
        (Some(2.5), 8.1, "carries at least 2.5"),
        (Some(0.002), 8.1, "carries at least 0.002"),
        (None, 0.0, "does not carry 0.01"),
    ] {
        let expected = format!("this host {words} times your peak (the busiest 5 s of a.json)");
        assert_eq!(sweep_scales(scale_max, limit).scale_text(), Some(expected));
    }
}

#[test]
fn a_replay_passes_only_if_its_records_were_sent_and_read_in_time() {
    let mut empty = replay(1.0, 1.0, 0.0);
    empty.record_us.count = 0;
    let mut unread = replay(1.0, 1.0, 1e3);
    unread.end_to_end = Some(EndToEndReport {
        end_to_end_us: unread.record_us,
        lag_records: 500,
        catch_up_s: 2.0,
        ..EndToEndReport::default()
    });
    for run in [replay(1.0, 0.9, 1e3), empty, unread] {
        let verdict = Step::of_replay(&run, BOUND_US).verdict;
        assert_eq!(verdict, Verdict::RateNotAchieved);
    }
}

#[test]
fn the_bound_of_a_replay_also_applies_to_topics_without_a_group() {
    for (record_us, end_to_end_us) in [(1e6, 1e3), (1e3, 1e6)] {
        let mut run = replay(1.0, 1.0, record_us);
        let mut read = EndToEndReport::default();
        read.end_to_end_us.count = 1;
        read.end_to_end_us.p99 = end_to_end_us;
        run.end_to_end = Some(read);
        assert_eq!(Step::of_replay(&run, BOUND_US).verdict, Verdict::OverBound);
    }
}

#[test]
fn the_lists_are_combined_and_checked() {
    let workloads = |options: &str| {
        let cli = Cli::parse_from(format!("bench sweep {options}").split(' '));
        let Command::Sweep(args) = cli.command else {
            panic!("not a sweep");
        };
        args.workloads()
    };
    let grid = workloads("--partitions 1,8 --record-size 100,200,300 --connections 1,4").unwrap();
    assert_eq!(grid.len(), 12);
    assert_eq!(grid[11].to_string(), "8 partitions, 300 B, 4 producers");
    let modes = workloads("--rate 5 --partitions 8 --producers 2 --class k,p").unwrap();
    let name = |mode| format!("{mode}, 8 partitions, 1024 B, 2 producers");
    let names = Vec::from_iter(modes.iter().map(ToString::to_string));
    assert_eq!(names, ["kill-safe", "power-safe"].map(name));
    for (options, words) in [
        ("--max-rate 50", "below --min-rate 100"),
        ("--max-rate 1MB/s --min-rate 2k", "below --min-rate 2000"),
        ("--rate 2MB/s --max-rate 1k", "below --rate"),
        ("--rate 1k --partitions 1,2", "one number each"),
        ("--rate 1k --class p,k,p", "power-safe twice"),
        ("--class p,k", "need --rate"),
        ("--groups 2 --record-size 30", "at least 36"),
        ("--seconds 0", "above 0"),
        ("--consumers 1 --record-size 100,30", "at least 36"),
        (
            "--partitions 1,2,3,4,5,6,7,8,9 --producers 1,2,3,4,5,6,7,8",
            "72 workloads",
        ),
    ] {
        let error = workloads(options).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn every_group_must_read_at_the_offered_rate() {
    for (consumed_per_s, verdict) in [
        (3000.0, Verdict::Passed),
        (2000.0, Verdict::RateNotAchieved),
    ] {
        let mut run = run(1000, 1000.0, 1e3);
        let read = run.end_to_end.insert(EndToEndReport::default());
        read.groups = 3;
        read.consumed.records_per_s = consumed_per_s;
        assert_eq!(Step::new(1000, &run, BOUND_US).verdict, verdict);
    }
}

/// Sizes 10,000 records/s on a broker that meets the bound up to `limit`. From `used_up_from`, a
/// core is busy: that of a producer, or else that of a shard.
fn size(limit: u64, used_up_from: u64, is_producer: bool) -> WorkloadResult {
    let limits = Limits {
        growth: 2.0,
        ..LIMITS
    };
    let model = |rate| {
        let mut run = run(rate, 1e9, if rate <= limit { 1e3 } else { 1e6 });
        run.settings.rate = Some(rate);
        run.rate.elapsed_s = 5.0;
        run.rate.records = 5 * rate;
        let share = if rate >= used_up_from { 0.99 } else { 0.3 };
        if is_producer {
            run.busiest_threads.producer_share = share;
        } else {
            run.busiest_threads.shard_share = Some(share);
        }
        run
    };
    let mut result = sweep(10_000, limits, model);
    let measure = |rate| Ok(ControlFlow::Continue(shortage(rate, &model(rate))));
    let reason = Shortage::probe(&mut result.shortages, u64::MAX, measure);
    assert_eq!(reason.unwrap(), None);
    result
}

fn shortage(rate: u64, run: &ProduceReport) -> Shortage {
    Shortage::of(&Step::new(rate, run, BOUND_US), run)
}

#[test]
fn the_search_for_a_resource_says_why_it_ended_early() {
    let slow = |rate| shortage(rate, &run(rate, 1e9, 1e6));
    let too_high = "the next run would exceed --max-rate";
    for (rate_max, invalid_from, run_count, reason) in [
        (16_000, u64::MAX, 4, None),
        (15_999, u64::MAX, 3, Some(too_high)),
        (1000, u64::MAX, 0, Some(too_high)),
        (u64::MAX, 4000, 1, Some("steal time")),
    ] {
        let mut all = vec![slow(1000)];
        let found = Shortage::probe(&mut all, rate_max, |rate| {
            assert!(rate <= rate_max);
            Ok(if rate < invalid_from {
                ControlFlow::Continue(slow(rate))
            } else {
                ControlFlow::Break("steal time".to_owned())
            })
        });
        assert_eq!(found.unwrap().as_deref(), reason);
        assert_eq!(all.len(), 1 + run_count);
    }
}

#[test]
fn a_resource_is_named_only_if_a_run_above_the_limit_used_it_up() {
    use Outcome::{Fails, Passes, Undecided};
    use Resource::{ClientCores, Shard, Unknown};
    for (limit, used_up_from, is_producer, expected) in [
        (30_000, 25_000, false, (Passes, Shard, false)),
        (30_000, 40_000, false, (Passes, Shard, false)),
        (30_000, 300_000, false, (Passes, Shard, false)),
        (30_000, 600_000, false, (Passes, Unknown, false)),
        (30_000, u64::MAX, false, (Passes, Unknown, false)),
        (30_000, 25_000, true, (Passes, ClientCores, true)),
        (30_000, 40_000, true, (Passes, Unknown, false)),
        (6000, 5000, false, (Fails, Shard, false)),
        (1000, 10_000, false, (Fails, Shard, false)),
        (6000, 5000, true, (Undecided, ClientCores, true)),
    ] {
        let result = ModeResult::of(&size(limit, used_up_from, is_producer));
        let resource = result.runs_out.as_ref().unwrap().resource;
        let found = (result.outcome, resource, result.headroom_is_lower_bound);
        assert_eq!(found, expected, "{result:?}");
        let share = 10_000.0 * result.headroom.unwrap() / limit as f64;
        assert!((1.0 / PRECISION..1.001).contains(&share), "{result:?}");
    }
}

#[test]
fn the_text_of_a_sizing_has_at_most_twelve_lines() {
    let mut report = SweepReport::new(BOUND_US, 5.0);
    report.results = vec![size(20_000, 0, false), size(0, u64::MAX, false)];
    report.invalid = vec!["steal\ntime".to_owned()];
    report.warnings = vec!["a warning".to_owned(); 9];
    let text = SizingReport::new(report, 10_000).to_string();
    assert!(
        text.starts_with("INVALID") && text.split('\n').count() == 12,
        "{text}"
    );
    for part in [
        "(6 more with --json",
        "PASSES with a p99 of 1 ms; headroom 2x (2 MB/s)",
        "the core of a shard: 99 % busy",
        "FAILS with a p99 of 1 s; no rate passed",
        "at 0.01 MB/s, unknown;",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
}
