//! Requests that are small on the wire and large in memory, or whose answers are: the broker's
//! memory stays within what it is set to.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_request::FetchTopic;
use kafka_protocol::messages::{
    DescribeConfigsRequest, DescribeProducersRequest, FetchRequest, FindCoordinatorRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};

use crate::DEADLINE;
use crate::broker::directory;
use crate::process::BrokerProcess;
use crate::records::batch;
use crate::topics::{
    FetchOptions, LONG_WAIT_MS, PRODUCE_VERSION, create, fetch_request, partitions_of, produce,
    produce_request, text, topic_name, works,
};
use crate::wire::{Outcome, Wire};

const DESCRIBE_VERSION: i16 = 4;
const BROKER: i8 = 4;
const PRODUCERS_VERSION: i16 = 0;
const COORDINATOR_VERSION: i16 = 4;

/// The last one that names topics: one without a name is three bytes.
const FETCH_VERSION: i16 = 12;

const MIB: usize = 1 << 20;

/// Sends a request several times without reading anything.
fn send_often<R: Request>(wire: &mut Wire, version: i16, request: &R, count: usize) {
    for _ in 0..count {
        let (frame, _unread) = wire.frame(version, request);
        wire.write(&frame);
    }
}

fn next_size(wire: &mut Wire) -> usize {
    match wire.read() {
        Outcome::Frame(frame) => frame.len(),
        Outcome::Closed => panic!("the connection was closed"),
    }
}

/// The settings of the broker, asked for `count` times in one request.
fn describe_often(count: usize) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text("1"))
        .with_configuration_keys(None);
    DescribeConfigsRequest::default()
        .with_resources(vec![resource; count])
        .with_include_synonyms(true)
        .with_include_documentation(true)
}

#[test]
fn answers_that_are_not_read_yet_take_little() {
    const REQUEST_COUNT: usize = 8;
    const GROWTH_MAX: usize = 64 * MIB;
    let directory = directory();
    let broker = BrokerProcess::start(directory.path(), &["node.id=1"]);
    let mut wire = broker.connect();
    let once = wire.call(DESCRIBE_VERSION, &describe_often(1));
    assert!(once.results[0].configs.len() > 50);
    let thrice = wire.call(DESCRIBE_VERSION, &describe_often(3));
    assert_eq!(thrice.results, vec![once.results[0].clone(); 3]);
    let before = broker.peak_resident_size();
    send_often(
        &mut wire,
        DESCRIBE_VERSION,
        &describe_often(2000),
        REQUEST_COUNT,
    );
    works(&mut broker.connect(), "meanwhile");
    let sizes: Vec<usize> = (0..REQUEST_COUNT).map(|_| next_size(&mut wire)).collect();
    assert!(sizes.iter().all(|&size| size > 10 * MIB), "{sizes:?}");
    let grown = broker.peak_resident_size() - before;
    assert!(grown < GROWTH_MAX, "{grown} bytes more than before");
}

/// The tails of the logs keep the newest batches: not the requests that they came with.
#[test]
fn a_small_batch_does_not_keep_its_large_request_in_memory() {
    produce_beside_a_rejected_batch(5_000, "shard.tail.cache.bytes=2097152");
}

/// The batch is too large to be copied. By its own size, the cache would keep 80 requests.
#[test]
fn cached_batches_keep_no_more_request_bytes_than_the_budget() {
    produce_beside_a_rejected_batch(100_000, "shard.tail.cache.bytes=8388608");
}

fn produce_beside_a_rejected_batch(value_size: usize, cache: &str) {
    const REQUEST_COUNT: usize = 150;
    const GROWTH_MAX: usize = 40 * MIB;
    let directory = directory();
    let broker = BrokerProcess::start(directory.path(), &["shards=2", cache]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let small = batch(&["x".repeat(value_size)]);
    let mut request = produce_request(PRODUCE_VERSION, -1, &topic, 0, Some(small));
    let partitions = &mut request.topic_data[0].partition_data;
    let mut other = partitions[0].clone();
    // There is no such partition: its batch is refused.
    (other.index, other.records) = (99, Some(vec![7; MIB].into()));
    partitions.push(other);
    wire.call(PRODUCE_VERSION, &request);
    let before = broker.peak_resident_size();
    for _ in 0..REQUEST_COUNT {
        let response = wire.call(PRODUCE_VERSION, &request);
        let responses = &response.responses[0].partition_responses;
        let codes: Vec<i16> = responses
            .iter()
            .map(|response| response.error_code)
            .collect();
        assert_eq!(codes, [0, 3]);
    }
    let grown = broker.peak_resident_size() - before;
    assert!(grown < GROWTH_MAX, "{grown} bytes more than before");
}

/// 2 MB on the wire, 60 and more in memory.
fn many_topics() -> FetchRequest {
    FetchRequest::default()
        .with_max_bytes(1)
        .with_topics(vec![FetchTopic::default(); 700_000])
}

#[test]
fn requests_that_wait_are_counted_as_large_as_they_are_in_memory() {
    const REQUEST_COUNT: usize = 10;
    const GROWTH_MAX: usize = 250 * MIB;
    let directory = directory();
    // One of them at a time.
    let settings = ["shard.request.memory.bytes=268435456"];
    let broker = BrokerProcess::start(directory.path(), &settings);
    let (mut wire, mut other) = (broker.connect(), broker.connect());
    let topic = create(&mut other, "t", 1, &[]);
    let before = broker.peak_resident_size();
    let options = FetchOptions {
        max_wait_ms: LONG_WAIT_MS,
        ..FetchOptions::default()
    };
    let poll = wire.send(
        FETCH_VERSION,
        &fetch_request(FETCH_VERSION, &topic, &[(0, 0)], options),
    );
    send_often(&mut wire, FETCH_VERSION, &many_topics(), REQUEST_COUNT);
    produce(&mut other, &topic, 0, &batch(&["x"]));
    assert_eq!(partitions_of(wire.receive(poll)).len(), 1);
    for _ in 0..REQUEST_COUNT {
        next_size(&mut wire);
    }
    let grown = broker.peak_resident_size() - before;
    assert!(grown < GROWTH_MAX, "{grown} bytes more than before");
}

#[test]
fn a_request_that_has_no_room_when_it_is_decoded_is_rejected() {
    let directory = directory();
    let broker = BrokerProcess::start(directory.path(), &[]);
    let mut wire = broker.connect();
    send_often(&mut wire, FETCH_VERSION, &many_topics(), 1);
    assert_eq!(wire.read(), Outcome::Closed);
    works(&mut broker.connect(), "others");
}

/// The producers of partitions of a topic that does not exist.
fn many_partitions(count: i32) -> DescribeProducersRequest {
    let topic = TopicRequest::default()
        .with_name(topic_name("no-such-topic"))
        .with_partition_indexes((0..count).collect());
    DescribeProducersRequest::default().with_topics(vec![topic])
}

fn many_keys(count: usize) -> FindCoordinatorRequest {
    FindCoordinatorRequest::default().with_coordinator_keys(vec![StrBytes::default(); count])
}

/// So many connections ask for more than there is memory for, and read nothing.
fn check_rejected<R: Request>(version: i16, request: &R, connection_count: usize) {
    const GROWTH_MAX: usize = 64 * MIB;
    let directory = directory();
    let broker = BrokerProcess::start(directory.path(), &[]);
    works(&mut broker.connect(), "before");
    let before = broker.peak_resident_size();
    let mut wires: Vec<_> = (0..connection_count).map(|_| broker.connect()).collect();
    for wire in &mut wires {
        send_often(wire, version, request, 1);
    }
    // An answer, or the end.
    assert!(wires.iter_mut().all(|wire| wire.responds_within(DEADLINE)));
    let grown = broker.peak_resident_size() - before;
    assert!(grown < GROWTH_MAX, "{grown} bytes more than before");
    assert!(wires.iter_mut().all(|wire| wire.read() == Outcome::Closed));
    works(&mut broker.connect(), "others");
}

#[test]
fn the_producers_of_two_million_partitions_are_rejected() {
    check_rejected(PRODUCERS_VERSION, &many_partitions(2_000_000), 1);
}

#[test]
fn the_coordinators_of_half_a_million_groups_are_rejected() {
    check_rejected(COORDINATOR_VERSION, &many_keys(450_000), 8);
}

#[test]
fn the_settings_of_a_hundred_thousand_resources_are_rejected() {
    let resource = DescribeConfigsResource::default().with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource; 150_000]);
    check_rejected(DESCRIBE_VERSION, &request, 8);
}

#[test]
fn what_a_large_cluster_has_can_be_asked_for_at_once() {
    let directory = directory();
    let broker = BrokerProcess::start(directory.path(), &[]);
    let mut wire = broker.connect();
    let described = wire.call(PRODUCERS_VERSION, &many_partitions(20_000));
    assert_eq!(described.topics[0].partitions.len(), 20_000);
    let found = wire.call(COORDINATOR_VERSION, &many_keys(20_000));
    assert_eq!(found.coordinators.len(), 20_000);
}
