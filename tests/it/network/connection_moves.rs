//! A sequential producer's connection moves to the shard that owns its partition, and keeps its
//! session.

use std::time::Duration;

use kafka_protocol::messages::ApiVersionsRequest;

use crate::broker::TestBroker;
use crate::eventually;
use crate::monitoring::metrics::page;
use crate::records::batch;
use crate::security::acls::AUTHORIZER;
use crate::security::listeners::{self, authenticate, handshake, log_in};
use crate::security::quotas;
use crate::security::tls::Secured;
use crate::share_worker::{self, Worker};
use crate::topics::{ACKS_ALL, PRODUCE_VERSION, Topic, create, produce, produce_request, values};
use crate::wire::Wire;

/// A connection moves after this many requests and one more.
const STREAK: usize = 32;
const REQUEST_COUNT: usize = STREAK + 8;

const MOVES: &str = "ringlog_connection_affinity_moves_total";

pub(super) fn total(broker: &TestBroker, name: &str, labels: &[(&str, &str)]) -> f64 {
    page(broker.info().metrics_address.unwrap()).sum(name, labels)
}

fn produce_one_at_a_time(wire: &mut Wire, topic: &Topic, partition: i32) {
    for number in 0..REQUEST_COUNT {
        produce(wire, topic, partition, &batch(&[&number.to_string()]));
    }
}

#[test]
fn a_connection_follows_its_partition_and_loses_no_request() {
    let broker = TestBroker::start(&[
        "shards=4",
        "shard.balance.fold.enable=false",
        "max.connections.per.ip=1",
    ]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 4, &[]);
    let mut visited = Vec::new();
    for partition in 0..4 {
        produce_one_at_a_time(&mut wire, &topic, partition);
        let serves =
            |shard: &&str| total(&broker, "ringlog_connections", &[("shard", shard)]) > 0.0;
        visited.extend(["0", "1", "2", "3"].into_iter().filter(serves));
    }
    visited.sort_unstable();
    assert_eq!(visited, ["0", "1", "2", "3"]);
    let expected: Vec<String> = (0..REQUEST_COUNT).map(|it| it.to_string()).collect();
    for partition in 0..4 {
        assert_eq!(values(&mut wire, &topic, partition), expected);
    }
    assert_eq!(
        total(&broker, "ringlog_connections_accepted_total", &[]),
        1.0
    );
    assert_eq!(total(&broker, "ringlog_connections_closed_total", &[]), 0.0);

    // The address's only place is free again after the connection closes on its last shard.
    drop(wire);
    eventually("a new connection", || {
        let mut wire = broker.connect();
        let sent = wire.send(0, &ApiVersionsRequest::default());
        wire.try_receive(sent)
    });
}

#[test]
fn the_producers_of_one_partition_do_not_crowd_its_shard() {
    let broker = TestBroker::start(&["shards=2", "log.flush.before.ack=false"]);
    let mut wires: Vec<Wire> = (0..16).map(|_| broker.connect()).collect();
    let topic = create(&mut wires[0], "t", 1, &[]);
    for wire in &mut wires {
        produce_one_at_a_time(wire, &topic, 0);
    }
    let mut counts = ["0", "1"].map(|it| total(&broker, "ringlog_connections", &[("shard", it)]));
    counts.sort_by(f64::total_cmp);
    assert_eq!(counts, [4.0, 12.0]);
}

/// Visits the shards of both partitions, and thereby moves at least once.
fn visit_both_shards(broker: &TestBroker, wire: &mut Wire, topic: &Topic) {
    produce_one_at_a_time(wire, topic, 0);
    let before = total(broker, MOVES, &[]);
    produce_one_at_a_time(wire, topic, 1);
    assert_eq!(total(broker, MOVES, &[]), before + 1.0);
}

#[test]
fn a_tls_connection_moves_with_the_principal_of_its_certificate() {
    let settings = [
        "ssl.client.auth=required",
        AUTHORIZER,
        "super.users=User:CN=alice",
    ];
    let secured = Secured::start(&settings);
    let mut wire = secured.wire(Some("alice"));
    let topic = create(&mut wire, "t", 2, &[]);
    visit_both_shards(&secured.broker, &mut wire, &topic);
    assert_eq!(values(&mut wire, &topic, 1).len(), REQUEST_COUNT);
    let name = "ringlog_authentications_total";
    assert_eq!(total(&secured.broker, name, &[]), 1.0);
}

#[test]
fn a_moved_session_is_renewed_only_with_its_mechanism_and_its_user() {
    let broker = listeners::start(&["connections.max.reauth.ms=3600000"]);
    let topic = create(&mut log_in(&broker, "alice"), "t", 2, &[]);
    let [mut same, mut other_user, mut other_mechanism] = [(); 3].map(|()| {
        let mut wire = log_in(&broker, "alice");
        visit_both_shards(&broker, &mut wire, &topic);
        wire
    });
    assert_eq!(handshake(&mut same, 1, "PLAIN"), 0);
    assert_eq!(
        authenticate(&mut same, "alice", "alice-secret").error_code,
        0
    );
    assert_eq!(handshake(&mut other_user, 1, "PLAIN"), 0);
    let message = authenticate(&mut other_user, "bob", "bob-secret").error_message;
    assert!(message.unwrap().contains("Cannot change principals"));
    assert_ne!(handshake(&mut other_mechanism, 1, "SCRAM-SHA-256"), 0);
}

#[test]
fn a_session_that_keeps_moving_still_expires() {
    let mut broker = listeners::start(&[]);
    let topic = create(&mut log_in(&broker, "alice"), "t", 2, &[]);
    broker.restart(
        &[
            &listeners::SETTINGS[..],
            &[
                "connections.max.reauth.ms=1000",
                "log.flush.before.ack=false",
            ],
        ]
        .concat(),
    );
    // On a slow machine, a session may expire before its first move.
    eventually("a session that has moved", || {
        let mut wire = log_in(&broker, "alice");
        let mut partitions = [0, 1].into_iter().cycle();
        eventually("the session's expiry", || {
            let (partition, records) = (partitions.next().unwrap(), Some(batch(&["x"])));
            let request = produce_request(PRODUCE_VERSION, ACKS_ALL, &topic, partition, records);
            let is_served = (0..REQUEST_COUNT).all(|_| {
                let sent = wire.send(PRODUCE_VERSION, &request);
                wire.try_receive(sent).is_some()
            });
            (!is_served).then_some(())
        });
        (total(&broker, MOVES, &[]) > 0.0).then_some(())
    });
    assert!(total(&broker, "ringlog_authentication_failures_total", &[]) >= 1.0);
}

#[test]
fn a_throttled_connection_stays_paused_on_its_new_shard() {
    let broker = listeners::start(&[]);
    let (mut alice, mut bob) = (log_in(&broker, "alice"), log_in(&broker, "bob"));
    let topic = create(&mut bob, "t", 2, &[]);
    produce_one_at_a_time(&mut alice, &topic, 0);
    let before = total(&broker, MOVES, &[]);
    for _ in 0..STREAK {
        produce(&mut alice, &topic, 1, &batch(&["x"]));
    }
    let user = ("user", Some("alice"));
    quotas::set(&mut bob, user, "producer_byte_rate", Some(50.0));
    let records = Some(batch(&["x".repeat(15_000)]));
    let request = produce_request(PRODUCE_VERSION, ACKS_ALL, &topic, 1, records);
    assert!(alice.call(PRODUCE_VERSION, &request).throttle_time_ms > 200_000);
    eventually("the move", || {
        (total(&broker, MOVES, &[]) == before + 1.0).then_some(())
    });
    let _unread = alice.send(0, &ApiVersionsRequest::default());
    assert!(!alice.responds_within(Duration::from_millis(300)));
}

#[test]
fn a_share_consumer_stays_and_keeps_its_records() {
    let (broker, mut wire, topic) = share_worker::start(&[], &[]);
    produce(&mut wire, &topic, 0, &batch(&["x"]));
    let other = create(&mut wire, "other", 2, &[]);
    let mut worker = Worker::new(broker.connect(), "worker", &topic);
    assert_eq!(worker.take(1).len(), 1);
    for partition in 0..2 {
        produce_one_at_a_time(&mut worker.wire, &other, partition);
    }
    assert_eq!(total(&broker, MOVES, &[]), 0.0);
    worker.acknowledge(0, 0, share_worker::ACCEPT);
}
