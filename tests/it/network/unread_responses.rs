//! Large responses to small requests count against a limit while their clients do not read them.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{CreateTopicsRequest, DescribeConfigsRequest};
use kafka_protocol::protocol::Request;
use ringlog_protocol::metrics::Gauge;

use crate::broker::TestBroker;
use crate::eventually;
use crate::topics::{new_topic, text, works};
use crate::wire::Wire;

const SILENT_COUNT: usize = 6;

/// Waiting responses get 2 MiB, and the kernel takes little of each.
const SETTINGS: &[&str] = &[
    "shards=1",
    "shard.request.memory.bytes=4194304",
    "socket.request.max.bytes=1048576",
    "socket.send.buffer.bytes=16384",
];

/// Sends a request whose response has more than 1 MiB on connections that then do not read.
fn silent_clients<R: Request>(broker: &TestBroker, version: i16, request: &R) -> Vec<Wire> {
    let mut wires: Vec<Wire> = (0..SILENT_COUNT).map(|_| broker.connect()).collect();
    // The broker counts a connection once it serves it.
    for (number, wire) in wires.iter_mut().enumerate() {
        works(wire, &format!("t{number}"));
    }
    for wire in &mut wires {
        let (frame, _unread) = wire.frame(version, request);
        wire.write(&frame);
    }
    wires
}

fn wait_until_most_are_closed(broker: &TestBroker) {
    eventually("the silent clients are disconnected", || {
        let count = broker.snapshot().gauge(Gauge::Connections);
        (count < SILENT_COUNT as i64 / 2).then_some(())
    });
}

#[test]
fn a_client_that_reads_gets_its_listing_and_those_that_do_not_are_closed() {
    const BROKER: i8 = 4;
    const RESOURCE_COUNT: usize = 50;
    let broker = TestBroker::start(&[SETTINGS, &["node.id=1"]].concat());
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text("1"))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource; RESOURCE_COUNT])
        .with_include_documentation(true);
    let _silent = silent_clients(&broker, 4, &request);
    let mut reader = broker.connect();
    works(&mut reader, "meanwhile");
    assert_eq!(reader.call(4, &request).results.len(), RESOURCE_COUNT);
    drop(reader);
    wait_until_most_are_closed(&broker);
}

#[test]
fn responses_count_whatever_their_api() {
    let broker = TestBroker::start(SETTINGS);
    let topics = (0..1000).map(|number| new_topic(&format!("new{number}"), 1, &[]));
    let request = CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(30_000)
        .with_validate_only(true);
    let _silent = silent_clients(&broker, 7, &request);
    wait_until_most_are_closed(&broker);
    works(&mut broker.connect(), "afterwards");
}
