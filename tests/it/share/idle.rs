//! Idle partitions of a share session cost nothing, and their changes still reach it.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::DeleteTopicsRequest;
use ringlog_broker::server::Resource;
use ringlog_protocol::metrics::Counter;

use crate::config::apis::set;
use crate::eventually;
use crate::records::batch;
use crate::security::acls;
use crate::share_worker::{
    GROUP, GROUP_RESOURCE, NOTHING, RELEASE, SETTINGS, Worker, acquired, figures, fill, initialize,
    only_partition, start,
};
use crate::topics::{LONG_WAIT_MS, create, produce, topic_name};
use kafka_protocol::messages::ShareFetchRequest;
use kafka_protocol::messages::share_fetch_request::FetchPartition;

/// Returns a fetch that names no partition, because a named one is always visited.
fn incremental(worker: &mut Worker, max_wait_ms: i32) -> ShareFetchRequest {
    let request = worker.request(&[]).with_topics(Vec::new());
    request.with_max_wait_ms(max_wait_ms)
}

#[test]
fn owners_of_idle_partitions_get_no_messages() {
    const FETCH_COUNT: u64 = 50;
    let (broker, mut wire, _) = start(&[], &[]);
    let topic = create(&mut wire, "wide", 4, &[]);
    initialize(&mut wire, &topic, 4);
    let mut a = Worker::new(broker.connect(), "a", &topic);
    let mut open = a.request(&[]);
    let partitions = (0..4).map(|it| FetchPartition::default().with_partition_index(it));
    open.topics[0].partitions = partitions.collect();
    assert_eq!(a.wire.call(2, &open).error_code, 0);
    let messages = || broker.snapshot().counter(Counter::MeshMessages);
    // Loads, snapshots and timers also send messages.
    eventually("fewer messages than fetches", || {
        let before = messages();
        for _ in 0..FETCH_COUNT {
            let request = incremental(&mut a, 0);
            let response = a.wire.call(2, &request);
            assert_eq!((response.error_code, response.responses.len()), (0, 0));
        }
        (messages() - before < FETCH_COUNT).then_some(())
    });
    for partition in 0..4 {
        produce(&mut wire, &topic, partition, &batch(&["x"]));
        let request = incremental(&mut a, LONG_WAIT_MS);
        let data = a.call(&request);
        assert_eq!(data.partition_index, partition);
        assert_eq!(acquired(&data), [(0, 0, 1)]);
    }
}

#[test]
fn a_release_and_a_deletion_reach_an_idle_partition() {
    let (broker, mut wire, topic) = start(&[], &[]);
    fill(&mut wire, &topic, 0..1, 1);
    let [mut a, mut b] = ["a", "b"].map(|id| Worker::new(broker.connect(), id, &topic));
    assert_eq!(a.take(1), [(0, 0, 1)]);
    assert_eq!(b.take_now(), NOTHING);
    let wait_for_waiter = || {
        eventually("the fetch waits", || {
            (figures(&broker).waiting_fetches == 1).then_some(())
        });
    };
    let request = incremental(&mut b, LONG_WAIT_MS);
    let sent = b.wire.send(2, &request);
    wait_for_waiter();
    a.acknowledge(0, 0, RELEASE);
    assert_eq!(acquired(&only_partition(b.wire.receive(sent))), [(0, 0, 2)]);

    let request = incremental(&mut b, LONG_WAIT_MS);
    let sent = b.wire.send(2, &request);
    wait_for_waiter();
    let request = DeleteTopicsRequest::default().with_timeout_ms(30_000);
    let request = request.with_topic_names(vec![topic_name("t")]);
    assert_eq!(wire.call(5, &request).responses[0].error_code, 0);
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    assert_eq!(only_partition(b.wire.receive(sent)).error_code, unknown);
}

#[test]
fn an_expired_lock_reaches_an_idle_partition() {
    let (broker, mut wire, topic) = start(&[], &[]);
    set(
        &mut wire,
        GROUP_RESOURCE,
        "share.record.lock.duration.ms",
        "1000",
    );
    fill(&mut wire, &topic, 0..1, 1);
    let mut a = Worker::new(broker.connect(), "a", &topic);
    assert_eq!(a.take(1), [(0, 0, 1)]);
    let request = incremental(&mut a, LONG_WAIT_MS);
    assert_eq!(acquired(&a.call(&request)), [(0, 0, 2)]);
}

#[test]
fn acl_changes_reach_an_idle_partition() {
    let broker = acls::start(&SETTINGS);
    let mut wire = acls::admin(&broker);
    let topic = create(&mut wire, "t", 1, &[]);
    set(
        &mut wire,
        GROUP_RESOURCE,
        "share.auto.offset.reset",
        "earliest",
    );
    initialize(&mut wire, &topic, 1);
    let resources = [Resource::Topic("t"), Resource::Group(GROUP)];
    acls::add(&mut wire, resources.map(acls::allow_all));
    fill(&mut wire, &topic, 0..1, 1);
    let mut a = Worker::new(acls::user(&broker), "a", &topic);
    assert_eq!(a.take(1), [(0, 0, 1)]);

    assert_eq!(acls::delete(&mut wire, 3, [acls::named("t")])[0].0, 0);
    for offset in 1..3 {
        let request = incremental(&mut a, 0);
        let denied = ResponseError::TopicAuthorizationFailed.code();
        assert_eq!(a.call(&request).error_code, denied);
        fill(&mut wire, &topic, offset..offset + 1, 1);
    }
    acls::add(&mut wire, [acls::allow_all(Resource::Topic("t"))]);
    let request = incremental(&mut a, LONG_WAIT_MS).with_max_records(1);
    assert_eq!(acquired(&a.call(&request)), [(1, 1, 1)]);
}
