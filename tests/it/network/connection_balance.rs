//! Heavy connections that share a shard move apart, and their clients notice nothing.

use bytes::Bytes;
use kafka_protocol::messages::{ApiVersionsRequest, FetchRequest, ProduceRequest, ProduceResponse};

use super::connection_moves::total;
use crate::broker::TestBroker;
use crate::config::apis::{BROKER, set};
use crate::eventually;
use crate::records::batch;
use crate::security::acls::AUTHORIZER;
use crate::security::listeners::{authenticate, handshake};
use crate::security::tls::Secured;
use crate::topics::{
    ACKS_ALL, FETCH_VERSION, FetchOptions, LONG_WAIT_MS, PRODUCE_VERSION, Topic, create,
    end_offset, fetch_request, partitions_of, produce, produce_request,
};
use crate::wire::{Sent, Wire};

const MOVES: &str = "ringlog_connection_balance_moves_total";
const ABANDONED: &str = "ringlog_connection_moves_abandoned_total";
const KILL_SAFE: &str = "log.flush.before.ack=false";

/// Partition 0 has one record of this size. Each heavy connection also has a partition to write to.
const RECORD_SIZE: usize = 900_000;

/// Large fetches in each round, so that even a few rounds a second are a heavy load.
const FETCH_COUNT: usize = 4;

/// Two connections on shard 0, and an idle one on shard 1.
struct Crowd {
    heavy: [Wire; 2],
    idle: Wire,
    topic: Topic,
}

impl Crowd {
    fn connect(broker: &TestBroker, connect: impl Fn() -> Wire) -> Crowd {
        let [first, mut idle, second] = [(); 3].map(|()| {
            let mut wire = connect();
            wire.call(0, &ApiVersionsRequest::default());
            wire
        });
        assert_eq!(connection_counts(broker), [2.0, 1.0]);
        let topic = create(&mut idle, "t", 3, &[]);
        produce(&mut idle, &topic, 0, &batch(&["x".repeat(RECORD_SIZE)]));
        Crowd {
            heavy: [first, second],
            idle,
            topic,
        }
    }

    fn fetch(&mut self) {
        let request = large_fetch(&self.topic);
        for wire in &mut self.heavy {
            for _ in 0..FETCH_COUNT {
                let sent = wire.send(FETCH_VERSION, &request);
                receive_large(wire, sent);
            }
        }
    }
}

fn connection_counts(broker: &TestBroker) -> [f64; 2] {
    ["0", "1"].map(|it| total(broker, "ringlog_connections", &[("shard", it)]))
}

fn large_fetch(topic: &Topic) -> FetchRequest {
    fetch_request(FETCH_VERSION, topic, &[(0, 0)], FetchOptions::default())
}

/// Returns the ID of the response's fetch session.
fn receive_large(wire: &mut Wire, sent: Sent<FetchRequest>) -> i32 {
    let response = wire.receive(sent);
    let session_id = response.session_id;
    let data = partitions_of(response).remove(0);
    assert_eq!(data.error_code, 0);
    assert!(data.records.unwrap().len() > RECORD_SIZE);
    session_id
}

fn small_produce(topic: &Topic, partition: i32) -> ProduceRequest {
    let records = Some(batch(&["x"]));
    produce_request(PRODUCE_VERSION, ACKS_ALL, topic, partition, records)
}

fn base_offset(response: &ProduceResponse) -> i64 {
    let result = &response.responses[0].partition_responses[0];
    assert_eq!(result.error_code, 0);
    result.base_offset
}

/// Repeats `round` until a counter has risen.
fn repeat_until(broker: &TestBroker, counter: &str, mut round: impl FnMut()) {
    eventually(counter, || {
        round();
        (total(broker, counter, &[]) > 0.0).then_some(())
    });
}

/// A client whose writes end in the middle of a request, so the broker always has bytes buffered.
struct Pipeliner {
    wire: Wire,
    partition: i32,
    round_count: i64,
    session_id: i32,
    session_epoch: i32,
    /// The unsent half of a request.
    rest: (Bytes, Sent<ProduceRequest>),
}

impl Pipeliner {
    fn new(mut wire: Wire, topic: &Topic, partition: i32) -> Pipeliner {
        let sent = wire.send(FETCH_VERSION, &large_fetch(topic).with_session_epoch(0));
        let session_id = receive_large(&mut wire, sent);
        assert_ne!(session_id, 0);
        Pipeliner {
            rest: wire.frame(PRODUCE_VERSION, &small_produce(topic, partition)),
            wire,
            partition,
            round_count: 0,
            session_id,
            session_epoch: 0,
        }
    }

    /// Writes the rest of a Produce request, incremental fetches and half of the next at once.
    fn round(&mut self, topic: &Topic) {
        let fetches = [(); FETCH_COUNT].map(|()| {
            self.session_epoch += 1;
            let request = large_fetch(topic)
                .with_session_id(self.session_id)
                .with_session_epoch(self.session_epoch);
            self.wire.frame(FETCH_VERSION, &request)
        });
        let next = small_produce(topic, self.partition);
        let (mut frame, sent) = self.wire.frame(PRODUCE_VERSION, &next);
        let half = frame.split_to(frame.len() / 2);
        let (rest, produced) = std::mem::replace(&mut self.rest, (frame, sent));
        let mut bytes = rest.to_vec();
        fetches.iter().for_each(|it| bytes.extend(&it.0));
        bytes.extend(half);
        self.wire.write(&bytes);
        assert_eq!(base_offset(&self.wire.receive(produced)), self.round_count);
        for (_, sent) in fetches {
            assert_eq!(receive_large(&mut self.wire, sent), self.session_id);
        }
        self.round_count += 1;
    }
}

#[test]
fn a_sasl_ssl_connection_moves_with_its_user_its_fetch_session_and_its_buffered_requests() {
    let secured = Secured::start(&[
        "listeners=SASL_SSL://127.0.0.1:0",
        "security.inter.broker.protocol=SASL_SSL",
        "sasl.enabled.mechanisms=PLAIN",
        "sasl.mechanism.inter.broker.protocol=PLAIN",
        "listener.name.sasl_ssl.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"secret\";",
        AUTHORIZER,
        "super.users=User:alice",
        KILL_SAFE,
    ]);
    let broker = &secured.broker;
    let mut crowd = Crowd::connect(broker, || {
        let mut wire = secured.wire(None);
        assert_eq!(handshake(&mut wire, 1, "PLAIN"), 0);
        assert_eq!(authenticate(&mut wire, "alice", "secret").error_code, 0);
        wire
    });
    let (topic, [first, second]) = (&crowd.topic, crowd.heavy);
    let mut clients = [(first, 1), (second, 2)].map(|(wire, it)| Pipeliner::new(wire, topic, it));
    let mut round = || clients.iter_mut().for_each(|it| it.round(topic));
    repeat_until(broker, MOVES, &mut round);

    let sent = || ["0", "1"].map(|it| total(broker, "ringlog_sent_bytes_total", &[("shard", it)]));
    let before = sent();
    round();
    round();
    for (after, before) in sent().into_iter().zip(before) {
        assert!(after - before > (FETCH_COUNT * RECORD_SIZE) as f64);
    }
    for client in &clients {
        let stored_count = end_offset(&mut crowd.idle, topic, client.partition);
        assert_eq!(stored_count, client.round_count);
    }
    assert_eq!(connection_counts(broker), [1.0, 2.0]);
    assert_eq!(
        total(broker, "ringlog_connections_accepted_total", &[]),
        3.0
    );
    assert_eq!(total(broker, "ringlog_connections_closed_total", &[]), 0.0);
}

#[test]
fn a_move_does_not_hold_back_the_request_that_a_long_poll_waits_for() {
    let broker = TestBroker::start(&[KILL_SAFE]);
    let mut crowd = Crowd::connect(&broker, || broker.connect());
    let waiting = FetchOptions {
        max_wait_ms: LONG_WAIT_MS,
        ..FetchOptions::default()
    };
    let mut offset = 0;
    // The first request after a decision is nearly always the poll, because it opens each write.
    repeat_until(&broker, ABANDONED, || {
        for (wire, partition) in crowd.heavy.iter_mut().zip(1..) {
            let topic = &crowd.topic;
            let poll = fetch_request(FETCH_VERSION, topic, &[(partition, offset)], waiting);
            let poll = wire.frame(FETCH_VERSION, &poll);
            let produce = wire.frame(PRODUCE_VERSION, &small_produce(topic, partition));
            let fetches =
                [(); FETCH_COUNT].map(|()| wire.frame(FETCH_VERSION, &large_fetch(topic)));
            let mut bytes = [poll.0, produce.0].concat();
            fetches.iter().for_each(|it| bytes.extend(&it.0));
            wire.write(&bytes);
            let polled = partitions_of(wire.receive(poll.1));
            assert_eq!(polled[0].high_watermark, offset + 1);
            assert_eq!(base_offset(&wire.receive(produce.1)), offset);
            for (_, sent) in fetches {
                receive_large(wire, sent);
            }
        }
        offset += 1;
    });
    // The attempt is repeated, and succeeds for a client that waits for its responses.
    repeat_until(&broker, MOVES, || crowd.fetch());
}

#[test]
fn nothing_moves_until_the_setting_is_switched_on() {
    let key = "shard.balance.connections.enable";
    let off = TestBroker::start(&[&format!("{key}=false")]);
    let mut unmoved = Crowd::connect(&off, || off.connect());
    // The same load moves a connection on two other brokers, one after the other.
    for _ in 0..2 {
        let on = TestBroker::start(&[]);
        let mut control = Crowd::connect(&on, || on.connect());
        repeat_until(&on, MOVES, || {
            unmoved.fetch();
            control.fetch();
        });
    }
    assert_eq!(connection_counts(&off), [2.0, 1.0]);
    set(&mut unmoved.idle, (BROKER, ""), key, "true");
    repeat_until(&off, MOVES, || unmoved.fetch());
}
