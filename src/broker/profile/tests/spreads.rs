//! Tests the causes that separate the tail from the median, and when they raise an alarm.

use std::time::Duration;

use ringlog_protocol::metrics::{ShardMetrics, Stage};
use serde_json::json;

use super::{clock, kept, reporter};
use crate::profile::window::{WindowPart, summarize};
use crate::profile::{Cause, Event, Picture, Verdict, Waits};

/// Takes groups of requests: their count, and their microseconds in `flush` and in `admit`.
fn verdict(groups: &[(usize, u64, u64)]) -> Verdict {
    let (metrics, mut shards) = (ShardMetrics::new(), <[WindowPart; 2]>::default());
    let mut random = fastrand::Rng::with_seed(1);
    let mut all = Vec::from_iter(groups.iter().flat_map(|it| vec![(it.1, it.2); it.0]));
    random.shuffle(&mut all);
    for (flush_us, admit_us) in all {
        let stages = [(Stage::Admit, admit_us), (Stage::Flush, flush_us)];
        let (clock, shard) = (clock(&metrics, &stages), &mut shards[random.usize(..2)]);
        shard.record(&clock, || kept(&clock));
        shard.add_latency(0, clock.latency_us(), || kept(&clock));
    }
    let profile = summarize(&reporter(Vec::new()), Duration::ZERO, &shards);
    Waits::of_profiles([&profile]).verdict()
}

#[test]
fn the_tail_is_explained_by_what_it_adds_to_the_median() {
    let verdict = verdict(&[(4900, 8000, 0), (90, 12_000, 7000), (10, 40_000, 0)]);
    let expected = [
        "Main cause: request memory on node 1, for 64 % of what Produce's p99 of 19.0 ms adds to \
         its median of 8.00 ms.",
        &format!("What to do: {}", Cause::RequestMemory.advice()),
        &format!(
            "Also: slow flush on node 1, in /data, for 100 % of what Produce's p99.9 of 40.0 ms \
             adds to its median of 8.00 ms. {}",
            Cause::SlowFlush.advice()
        ),
    ];
    assert_eq!(verdict.lines(), expected);
    assert!(!verdict.is_fault);
    assert_eq!(verdict.alarm.unwrap().origin.cause, Cause::RequestMemory);
}

#[test]
fn a_cause_is_named_once() {
    let lines = verdict(&[(4900, 1000, 0), (90, 20_000, 0), (10, 400_000, 0)]).lines();
    assert!(lines[0].starts_with("Main cause: slow flush"), "{lines:?}");
    assert_eq!(lines.len(), 2, "{lines:?}");
}

#[test]
fn a_calm_broker_gets_an_explanation_but_no_alarm() {
    for groups in [
        [(4900, 300, 0), (100, 300, 3000)],
        // A disk that is always slow, and one slow request among many.
        [(4900, 20_000, 0), (100, 20_000, 10_000)],
        [(4999, 300, 0), (1, 300, 50_000)],
        [(50, 300, 0), (50, 300, 0)],
    ] {
        let verdict = verdict(&groups);
        assert_eq!(verdict.alarm, None, "{groups:?}");
        let lines = verdict.lines();
        assert!(
            lines.len() == 1 && lines[0].starts_with("No fault"),
            "{lines:?}"
        );
        let is_explained = lines[0].contains("request memory on node 1, for 100 % of what");
        assert_eq!(is_explained, groups[1].0 == 100, "{lines:?}");
    }
}

#[test]
fn percentiles_are_within_an_eighth_of_the_sorted_latencies() {
    for seed in 0..5 {
        let mut random = fastrand::Rng::with_seed(seed);
        let draw = |_| match seed {
            0 => 4096,
            _ => (1000.0 / (1.0 - random.f64()).powf(0.2 * seed as f64)) as u64,
        };
        let mut times = Vec::from_iter((0..6000).map(draw));
        let groups = Vec::from_iter(times.iter().map(|it| (1, *it, 0)));
        let spread = verdict(&groups).spread.unwrap();
        times.sort_unstable();
        let levels = [&spread.median, &spread.tails[0], &spread.tails[1]];
        for (level, rank) in levels.into_iter().zip([3000, 5940, 5994]) {
            assert!(
                level.us.abs_diff(times[rank]) <= times[rank] / 8,
                "{seed}: {level:?}"
            );
        }
    }
}

#[test]
fn a_picture_orders_the_stages_and_survives_a_newer_brokers_events() {
    let events = json!([
        { "kind": "read", "work": "compaction", "at_us": -50, "us": 80, "count": 2, "bytes": 4096 },
        { "kind": "new", "shard": 1, "at_us": i64::MAX, "us": u64::MAX, "count": 1, "bytes": 0 },
    ]);
    let events: Vec<Event> = serde_json::from_value(events).unwrap();
    let stages = [("socket", 10), ("send", 5), ("replicate", 20)];
    let picture = Picture::new(stages.into_iter(), &events);
    let bars = picture.lanes[0].bars.iter();
    let starts = Vec::from_iter(bars.map(|it| (it.stage.as_str(), it.start_us)));
    assert_eq!(starts, [("socket", 50), ("replicate", 60), ("send", 80)]);
    let labels = picture
        .lanes
        .iter()
        .map(|it| format!("{} {}", it.label, it.summary));
    let expected = [
        "request 35 us",
        "disk reads: compaction 2×, 4 KiB",
        "shard 1 new 1×",
    ];
    assert_eq!(Vec::from_iter(labels), expected);
}

#[test]
fn a_picture_has_round_ticks_and_colours_its_events_by_cause() {
    let event = |kind: &str, work: Option<&str>| {
        json!({
            "kind": kind, "work": work, "at_us": -25_000, "us": 9, "count": 1, "bytes": 0,
        })
    };
    let events = json!([
        event("read", Some("compaction")),
        event("write", Some("compaction")),
        event("write", Some("records")),
        event("off_cpu", None),
    ]);
    let events: Vec<Event> = serde_json::from_value(events).unwrap();
    let mut picture = Picture::new([("flush", 70_000)].into_iter(), &events);
    let colours = picture.lanes.iter().map(|it| it.bars[0].stage.as_str());
    let expected = ["flush", "compaction", "compaction", "write", "off_cpu"];
    assert_eq!(Vec::from_iter(colours), expected);
    let ticks = picture.ticks(5);
    let labels = Vec::from_iter(ticks.iter().map(|it| it.label.as_str()));
    assert_eq!(labels, ["−20 ms", "0", "20 ms", "40 ms", "60 ms"]);
    assert_eq!(ticks[1].at_us, picture.lead_us);
    for us in [1, 999, u64::MAX] {
        picture.us = us;
        assert!(picture.ticks(5).len() <= 6, "{us}");
    }
}
