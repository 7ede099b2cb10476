//! Enforcement of client quotas. The limits are so low that a test's duration does not matter.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, ApiVersionsRequest, MetadataRequest};
use ringlog_broker::profile::{Cause, ProfileClient, Waits};

use crate::broker::TestBroker;
use crate::monitoring::metrics::page;
use crate::records::batch;
use crate::security::listeners::{log_in, start};
use crate::share_worker::{self, NOTHING, Worker, acquired, only_partition};
use crate::topics::{
    ACKS_ALL, FetchOptions, Topic, create, fetch_request, partitions_of, produce, produce_request,
    records_of, text, values,
};
use crate::wire::Wire;

/// Sets or removes a quota of one entity. `None` as the name is the default entity.
pub(crate) fn set(
    wire: &mut Wire,
    (kind, name): (&str, Option<&str>),
    key: &str,
    value: Option<f64>,
) {
    let entity = EntityData::default()
        .with_entity_type(text(kind))
        .with_entity_name(name.map(text));
    let operation = OpData::default()
        .with_key(text(key))
        .with_value(value.unwrap_or(0.0))
        .with_remove(value.is_none());
    let entry = EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![operation]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    assert_eq!(wire.call(1, &request).entries[0].error_code, 0);
}

/// Produces 20 kB, and returns the throttle time.
fn produce_20_kb(wire: &mut Wire, topic: &Topic) -> i32 {
    let records = batch(&["x".repeat(20_000)]);
    let response = wire.call(13, &produce_request(13, ACKS_ALL, topic, 0, Some(records)));
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

#[test]
fn a_producer_quota_is_shared_by_a_users_connections_on_all_shards() {
    let broker = start(&["shards=4"]);
    let mut bob = log_in(&broker, "bob");
    let topic = create(&mut bob, "t", 1, &[]);
    let alice = ("user", Some("alice"));
    set(&mut bob, alice, "producer_byte_rate", Some(300.0));
    let mut wires = [(); 4].map(|()| log_in(&broker, "alice"));
    let times = wires.each_mut().map(|wire| produce_20_kb(wire, &topic));
    // Each request adds 67 s to the debt, of which 10 s are the permitted burst.
    assert!((56_000..58_000).contains(&times[0]), "{times:?}");
    assert!(times.is_sorted_by(|a, b| a + 30_000 < *b), "{times:?}");
    assert_eq!(produce_20_kb(&mut bob, &topic), 0);

    // The broker does not read a throttled connection, and still stops promptly.
    let _unread = wires[0].send(0, &ApiVersionsRequest::default());
    assert_eq!(values(&mut bob, &topic, 0).len(), 5);
    assert!(!wires[0].has_response());
    let metrics = page(broker.info().metrics_address.unwrap());
    assert_eq!(metrics.sum("ringlog_throttled_requests_total", &[]), 4.0);
    let pages = broker.info().metrics_address.unwrap().to_string();
    let recent = ProfileClient::new(&pages).unwrap().slow_requests().unwrap();
    let verdict = Waits::of_recent([&recent]).verdict();
    assert_eq!(verdict.findings[0].origin.cause, Cause::ClientQuota);

    set(&mut bob, alice, "producer_byte_rate", None);
    assert_eq!(produce_20_kb(&mut log_in(&broker, "alice"), &topic), 0);
}

#[test]
fn a_default_user_quota_gives_each_user_a_limit_of_their_own() {
    let broker = start(&[]);
    let mut wire = log_in(&broker, "bob");
    let topic = create(&mut wire, "t", 1, &[]);
    set(&mut wire, ("user", None), "producer_byte_rate", Some(300.0));
    for user in ["alice", "bob"] {
        let time = produce_20_kb(&mut log_in(&broker, user), &topic);
        assert!((56_000..58_000).contains(&time), "{user}: {time}");
    }
}

#[test]
fn a_consumer_quota_limits_responses_and_survives_a_reconnect() {
    for version in [4, 12, 18] {
        let broker = TestBroker::start(&[]);
        let mut wire = broker.connect();
        let topic = create(&mut wire, "t", 1, &[]);
        for _ in 0..3 {
            produce(&mut wire, &topic, 0, &batch(&["x".repeat(20_000)]));
        }
        set(
            &mut wire,
            ("client-id", Some("it")),
            "consumer_byte_rate",
            Some(100.0),
        );
        let request = fetch_request(version, &topic, &[(0, 0)], FetchOptions::default());
        let first = wire.call(version, &request);
        assert!((190_000..195_000).contains(&first.throttle_time_ms));
        assert_eq!(records_of(&partitions_of(first)[0]).len(), 1);

        let again = broker.connect().call(version, &request);
        assert!(again.throttle_time_ms > 0);
        assert!(partitions_of(again).is_empty());
        assert_eq!(produce_20_kb(&mut broker.connect(), &topic), 0);
    }
}

#[test]
fn a_consumer_quota_limits_share_fetches_and_survives_a_reconnect() {
    let (broker, mut wire, topic) = share_worker::start(&[], &[]);
    for _ in 0..3 {
        produce(&mut wire, &topic, 0, &batch(&["x".repeat(20_000)]));
    }
    set(
        &mut wire,
        ("client-id", Some("it")),
        "consumer_byte_rate",
        Some(100.0),
    );
    let mut workers = ["a", "b"].map(|id| Worker::new(broker.connect(), id, &topic));
    let [first, second] = workers.each_mut().map(|worker| {
        let request = worker.request(&[]).with_max_wait_ms(25_000);
        worker.wire.call(1, &request)
    });
    assert!(
        (190_000..195_000).contains(&first.throttle_time_ms),
        "{}",
        first.throttle_time_ms
    );
    assert_eq!(acquired(&only_partition(first)), [(0, 0, 1)]);
    assert!(second.throttle_time_ms > 0);
    assert_eq!(acquired(&only_partition(second)), NOTHING);
}

#[test]
fn a_request_quota_pauses_for_at_most_one_window_and_the_connection_resumes() {
    let broker = TestBroker::start(&["quota.window.num=1"]);
    let mut wire = broker.connect();
    set(
        &mut wire,
        ("client-id", None),
        "request_percentage",
        Some(1e-6),
    );
    for version in [3, 12] {
        let response = wire.call(version, &MetadataRequest::default());
        assert_eq!(response.throttle_time_ms, 1000);
        assert_eq!(response.brokers.len(), 1);
    }
    let versions = broker.connect().call(
        3,
        &ApiVersionsRequest::default()
            .with_client_software_name(text("it"))
            .with_client_software_version(text("1")),
    );
    assert_eq!((versions.error_code, versions.throttle_time_ms), (0, 0));
}
