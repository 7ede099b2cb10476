//! `__consumer_offsets`: how it is created, and what clients may do with it.

use std::path::Path;

use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, FindCoordinatorRequest, MetadataRequest,
    OffsetFetchRequest,
};
use ringlog_protocol::types::ErrorCode;

use crate::broker::{TestBroker, directory};
use crate::config::apis::{TOPIC, value};
use crate::eventually;
use crate::process::BrokerProcess;
use crate::records::batch;
use crate::storage::formats::{SETTINGS, copy_of};
use crate::storage::kafkas_directories::SAMPLE;
use crate::topics::{
    ACKS_ALL, Topic, code, create, end_offset, new_topic, produce_in, text, topic_name, works,
};
use crate::wire::Wire;

const OFFSETS: &str = "__consumer_offsets";

fn find_request() -> FindCoordinatorRequest {
    FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")])
}

fn find(wire: &mut Wire) -> i16 {
    wire.call(6, &find_request()).coordinators[0].error_code
}

fn describe(wire: &mut Wire, may_create: bool) -> MetadataResponseTopic {
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name(OFFSETS)));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(may_create);
    wire.call(12, &request).topics.remove(0)
}

fn settings(wire: &mut Wire) -> [String; 3] {
    let keys = ["cleanup.policy", "compression.type", "segment.bytes"];
    keys.map(|key| value(wire, (TOPIC, OFFSETS), key).0.unwrap())
}

#[test]
fn the_first_lookups_create_the_topic_without_any_configuration() {
    let broker = TestBroker::start(&["auto.create.topics.enable=false", "compression.type=lz4"]);
    let mut wires = [broker.connect(), broker.connect(), broker.connect()];
    assert!(describe(&mut wires[0], true).partitions.is_empty());
    let sent = wires.each_mut().map(|wire| wire.send(6, &find_request()));
    for (wire, sent) in wires.iter_mut().zip(sent) {
        assert_eq!(wire.receive(sent).coordinators[0].error_code, 0);
    }
    let topic = describe(&mut wires[0], false);
    assert!(topic.is_internal);
    assert_eq!(topic.partitions.len(), 50);
    assert_eq!(
        settings(&mut wires[0]),
        ["compact", "producer", "104857600"]
    );
}

#[test]
fn metadata_creates_the_topic_as_configured_and_producers_are_rejected() {
    let broker = TestBroker::start(&[
        "offsets.topic.num.partitions=3",
        "offsets.topic.segment.bytes=1000",
    ]);
    let wire = &mut broker.connect();
    let described = describe(wire, true);
    assert_eq!(described.partitions.len(), 3);
    assert_eq!(settings(wire), ["compact", "producer", "1048576"]);
    let topic = Topic {
        name: OFFSETS.to_owned(),
        id: described.topic_id,
    };
    for version in [12, 13] {
        let rejected = produce_in(wire, version, ACKS_ALL, &topic, 0, &batch(&["x"]));
        assert_eq!(rejected.error_code, code(ErrorCode::InvalidTopicException));
    }
    assert_eq!(end_offset(wire, &topic, 0), 0);
}

#[test]
fn an_existing_topic_is_used_and_a_deleted_one_is_created_again() {
    let broker = TestBroker::start(&["offsets.topic.num.partitions=3"]);
    let wire = &mut broker.connect();
    let topic = create(wire, OFFSETS, 2, &[]);
    assert_eq!(find(wire), 0);
    assert_eq!(describe(wire, false).partitions.len(), 2);
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![DeleteTopicState::default().with_topic_id(topic.id)])
        .with_timeout_ms(30_000);
    assert_eq!(wire.call(6, &request).responses[0].error_code, 0);
    assert_eq!(find(wire), 0);
    assert_eq!(describe(wire, false).partitions.len(), 3);
}

#[test]
fn a_failed_creation_makes_the_coordinator_unavailable() {
    let broker = TestBroker::start(&["offsets.topic.num.partitions=20000"]);
    let wire = &mut broker.connect();
    assert_eq!(find(wire), code(ErrorCode::CoordinatorNotAvailable));
    works(wire, "t");
}

#[test]
fn groups_work_when_topics_have_used_up_their_share_of_descriptors() {
    let directory = directory();
    let limited = ["sh", "-c", "ulimit -n 1024 && exec \"$0\" \"$@\""];
    let mut broker = BrokerProcess::start_by(&limited, directory.path());
    let wire = &mut broker.connect();
    create(wire, "t", 256, &[("flush.before.ack", "false")]);
    let one_more = CreateTopicsRequest::default().with_topics(vec![new_topic("u", 1, &[])]);
    let rejected = wire.call(7, &one_more).topics.remove(0);
    assert_eq!(rejected.error_code, code(ErrorCode::PolicyViolation));
    assert_eq!(find(wire), 0);
    broker.kill();
    let broker = BrokerProcess::start_by(&limited, directory.path());
    assert_eq!(find(&mut broker.connect()), 0);
}

#[test]
fn an_imported_kafka_directory_keeps_its_offsets_and_partition_count() {
    let directory = copy_of(Path::new(SAMPLE));
    let broker = BrokerProcess::start(directory.path(), &SETTINGS);
    let wire = &mut broker.connect();
    assert_eq!(find(wire), 0);
    assert_eq!(describe(wire, false).partitions.len(), 1);
    let request = OffsetFetchRequest::default()
        .with_group_id(text("readers").into())
        .with_topics(None);
    let fetched = eventually("the coordinator has loaded", || {
        Some(wire.call(7, &request)).filter(|fetched| fetched.error_code == 0)
    });
    let partitions = fetched.topics[0].partitions.iter();
    let offsets = partitions.map(|one| (one.partition_index, one.committed_offset));
    assert_eq!(offsets.collect::<Vec<_>>(), [(0, 0), (1, 5)]);
}
