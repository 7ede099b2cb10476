use std::collections::BTreeSet;

use super::*;
use crate::records::payload::next_random;
use crate::shape::model::Shape;
use crate::shape::replay::ReplayRequest;
use crate::shape::tests::{Batch, Log};

const REQUEST: ReplayRequest = ReplayRequest {
    scale: 1.0,
    seconds: 10.0,
    warmup_s: 0.0,
    unknown_producers: 1,
    linger_ms: None,
    has_consumers: true,
    value_size_min: 28,
    producer_count_max: 4096,
};

/// Records ten seconds of skewed keys with a linger of 20 ms. Every fourth second is the busiest.
fn random_shape(seed: u64) -> Shape {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut below = |limit: usize| (next_random(&mut state) >> 32) as usize % limit;
    let (partitions, producers, burstiness) = (1 + below(12), 1 + below(3), 1 + below(8));
    let (skew, is_idempotent) = (below(3) as i32, below(2) == 0);
    let mut log = Log::new(partitions);
    for at_ms in (0..10_000).step_by(20) {
        let mut counts = vec![0; partitions];
        let factor = if at_ms / 1000 % 4 == 1 { burstiness } else { 1 };
        for _ in 0..8 * factor {
            let key = (below(1000) as f64 / 1e3).powi(1 + skew);
            counts[(key * partitions as f64) as usize] += 1;
        }
        for (partition, record_count) in counts.into_iter().enumerate().filter(|it| it.1 > 0) {
            log.write(Batch {
                partition,
                at_ms,
                fill_ms: 20,
                record_count,
                value_size: [30, 300][below(2)],
                producer_id: is_idempotent.then_some(at_ms / 20 % producers as i64),
                ..Batch::default()
            });
        }
    }
    log.shape()
}

fn bursts(replay: &Replay) -> Vec<Burst> {
    let producers = 0..replay.producer_count();
    Vec::from_iter(producers.flat_map(|producer| Schedule::new(replay, producer)))
}

#[track_caller]
fn assert_near(found: u64, expected: f64, tolerance: f64, what: &str) {
    let error = (found as f64 - expected).abs();
    assert!(error <= tolerance * expected, "{what}: {found}, {expected}");
}

#[test]
fn a_replay_has_the_recorded_rates_batches_and_skew_at_any_scale() {
    let mut single_count = 0;
    for seed in 0..16 {
        let shape = random_shape(seed);
        let (flow, scale) = (
            &shape.topics[0].flows[0],
            [0.5, 1.0, 3.5][seed as usize % 3],
        );
        let replay = Replay::new(&shape, &ReplayRequest { scale, ..REQUEST });
        let (mut by_second, mut total) = ([0; 10], BatchClass::default());
        let mut by_partition = vec![0; shape.topics[0].partitions];
        for burst in bursts(&replay) {
            by_second[burst.at.as_secs() as usize] += burst.record_count();
            let distinct = BTreeSet::from_iter(burst.batches.iter().map(|it| it.partition));
            assert_eq!(distinct.len(), burst.batches.len());
            for batch in burst.batches {
                let count = batch.record_count;
                by_partition[batch.partition] += count;
                total = total.plus([1, count, count * batch.value_size as u64].into());
            }
        }
        // With one producer, the recording has a request every 20 ms.
        if flow.producers == Some(1) {
            assert_near(bursts(&replay).len() as u64, 500.0 * scale, 0.15, "bursts");
            single_count += 1;
        }
        let (offered, what) = (replay.offered(), format!("seed {seed}"));
        assert_near(
            total.records,
            flow.total().records as f64 * scale,
            0.02,
            &what,
        );
        assert_near(total.records, offered.records, 0.02, &what);
        assert_near(total.batches, offered.batches, 0.03, &what);
        assert_near(total.value_bytes, offered.value_bytes, 0.05, &what);
        for (found, recorded) in by_partition.iter().zip(&flow.records_by_partition) {
            assert_near(*found, *recorded as f64 * scale, 0.1, &what);
        }
        for (found, recorded) in by_second.iter().zip(flow.records_by_interval.chunks(10)) {
            assert_near(
                *found,
                recorded.iter().sum::<u64>() as f64 * scale,
                0.1,
                &what,
            );
        }
    }
    assert!(single_count > 0);
}

/// One batch of ten records every 10 ms, to four partitions in turn; five times as many records in
/// the seventh second.
fn stepped_shape(producer_id: Option<i64>) -> Shape {
    let mut log = Log::new(4);
    for index in 0..1000 {
        log.write(Batch {
            partition: index % 4,
            at_ms: 10 * index as i64,
            fill_ms: 40,
            record_count: if index / 100 == 6 { 50 } else { 10 },
            value_size: 100,
            producer_id,
            ..Batch::default()
        });
    }
    log.shape()
}

fn record_count(shape: &Shape, request: ReplayRequest) -> u64 {
    let bursts = bursts(&Replay::new(shape, &request));
    bursts.iter().map(Burst::record_count).sum()
}

#[test]
fn a_short_run_replays_the_peak_and_a_long_one_repeats() {
    let shape = stepped_shape(None);
    let of = |seconds, warmup_s| ReplayRequest {
        seconds,
        warmup_s,
        ..REQUEST
    };
    assert_eq!(Replay::new(&shape, &of(1.0, 0.0)).window.start_s(), 6.0);
    assert_eq!(record_count(&shape, of(1.0, 0.0)), 5000);
    assert_eq!(record_count(&shape, of(0.05, 0.0)), 250);
    assert_eq!(record_count(&shape, of(1.0, 2.0)), 15_000);
    assert_eq!(record_count(&shape, of(22.0, 0.0)), 30_000);
    let replay = Replay::new(&shape, &of(22.0, 0.0));
    assert_near(30_000, replay.offered().records, 1e-9, "offered");
    let overdue_count = Schedule::new(&replay, 0).overdue_count(Duration::from_secs(7));
    assert_near(overdue_count, 11_000.0, 1e-3, "overdue");
}

#[test]
fn batches_share_a_request_only_with_a_linger_time() {
    for (producer_id, linger_ms, expected) in [
        (Some(1), None, 250.0),
        (Some(1), Some(0), 1000.0),
        (None, None, 1000.0),
        (None, Some(20), 500.0),
    ] {
        let request = ReplayRequest {
            linger_ms,
            ..REQUEST
        };
        let bursts = bursts(&Replay::new(&stepped_shape(producer_id), &request));
        assert_near(bursts.len() as u64, expected, 0.1, "bursts");
    }
}

#[test]
fn transactions_keep_their_size_and_the_last_one_ends() {
    let mut shape = stepped_shape(Some(1));
    shape.topics[0].flows[0].transactions = 70;
    for scale in [1.0, 2.5] {
        let bursts = bursts(&Replay::new(&shape, &ReplayRequest { scale, ..REQUEST }));
        let commits = bursts.iter().filter(|it| it.ends_transaction);
        assert_near(commits.count() as u64, 70.0 * scale, 0.03, "commits");
        assert!(bursts.last().unwrap().ends_transaction);
    }
}

#[test]
fn a_scale_beyond_the_producer_limit_keeps_its_rate() {
    let mut shape = stepped_shape(Some(1));
    shape.topics.push(shape.topics[0].clone());
    shape.topics[1].flows[0].producers = Some(3);
    shape.topics[1].groups = Some(2);
    let request = ReplayRequest {
        scale: 10.0,
        seconds: 1.0,
        producer_count_max: 22,
        ..REQUEST
    };
    let replay = Replay::new(&shape, &request);
    assert_eq!([0, 1].map(|it| replay.producers_of(it)), [0..5, 5..20]);
    assert_eq!(replay.wanted_producer_count, 40);
    assert_eq!(replay.group_topics, [0, 1, 1]);
    assert_near(record_count(&shape, request), 100_000.0, 0.01, "records");
}
