//! Idle partitions cost a fetch nothing, and their changes still reach it.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_response::PartitionData;
use ringlog_broker::server::Resource;

use crate::broker::TestBroker;
use crate::eventually;
use crate::monitoring::metrics::page;
use crate::records::batch;
use crate::security::acls;
use crate::topics::{
    FETCH_VERSION, FetchOptions, LONG_WAIT_MS, Topic, create, delete_records_in, fetch_request,
    partitions_of, produce, records_of,
};
use crate::wire::{Sent, Wire};

/// Tails all partitions of a topic, with a session or by repeating its request.
struct Consumer<'a> {
    wire: Wire,
    topic: &'a Topic,
    offsets: Vec<(i32, i64)>,
    changed: Vec<(i32, i64)>,
    session: Option<(i32, i32)>,
}

impl Consumer<'_> {
    /// Returns once every partition is idle.
    fn start(wire: Wire, topic: &Topic, count: i32, has_session: bool) -> Consumer<'_> {
        let offsets: Vec<_> = (0..count).map(|index| (index, 0)).collect();
        let session = has_session.then_some((0, 0));
        let mut consumer = Consumer {
            wire,
            topic,
            changed: offsets.clone(),
            offsets,
            session,
        };
        (0..2).for_each(|_| drop(consumer.poll()));
        consumer
    }

    fn send(&mut self, max_wait_ms: i32) -> Sent<FetchRequest> {
        let changed = std::mem::take(&mut self.changed);
        let named = self.session.map_or(&self.offsets, |_| &changed);
        let options = FetchOptions {
            max_wait_ms,
            min_bytes: 1,
            ..FetchOptions::default()
        };
        let mut request = fetch_request(FETCH_VERSION, self.topic, named, options);
        (request.session_id, request.session_epoch) = self.session.unwrap_or((0, -1));
        self.wire.send(FETCH_VERSION, &request)
    }

    fn receive(&mut self, sent: Sent<FetchRequest>) -> Vec<PartitionData> {
        let response = self.wire.receive(sent);
        assert_eq!(response.error_code, 0);
        self.session = self.session.map(|it| (response.session_id, it.1 + 1));
        let partitions = partitions_of(response);
        for data in partitions.iter().filter(|it| !records_of(it).is_empty()) {
            let position = &mut self.offsets[data.partition_index as usize];
            position.1 += records_of(data).len() as i64;
            self.changed.push(*position);
        }
        partitions
    }

    fn poll(&mut self) -> Vec<PartitionData> {
        let sent = self.send(0);
        self.receive(sent)
    }
}

#[test]
fn each_new_batch_costs_one_read() {
    let broker = TestBroker::start(&["metrics.listener=127.0.0.1:0"]);
    let metric = |name| page(broker.info().metrics_address.unwrap()).sum(name, &[]);
    let mut wire = broker.connect();
    for has_session in [false, true] {
        let topic = create(&mut wire, &has_session.to_string(), 20, &[]);
        let mut consumer = Consumer::start(broker.connect(), &topic, 20, has_session);
        let before = metric("ringlog_fetch_partition_reads_total");
        for index in 0..4 {
            produce(&mut wire, &topic, index, &batch(&["before the request"]));
            consumer.poll();
            assert_eq!(consumer.changed, [(index, 1)]);
            let sent = consumer.send(LONG_WAIT_MS);
            eventually("the fetch waits", || {
                (metric("ringlog_parked_fetches") == 1.0).then_some(())
            });
            produce(&mut wire, &topic, index + 4, &batch(&["during the wait"]));
            consumer.receive(sent);
            assert_eq!(consumer.changed, [(index + 4, 1)]);
        }
        assert_eq!(metric("ringlog_fetch_partition_reads_total") - before, 8.0);
    }
}

#[test]
fn small_new_batches_are_fetched_without_asking_their_owners() {
    const ROUND_COUNT: i64 = 50;
    let broker = TestBroker::start(&["metrics.listener=127.0.0.1:0", "shards=2"]);
    let messages =
        || page(broker.info().metrics_address.unwrap()).sum("ringlog_mesh_messages_total", &[]);
    let mut wire = broker.connect();
    for has_session in [false, true] {
        let topic = create(&mut wire, &has_session.to_string(), 2, &[]);
        let mut consumer = Consumer::start(broker.connect(), &topic, 2, has_session);
        let before = messages();
        for round in 1..=ROUND_COUNT {
            for index in 0..2 {
                produce(&mut wire, &topic, index, &batch(&["x"]));
            }
            consumer.poll();
            assert_eq!(consumer.offsets, [(0, round), (1, round)]);
        }
        // One Produce request of each round takes two messages, and asking would take two more.
        let per_round = (messages() - before) / ROUND_COUNT as f64;
        assert!((2.0..4.0).contains(&per_round), "{per_round}");
    }
}

#[test]
fn a_consumer_that_pauses_and_seeks_gets_what_a_new_connection_gets() {
    let broker = TestBroker::start(&[]);
    let (mut wire, mut random) = (broker.connect(), fastrand::Rng::with_seed(1));
    let with_records = |partitions: Vec<PartitionData>| {
        let mut partitions = Vec::from_iter(
            partitions
                .into_iter()
                .filter(|it| !records_of(it).is_empty()),
        );
        partitions.sort_by_key(|it| it.partition_index);
        partitions
    };
    for has_session in [false, true] {
        let topic = create(&mut wire, &has_session.to_string(), 3, &[]);
        let mut consumer = Consumer::start(broker.connect(), &topic, 3, has_session);
        for round in 0..30 {
            for _ in 0..random.usize(..8) {
                let value = "x".repeat([1, 1, 12_000, 12_000, 20_000][random.usize(..5)]);
                produce(
                    &mut wire,
                    &topic,
                    random.i32(0..3),
                    &batch(&[value.as_str()]),
                );
            }
            if random.bool() {
                consumer.offsets[0].1 = (consumer.offsets[0].1 - 1).max(0);
                consumer.changed = consumer.offsets.clone();
            }
            let request = fetch_request(
                FETCH_VERSION,
                &topic,
                &consumer.offsets,
                FetchOptions::default(),
            );
            let expected = partitions_of(broker.connect().call(FETCH_VERSION, &request));
            assert!(
                with_records(consumer.poll()) == with_records(expected),
                "round {round}"
            );
        }
    }
}

#[test]
fn a_new_log_start_and_acl_changes_reach_an_idle_partition() {
    let broker = acls::start(&[]);
    let mut wire = acls::admin(&broker);
    for (name, has_session) in [("a", false), ("b", true)] {
        let topic = create(&mut wire, name, 1, &[]);
        acls::add(&mut wire, [acls::allow_all(Resource::Topic(name))]);
        produce(&mut wire, &topic, 0, &batch(&["x"]));
        let mut consumer = Consumer::start(acls::user(&broker), &topic, 1, has_session);
        assert_eq!(delete_records_in(&mut wire, 2, name, 0, 1), (0, 1));
        assert_eq!(consumer.poll()[0].log_start_offset, 1);
        assert_eq!(acls::delete(&mut wire, 3, [acls::named(name)])[0].0, 0);
        assert_eq!(
            consumer.poll()[0].error_code,
            ResponseError::TopicAuthorizationFailed.code()
        );
    }
}
