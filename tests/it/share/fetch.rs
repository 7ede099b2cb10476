//! ShareFetch and ShareAcknowledge on one broker: sessions, locks, acknowledgements and waiting.

use std::collections::BTreeSet;
use std::time::Instant;

use kafka_protocol::ResponseError;
use ringlog_protocol::metrics::{Counter, Gauge};

use crate::broker::TestBroker;
use crate::config::apis::set;
use crate::eventually;
use crate::monitoring::metrics::page;
use crate::records::batch;
use crate::share_worker::{
    ACCEPT, GROUP_RESOURCE, NOTHING, REJECT, RELEASE, RENEW, Worker, acquired, figures, fill,
    initialize, only_partition, scrape, start, values,
};
use crate::topics::{LONG_WAIT_MS, Topic, create, produce, text};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};

const NOT_HELD: i16 = ResponseError::InvalidRecordState.code();
const INVALID: i16 = ResponseError::InvalidRequest.code();
const NO_SESSION: i16 = ResponseError::ShareSessionNotFound.code();
const WRONG_EPOCH: i16 = ResponseError::InvalidShareSessionEpoch.code();

fn workers<const N: usize>(broker: &TestBroker, topic: &Topic) -> [Worker; N] {
    std::array::from_fn(|index| Worker::new(broker.connect(), &format!("m{index}"), topic))
}

fn wait_for_waiters(broker: &TestBroker, count: u64) {
    eventually("the fetches wait", || {
        (figures(broker).waiting_fetches == count).then_some(())
    });
}

#[test]
fn members_share_a_partition_and_only_released_records_return() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..12, 3);
    let [mut a, mut b] = workers(&broker, &topic);
    let data = a.poll(4);
    assert_eq!(acquired(&data), [(0, 5, 1)], "batches are acquired whole");
    assert_eq!(values(&data), ["0", "1", "2", "3", "4", "5"]);
    let request = b.request(&[]).with_batch_size(2).with_max_wait_ms(25_000);
    let response = b.wire.call(1, &request);
    assert_eq!(response.acquisition_lock_timeout_ms, 3_600_000);
    let data = only_partition(response);
    assert_eq!(acquired(&data), [(6, 8, 1), (9, 11, 1)]);
    let types = [ACCEPT, RELEASE, REJECT, ACCEPT, RELEASE, RELEASE];
    assert_eq!(a.try_acknowledge(&[(0, 5, &types)]), 0);
    let request = b.request(&[(6, 11, &[ACCEPT])]);
    let data = b.call(&request);
    assert_eq!(acquired(&data), [(1, 1, 2), (4, 5, 2)]);
    assert_eq!(values(&data), ["1", "4", "5"]);
    assert_eq!(a.take_now(), NOTHING);
    // The response can precede the end of the wait on the partition's shard.
    wait_for_waiters(&broker, 0);

    let seen = figures(&broker);
    assert_eq!((&*seen.group, &*seen.topic, seen.partition), ("g", "t", 0));
    assert_eq!((seen.start_offset, seen.high_watermark), (1, 12));
    assert_eq!((seen.backlog, seen.in_flight), (3, 3));
    let it = seen.counts;
    assert_eq!((it.delivered, it.redelivered), (15, 3));
    assert_eq!((it.accepted, it.released, it.rejected), (8, 3, 1));
    let pages = broker.info().metrics_address.unwrap();
    assert_eq!(scrape(pages, "?group=%67").partitions, [seen]);
    assert!(scrape(pages, "?group=other").partitions.is_empty());
    let (page, labels) = (page(pages), [("group", "g"), ("topic", "t")]);
    assert_eq!(page.sum("ringlog_share_group_backlog", &labels), 3.0);
    assert_eq!(page.sum("ringlog_share_in_flight_records", &[]), 3.0);
    assert_eq!(page.sum("ringlog_share_accepted_records_total", &[]), 8.0);
    assert_eq!(page.sum("ringlog_share_sessions", &[]), 2.0);
}

#[test]
fn an_invalid_acknowledgement_changes_nothing() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..4, 1);
    let [mut a, mut b] = workers(&broker, &topic);
    assert_eq!(a.take(2), [(0, 1, 1)]);
    assert_eq!(b.take(1), [(2, 2, 1)]);
    let own = (0, 1, &[ACCEPT][..]);
    assert_eq!(a.try_acknowledge(&[own, (2, 2, &[ACCEPT])]), NOT_HELD);
    assert_eq!(a.try_acknowledge(&[own, (3, 3, &[ACCEPT])]), INVALID);
    assert_eq!(a.try_acknowledge(&[(0, 1, &[ACCEPT, 4])]), INVALID);
    assert_eq!(a.try_acknowledge(&[(1, 0, &[ACCEPT])]), INVALID);
    let request = b.request(&[own]).with_max_records(0);
    let data = b.call(&request);
    assert_eq!(
        (data.error_code, data.acknowledge_error_code),
        (0, NOT_HELD)
    );
    assert_eq!(figures(&broker).in_flight, 3);
    a.acknowledge(1, 1, ACCEPT);
    assert_eq!(a.try_acknowledge(&[(1, 1, &[RELEASE])]), NOT_HELD);
    a.acknowledge(0, 0, RELEASE);
    assert_eq!(b.take(10), [(0, 0, 2), (3, 3, 1)]);
}

#[test]
fn a_stale_session_changes_nothing() {
    let (broker, mut wire, topic) = start(&["group.share.max.share.sessions=1"], &[]);
    fill(&mut wire, &topic, 0..2, 1);
    let [mut a, mut b] = workers(&broker, &topic);
    assert_eq!(a.take(1), [(0, 0, 1)]);
    let accept = [(0, 0, &[ACCEPT][..])];
    let errors_at = |worker: &mut Worker, epoch| {
        let fetch = worker.request(&accept).with_share_session_epoch(epoch);
        let acknowledgement = worker.acknowledgement(&accept);
        let acknowledgement = acknowledgement.with_share_session_epoch(epoch);
        let fetched = worker.wire.call(1, &fetch).error_code;
        (fetched, worker.wire.call(1, &acknowledgement).error_code)
    };
    assert_eq!(errors_at(&mut a, 2), (WRONG_EPOCH, WRONG_EPOCH));
    assert_eq!(errors_at(&mut a, -2), (WRONG_EPOCH, WRONG_EPOCH));
    assert_eq!(errors_at(&mut a, 0), (INVALID, WRONG_EPOCH));
    assert_eq!(errors_at(&mut b, 1), (NO_SESSION, NO_SESSION));
    assert_eq!(errors_at(&mut b, -1), (NO_SESSION, NO_SESSION));
    let open = b.request(&[]).with_share_session_epoch(0);
    let at_limit = ResponseError::ShareSessionLimitReached.code();
    assert_eq!(b.wire.call(1, &open).error_code, at_limit);
    for member_id in [None, Some(text("")), Some(text(&"m".repeat(37)))] {
        let request = open.clone().with_member_id(member_id);
        assert_eq!(b.wire.call(1, &request).error_code, INVALID);
    }
    let seen = figures(&broker);
    assert_eq!((seen.in_flight, seen.counts.accepted), (1, 0));
    a.epoch = 1;
    a.close(&accept);
    b.epoch = 0;
    assert_eq!(b.take(10), [(1, 1, 1)]);
}

#[test]
fn closing_a_session_or_its_connection_releases_its_records() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..4, 4);
    let [mut a, mut b, mut c] = workers(&broker, &topic);
    assert_eq!(a.take(10), [(0, 3, 1)]);
    a.close(&[(0, 0, &[ACCEPT])]);
    assert_eq!(b.take(10), [(1, 3, 2)]);
    let request = b.request(&[]).with_max_wait_ms(LONG_WAIT_MS);
    let _never_read = b.wire.send(1, &request);
    wait_for_waiters(&broker, 1);
    drop(b);
    assert_eq!(c.take(10), [(1, 3, 3)]);

    // A new session of the same member keeps the records when the old connection closes.
    let mut again = Worker::new(broker.connect(), "m2", &topic);
    assert_eq!(again.take_now(), NOTHING);
    c.wire.end_of_requests();
    assert_eq!(c.wire.read(), crate::wire::Outcome::Closed);
    let request = again.request(&[(1, 2, &[ACCEPT])]);
    let data = again.call(&request.with_share_session_epoch(-1));
    assert_eq!(acquired(&data), NOTHING);
    assert_eq!(a.take(10), [(3, 3, 4)]);
}

#[test]
fn expired_locks_and_releases_count_towards_the_delivery_limit() {
    let (broker, mut wire, topic) = start(&["group.share.delivery.count.limit=3"], &[]);
    fill(&mut wire, &topic, 0..2, 2);
    let [mut a, mut b] = workers(&broker, &topic);
    let lock_duration = "share.record.lock.duration.ms";
    set(&mut wire, GROUP_RESOURCE, lock_duration, "1000");
    assert_eq!(a.take(10), [(0, 1, 1)]);
    set(&mut wire, GROUP_RESOURCE, lock_duration, "3600000");
    assert_eq!(b.take(10), [(0, 1, 2)]);
    assert_eq!(a.try_acknowledge(&[(0, 1, &[ACCEPT])]), NOT_HELD);
    b.acknowledge(0, 1, RELEASE);
    assert_eq!(a.take(10), [(0, 0, 3)], "the last delivery is alone");
    assert_eq!(a.take(10), [(1, 1, 3)]);
    a.acknowledge(0, 1, RELEASE);
    assert_eq!(b.take_now(), NOTHING);
    let seen = figures(&broker);
    assert_eq!((seen.start_offset, seen.backlog), (2, 0));
    let it = seen.counts;
    assert_eq!((it.lock_expired, it.delivery_limit_reached), (2, 2));
    let reached = Counter::ShareLimitReached;
    assert_eq!(broker.snapshot().counter(reached), 2);
}

#[test]
fn the_record_lock_limit_holds_fetches_until_the_oldest_record_is_finished() {
    let (broker, mut wire, topic) = start(&["group.share.partition.max.record.locks=100"], &[]);
    fill(&mut wire, &topic, 0..300, 10);
    let [mut a, mut b] = workers(&broker, &topic);
    assert_eq!(a.take(1000), [(0, 99, 1)]);
    a.acknowledge(1, 49, ACCEPT);
    assert_eq!(b.take_now(), NOTHING);
    let request = b.request(&[]).with_max_wait_ms(LONG_WAIT_MS);
    let sent = b.wire.send(1, &request);
    wait_for_waiters(&broker, 1);
    a.acknowledge(0, 0, ACCEPT);
    let data = only_partition(b.wire.receive(sent));
    assert_eq!(acquired(&data), [(100, 149, 1)]);
}

#[test]
fn a_record_wakes_one_of_many_waiting_fetches() {
    const COUNT: usize = 40;
    const TICK_INTERVAL_MS: u64 = 200;
    let (broker, mut wire, topic) = start(&[], &[]);
    let waiting = workers::<COUNT>(&broker, &topic).map(|mut worker| {
        let request = worker.request(&[]).with_max_wait_ms(LONG_WAIT_MS);
        let sent = worker.wire.send(1, &request.with_max_records(1));
        (worker, sent)
    });
    wait_for_waiters(&broker, COUNT as u64);
    let wakeups = || broker.snapshot().counter(Counter::FetchWakeups);
    let (before, began) = (wakeups(), Instant::now());
    fill(&mut wire, &topic, 0..1, 1);
    eventually("the record is acquired", || {
        (figures(&broker).in_flight == 1).then_some(())
    });
    let woken = wakeups() - before;
    // Each tick of the owner's timer wakes another fetch until the first one has reacted.
    let ticks = began.elapsed().as_millis() as u64 / TICK_INTERVAL_MS;
    assert!((1..=5 + ticks).contains(&woken), "{woken} in {ticks} ticks");
    fill(&mut wire, &topic, 1..COUNT as i64, 1);
    let (mut offsets, mut connected) = (BTreeSet::new(), Vec::new());
    for (mut worker, sent) in waiting {
        let ranges = acquired(&only_partition(worker.wire.receive(sent)));
        assert!(
            ranges.len() == 1 && ranges[0].0 == ranges[0].1,
            "{ranges:?}"
        );
        offsets.insert(ranges[0].0);
        connected.push(worker);
    }
    assert_eq!(offsets.len(), COUNT);
}

#[test]
fn pipelined_acknowledgements_share_writes() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..100, 100);
    let [mut a] = workers(&broker, &topic);
    assert_eq!(a.take(100), [(0, 99, 1)]);
    let (mut frames, mut all_sent) = (Vec::new(), Vec::new());
    for offset in 0..100 {
        let request = a.acknowledgement(&[(offset, offset, &[ACCEPT])]);
        let (frame, sent) = a.wire.frame(1, &request);
        frames.extend_from_slice(&frame);
        all_sent.push(sent);
    }
    a.wire.write(&frames);
    for sent in all_sent {
        let response = a.wire.receive(sent);
        assert_eq!(response.responses[0].partitions[0].error_code, 0);
    }
    let snapshot = broker.snapshot();
    let writes = snapshot.counter(Counter::ShareStateWrites);
    assert!((1..100).contains(&writes), "{writes} writes");
    assert_eq!(snapshot.gauge(Gauge::ShareBacklog), 0);
}

#[test]
fn a_fetch_waits_for_min_bytes_until_its_deadline() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..1, 1);
    let [mut a, mut b] = workers(&broker, &topic);
    let request = a.request(&[]).with_min_bytes(1000);
    let sent = a.wire.send(1, &request.with_max_wait_ms(LONG_WAIT_MS));
    wait_for_waiters(&broker, 1);
    // A new session acquires nothing until the broker has read the stored state again.
    let at_deadline = eventually("a fetch with fewer than min_bytes", || {
        let request = b.request(&[]).with_min_bytes(1000).with_max_wait_ms(600);
        Some(acquired(&b.call(&request))).filter(|it| !it.is_empty())
    });
    assert_eq!(at_deadline, [(0, 0, 1)]);
    produce(&mut wire, &topic, 0, &batch(&["x".repeat(1000)]));
    assert_eq!(acquired(&only_partition(a.wire.receive(sent))), [(1, 1, 1)]);
}

#[test]
fn a_session_spans_partitions_on_all_shards_and_can_forget_them() {
    let (broker, mut wire, _) = start(&[], &[]);
    let topic = create(&mut wire, "wide", 4, &[]);
    initialize(&mut wire, &topic, 4);
    for partition in (0..4).cycle().take(12) {
        produce(&mut wire, &topic, partition, &batch(&["x"]));
    }
    let [mut a] = workers(&broker, &topic);
    let partitions = [0, 1, 2, 3, 9].map(|it| FetchPartition::default().with_partition_index(it));
    let known = FetchTopic::default().with_topic_id(topic.id);
    let unknown = FetchTopic::default().with_topic_id(Topic::unknown().id);
    let topics = vec![
        known.with_partitions(partitions.to_vec()),
        unknown.with_partitions(partitions[..1].to_vec()),
    ];
    let open = a.request(&[]).with_topics(topics).with_max_records(0);
    let response = a.wire.call(1, &open);
    let all = response.responses.iter().flat_map(|it| &it.partitions);
    let mut errors: Vec<i16> = all.map(|it| it.error_code).collect();
    errors.sort_unstable();
    assert_eq!(errors, [0, 0, 0, 0, 3, 100]);
    let forgotten = [(topic.id, vec![3, 9]), (Topic::unknown().id, vec![0])].map(|(id, all)| {
        let topic = ForgottenTopic::default().with_topic_id(id);
        topic.with_partitions(all)
    });
    let mut counts = [0; 4];
    while counts.iter().sum::<usize>() < 9 {
        let request = a.request(&[]).with_topics(Vec::new()).with_max_records(4);
        let request = request.with_forgotten_topics_data(forgotten.to_vec());
        let response = a.wire.call(1, &request.with_max_wait_ms(25_000));
        let before: usize = counts.iter().sum();
        for data in response.responses.iter().flat_map(|it| &it.partitions) {
            counts[data.partition_index as usize] += values(data).len();
        }
        let count = counts.iter().sum::<usize>() - before;
        assert!((1..=4).contains(&count), "{response:?}");
    }
    assert_eq!(counts, [3, 3, 3, 0]);
}

#[test]
fn only_a_lost_connection_uses_up_the_last_delivery() {
    let (broker, mut wire, topic) = start(&[], &[]);
    set(&mut wire, GROUP_RESOURCE, "share.delivery.count.limit", "2");
    fill(&mut wire, &topic, 0..1, 1);
    let [mut a] = workers(&broker, &topic);
    for count in [1, 2, 2] {
        assert_eq!(a.take(1), [(0, 0, count)]);
        a.close(&[]);
    }
    assert_eq!(a.take(1), [(0, 0, 2)]);
    drop(a);
    eventually("the record is archived", || {
        (figures(&broker).counts.delivery_limit_reached == 1).then_some(())
    });
}

#[test]
fn a_record_limit_splits_batches_within_the_groups_lock_limit() {
    let (broker, mut wire, topic) = start(&[], &[]);
    set(
        &mut wire,
        GROUP_RESOURCE,
        "share.partition.max.record.locks",
        "100",
    );
    fill(&mut wire, &topic, 0..200, 10);
    let [mut a] = workers(&broker, &topic);
    let take = |worker: &mut Worker, count| {
        let request = worker
            .request(&[])
            .with_share_acquire_mode(1)
            .with_batch_size(1);
        let data = worker.call(&request.with_max_records(count).with_max_wait_ms(25_000));
        (acquired(&data), values(&data).len())
    };
    assert_eq!(take(&mut a, 3), (vec![(0, 2, 1)], 3));
    assert_eq!(take(&mut a, 9), (vec![(3, 11, 1)], 9));
    a.acknowledge(1, 3, RELEASE);
    assert_eq!(take(&mut a, 2), (vec![(1, 2, 2)], 2));
    assert_eq!(take(&mut a, 2), (vec![(3, 3, 2), (12, 12, 1)], 2));
    let no_bytes = a.request(&[]).with_max_bytes(0);
    assert_eq!(acquired(&a.call(&no_bytes)), NOTHING);
    assert_eq!(take(&mut a, 1000), (vec![(13, 99, 1)], 87));
    let unknown = a.request(&[]).with_share_acquire_mode(2);
    assert_eq!(a.wire.call(2, &unknown).error_code, INVALID);
}

#[test]
fn a_renewal_restarts_the_lock_with_the_groups_duration() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..2, 2);
    let [mut a, mut b] = workers(&broker, &topic);
    assert_eq!(a.take(10), [(0, 1, 1)]);
    assert_eq!(b.take_now(), NOTHING);
    let renew = |worker: &mut Worker, offset| {
        let request = worker.acknowledgement(&[(offset, offset, &[RENEW])]);
        let response = worker.wire.call(2, &request.with_is_renew_ack(true));
        (
            response.responses[0].partitions[0].error_code,
            response.acquisition_lock_timeout_ms,
        )
    };
    assert_eq!(renew(&mut a, 0), (0, 3_600_000));
    assert_eq!(renew(&mut b, 0).0, NOT_HELD);
    set(
        &mut wire,
        GROUP_RESOURCE,
        "share.record.lock.duration.ms",
        "1000",
    );
    let request = a.request(&[(1, 1, &[RENEW])]).with_is_renew_ack(true);
    assert_eq!(a.wire.call(2, &request).error_code, INVALID);
    let request = request
        .with_max_bytes(0)
        .with_min_bytes(0)
        .with_max_records(0);
    assert_eq!(acquired(&a.call(&request)), NOTHING);
    assert_eq!(b.take(10), [(1, 1, 2)]);
    set(
        &mut wire,
        GROUP_RESOURCE,
        "share.renew.acknowledge.enable",
        "false",
    );
    assert_eq!(renew(&mut a, 0), (NOT_HELD, 1000));
    a.acknowledge(0, 0, ACCEPT);
}
