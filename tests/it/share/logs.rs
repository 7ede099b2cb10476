//! Share partitions while their logs and their stored state change.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteTopicsRequest,
};
use ringlog_protocol::batch::{BatchBuilder, BatchOptions, Codec};
use ringlog_protocol::metrics::Counter;

use crate::config::apis::set;
use crate::eventually;
use crate::records::{batch, now, timed};
use crate::share_worker::{
    ACCEPT, GAP, GROUP_RESOURCE, NOTHING, RELEASE, SETTINGS, Worker, acquired, figures, fill,
    group_id, initialize, only_partition, scrape, start, values,
};
use crate::topics::{
    LONG_WAIT_MS, Topic, create, delete_records_in, end_offset, produce, read_from, topic_name,
};
use crate::transactor::{LONG_TIMEOUT_MS, Protocol, Transactor};
use crate::wire::Wire;

const OFFSET_RESET: &str = "share.auto.offset.reset";

#[test]
fn the_first_fetch_chooses_a_start_offset_that_survives_a_restart() {
    let (mut broker, mut wire, _) = start(&[], &[]);
    let cases = [
        ("earliest", 0),
        ("latest", 2),
        ("by_duration:PT2H", 1),
        ("by_duration:PT1M", 2),
    ];
    let (mut topics, mut connected) = (Vec::new(), Vec::new());
    for (index, (strategy, _)) in cases.iter().enumerate() {
        let topic = create(&mut wire, &format!("t{index}"), 1, &[]);
        for hours in [3, 1] {
            let records = timed(&[now() - hours * 3_600_000], Codec::None);
            produce(&mut wire, &topic, 0, &records);
        }
        set(&mut wire, GROUP_RESOURCE, OFFSET_RESET, strategy);
        initialize(&mut wire, &topic, 1);
        let mut worker = Worker::new(broker.connect(), &format!("m{index}"), &topic);
        worker.take_now();
        // A lost connection would count as a delivery.
        connected.push(worker);
        let pages = broker.info().metrics_address.unwrap();
        eventually("the share partition is loaded", || {
            (scrape(pages, "").partitions.len() > index).then_some(())
        });
        fill(&mut wire, &topic, 2..3, 1);
        topics.push(topic);
    }
    broker.restart(&SETTINGS);
    for (topic, (strategy, first)) in topics.iter().zip(cases) {
        let mut worker = Worker::new(broker.connect(), "a", topic);
        assert_eq!(worker.take(10), [(first, 2, 1)], "{strategy}");
    }
}

#[test]
fn a_restart_keeps_acknowledgements_and_delivery_counts() {
    let (mut broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..8, 4);
    let mut a = Worker::new(broker.connect(), "a", &topic);
    assert_eq!(a.take(10), [(0, 7, 1)]);
    let batches = [(0, 1, &[ACCEPT][..]), (3, 5, &[RELEASE, ACCEPT, ACCEPT])];
    assert_eq!(a.try_acknowledge(&batches), 0);
    broker.restart(&SETTINGS);
    a.wire = broker.connect();
    let request = a.acknowledgement(&[(2, 2, &[ACCEPT])]);
    let no_session = ResponseError::ShareSessionNotFound.code();
    assert_eq!(a.wire.call(1, &request).error_code, no_session);
    a.epoch = 0;
    let data = a.poll(10);
    assert_eq!(acquired(&data), [(2, 2, 1), (3, 3, 2), (6, 7, 1)]);
    assert_eq!(values(&data), ["2", "3", "6", "7"]);
}

#[test]
fn deleted_records_leave_the_window_even_if_they_are_held() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..20, 5);
    let mut a = Worker::new(broker.connect(), "a", &topic);
    assert_eq!(a.take(5), [(0, 4, 1)]);
    assert_eq!(delete_records_in(&mut wire, 2, "t", 0, 3), (0, 3));
    a.acknowledge(0, 4, RELEASE);
    assert_eq!(a.take(2), [(3, 4, 2)]);
    assert_eq!(delete_records_in(&mut wire, 2, "t", 0, 12), (0, 12));
    assert_eq!(figures(&broker).backlog, 8);
    let data = a.poll(3);
    assert_eq!(acquired(&data), [(12, 14, 1)]);
    assert_eq!(values(&data), ["12", "13", "14"]);
}

#[test]
fn compaction_gaps_are_skipped_between_batches_and_acknowledged_within_them() {
    let configs = [("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0")];
    let (broker, mut wire, topic) = start(&["log.cleaner.backoff.ms=10"], &configs);
    let batches: [&[&str]; 5] = [&["a"], &["b", "b"], &["c", "b", "d"], &["b"], &["z"]];
    let began = now() - 3_600_000;
    for (index, keys) in (0..).zip(batches) {
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        for key in keys.iter().map(|it| Some(it.as_bytes())) {
            builder.append(began + index * 2000, key, key, &[]);
        }
        produce(&mut wire, &topic, 0, &builder.close());
    }
    let mut a = Worker::new(broker.connect(), "a", &topic);
    assert_eq!(a.take(3), [(0, 2, 1)]);
    a.acknowledge(0, 2, RELEASE);
    set(&mut wire, (2, "t"), "cleanup.policy", "compact");
    eventually("the log is compacted", || {
        let mut records = read_from(&mut wire, &topic, 0, 0).into_iter();
        records
            .all(|it| ![1, 2, 4].contains(&it.offset))
            .then_some(())
    });
    let (mut ranges, mut seen) = (Vec::new(), Vec::new());
    while seen.len() < 5 {
        let data = a.poll(100);
        assert_ne!(acquired(&data), NOTHING, "after {ranges:?}");
        ranges.extend(acquired(&data));
        seen.extend(values(&data));
    }
    assert_eq!(seen, ["a", "c", "d", "b", "z"]);
    assert_eq!((ranges[0], ranges[1].0), ((0, 0, 2), 3), "{ranges:?}");
    let types = [ACCEPT, GAP, ACCEPT, ACCEPT, ACCEPT];
    assert_eq!(a.try_acknowledge(&[(0, 0, &[ACCEPT]), (3, 7, &types)]), 0);
    let seen = figures(&broker);
    assert_eq!((seen.start_offset, seen.counts.gaps), (8, 1));
}

/// Writes "aborted" at 0, "committed" at 2, and "open" at 4, each but the last with its marker.
fn write_transactions(wire: &mut Wire, topic: &Topic) -> Transactor {
    let mut producer = Transactor::init(wire, "p", Protocol::New, LONG_TIMEOUT_MS);
    for (value, is_commit) in [("aborted", false), ("committed", true)] {
        producer.write(wire, (topic, 0), value);
        producer.complete(wire, is_commit);
    }
    producer.write(wire, (topic, 0), "open");
    assert_eq!(end_offset(wire, topic, 0), 5);
    producer
}

#[test]
fn read_uncommitted_delivers_everything_but_markers() {
    let (broker, mut wire, topic) = start(&[], &[]);
    write_transactions(&mut wire, &topic);
    let data = Worker::new(broker.connect(), "a", &topic).poll(10);
    assert_eq!(acquired(&data), [(0, 0, 1), (2, 2, 1), (4, 4, 1)]);
    assert_eq!(values(&data), ["aborted", "committed", "open"]);
}

#[test]
fn read_committed_skips_aborted_records_and_waits_for_open_transactions() {
    for is_on_disk in [false, true] {
        let (mut broker, mut wire, topic) = start(&[], &[]);
        let level = "share.isolation.level";
        set(&mut wire, GROUP_RESOURCE, level, "read_committed");
        let mut producer = write_transactions(&mut wire, &topic);
        if is_on_disk {
            broker.restart(&SETTINGS);
            wire = broker.connect();
            crate::transactor::wait_for_state(&mut wire, "p", "Ongoing");
        }
        let mut a = Worker::new(broker.connect(), "a", &topic);
        let data = a.poll(10);
        assert_eq!(acquired(&data), [(2, 2, 1)]);
        assert_eq!(values(&data), ["committed"]);
        let request = a.request(&[(2, 2, &[ACCEPT])]);
        let sent = a.wire.send(1, &request.with_max_wait_ms(LONG_WAIT_MS));
        producer.complete(&mut wire, true);
        assert_eq!(values(&only_partition(a.wire.receive(sent))), ["open"]);
        a.acknowledge(4, 4, ACCEPT);
        assert_eq!(figures(&broker).start_offset, 6);
    }
}

#[test]
fn a_backlog_on_disk_is_delivered_once_and_in_order() {
    let (mut broker, mut wire, topic) = start(&[], &[]);
    let value = |offset: i64| format!("{offset:01000}");
    for first in (0..3000).step_by(20) {
        let values: Vec<String> = (first..first + 20).map(value).collect();
        produce(&mut wire, &topic, 0, &batch(&values));
    }
    broker.restart(&SETTINGS);
    let (mut a, mut next) = (Worker::new(broker.connect(), "a", &topic), 0);
    while next < 3000 {
        let request = a.request(&[]).with_max_bytes(110_000);
        let data = a.call(&request.with_max_wait_ms(25_000));
        assert!(data.records.as_ref().unwrap().len() <= 110_000);
        let seen = values(&data);
        let end = next + seen.len() as i64;
        assert_eq!(acquired(&data), [(next, end - 1, 1)]);
        assert!(seen.into_iter().eq((next..end).map(value)));
        a.acknowledge(next, end - 1, ACCEPT);
        next = end;
    }
    assert!(broker.snapshot().counter(Counter::FetchedBytesDirect) > 3_000_000);
}

#[test]
fn a_batch_that_exceeds_the_granted_memory_is_sent_in_parts() {
    let (broker, mut wire, topic) = start(&["shard.response.memory.bytes=1048576"], &[]);
    let large = "x".repeat(400_000);
    produce(&mut wire, &topic, 0, &batch(&[&large]));
    produce(&mut wire, &topic, 0, &batch(&[&large[..10_000]]));
    let mut a = Worker::new(broker.connect(), "a", &topic);
    for size in [400_000, 10_000] {
        let request = a.request(&[]).with_max_bytes(1).with_max_wait_ms(25_000);
        let seen = values(&a.call(&request));
        assert!(seen == [&large[..size]], "{} records", seen.len());
    }
}

fn reset_offset(wire: &mut Wire, offset: i64) {
    let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(offset);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name("t"))
        .with_partitions(vec![partition]);
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(group_id());
    let response = wire.call(0, &request.with_topics(vec![topic]));
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
}

#[test]
fn an_offset_reset_or_a_deleted_group_replaces_the_state_in_memory() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..10, 10);
    let worker = |id| Worker::new(broker.connect(), id, &topic);
    let mut a = worker("a");
    assert_eq!(a.take(10), [(0, 9, 1)]);
    a.acknowledge(0, 5, ACCEPT);
    reset_offset(&mut wire, 2);
    let fenced = ResponseError::NotLeaderOrFollower.code();
    assert_eq!(a.try_acknowledge(&[(6, 6, &[ACCEPT])]), fenced);
    assert_eq!(a.take(10), [(2, 9, 1)]);
    a.acknowledge(2, 8, ACCEPT);

    // `a` still has its session and a record, as a member that has timed out does.
    reset_offset(&mut wire, 4);
    let mut b = worker("b");
    assert_eq!(b.take(10), [(4, 9, 1)]);
    b.acknowledge(4, 8, ACCEPT);

    let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id()]);
    assert_eq!(wire.call(2, &request).results[0].error_code, 0);
    let uninitialized = ResponseError::UnknownServerError.code();
    assert_eq!(worker("c").poll(10).error_code, uninitialized);
    initialize(&mut wire, &topic, 1);
    assert_eq!(worker("d").take(10), [(0, 9, 1)]);
}

#[test]
fn a_recreated_group_does_not_inherit_the_deleted_groups_progress() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..10, 10);
    let mut old = Worker::new(broker.connect(), "old", &topic);
    assert_eq!(old.take(10), [(0, 9, 1)]);
    let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id()]);
    assert_eq!(wire.call(2, &request).results[0].error_code, 0);
    initialize(&mut wire, &topic, 1);
    let fenced = ResponseError::NotLeaderOrFollower.code();
    assert_eq!(old.try_acknowledge(&[(0, 5, &[ACCEPT])]), fenced);
    let mut new = Worker::new(broker.connect(), "new", &topic);
    assert_eq!(new.take(10), [(0, 9, 1)]);
}

#[test]
fn deleting_a_topic_ends_its_fetches_and_unloads_its_share_partitions() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..1, 1);
    let mut a = Worker::new(broker.connect(), "a", &topic);
    assert_eq!(a.take(1), [(0, 0, 1)]);
    let request = a.request(&[]).with_max_wait_ms(LONG_WAIT_MS);
    let sent = a.wire.send(1, &request);
    eventually("the fetch waits", || {
        (figures(&broker).waiting_fetches == 1).then_some(())
    });
    let request = DeleteTopicsRequest::default().with_timeout_ms(30_000);
    let request = request.with_topic_names(vec![topic_name("t")]);
    assert_eq!(wire.call(5, &request).responses[0].error_code, 0);
    let error_code = only_partition(a.wire.receive(sent)).error_code;
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    assert_eq!(error_code, unknown);
    let unknown_id = ResponseError::UnknownTopicId.code();
    assert_eq!(a.try_acknowledge(&[(0, 0, &[ACCEPT])]), unknown_id);
    let loaded = ringlog_protocol::metrics::Gauge::SharePartitions;
    assert_eq!(broker.snapshot().gauge(loaded), 0);
}
