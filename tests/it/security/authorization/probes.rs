//! One request for each case, on topic `t` or `new`, group `g` or transactional ID `x`.

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::*;

use crate::config::apis::{SET, alter, value};
use crate::groups::coordinator::committed;
use crate::records::batch;
use crate::topics::{
    ACKS_ALL, FetchOptions, LATEST, Topic, delete_records_in, end_offset, fetch_request,
    init_producer_id, list_offset_in, new_topic, partitions_of, produce_in, text, topic_name,
};
use crate::wire::Wire;

/// What a denied request must not change: topics, partition counts, records, settings,
/// credentials and quotas.
pub(super) fn state(wire: &mut Wire) -> String {
    let topics = all_topics(wire).into_iter();
    let topics: Vec<_> = topics.map(|t| (t.name, t.partitions.len())).collect();
    let end = end_offset(wire, &named("t"), 0);
    let settings = [(2, "t"), (4, "1")].map(|resource| value(wire, resource, "compression.type"));
    let offset = committed(wire, "g");
    let security = super::security_probes::state(wire);
    format!("{topics:?} {end} {settings:?} {offset:?} {security}")
}

fn named(name: &str) -> Topic {
    let name = name.to_owned();
    Topic {
        name,
        ..Topic::unknown()
    }
}

pub(super) fn produce<const VERSION: i16>(wire: &mut Wire, topic: &Topic) -> i32 {
    let response = produce_in(wire, VERSION, ACKS_ALL, topic, 0, &batch(&["x"]));
    response.error_code.into()
}

pub(super) fn produce_to_new(wire: &mut Wire, _: &Topic) -> i32 {
    produce::<12>(wire, &named("new"))
}

pub(super) fn fetch<const VERSION: i16, const REPLICA: i32>(wire: &mut Wire, topic: &Topic) -> i32 {
    let request = fetch_request(VERSION, topic, &[(0, 0)], FetchOptions::default());
    let response = wire.call(VERSION, &request.with_replica_id(BrokerId(REPLICA)));
    partitions_of(response)[0].error_code.into()
}

pub(super) fn list_offsets(wire: &mut Wire, topic: &Topic) -> i32 {
    list_offset_in(wire, 10, topic, 0, LATEST).error_code.into()
}

fn all_topics(wire: &mut Wire) -> Vec<MetadataResponseTopic> {
    let request = MetadataRequest::default().with_topics(None);
    wire.call(12, &request).topics
}

fn metadata(wire: &mut Wire, topic: MetadataRequestTopic) -> MetadataResponseTopic {
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(true)
        .with_include_topic_authorized_operations(true);
    wire.call(12, &request).topics.remove(0)
}

fn metadata_of(wire: &mut Wire, name: &str) -> MetadataResponseTopic {
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name(name)));
    metadata(wire, topic)
}

pub(super) fn metadata_by_name(wire: &mut Wire, _: &Topic) -> i32 {
    let found = metadata_of(wire, "t");
    assert_eq!(found.topic_id.is_nil(), found.error_code != 0);
    found.error_code.into()
}

pub(super) fn metadata_by_id(wire: &mut Wire, topic: &Topic) -> i32 {
    let asked = MetadataRequestTopic::default().with_name(None);
    let found = metadata(wire, asked.with_topic_id(topic.id));
    assert_eq!(found.name.is_none(), found.error_code != 0);
    found.error_code.into()
}

pub(super) fn metadata_lists_topic(wire: &mut Wire, topic: &Topic) -> i32 {
    let topics = all_topics(wire);
    topics.iter().any(|one| one.topic_id == topic.id).into()
}

pub(super) fn auto_create(wire: &mut Wire, _: &Topic) -> i32 {
    metadata_of(wire, "new").error_code.into()
}

pub(super) fn topic_operations(wire: &mut Wire, _: &Topic) -> i32 {
    metadata_of(wire, "t").topic_authorized_operations
}

pub(super) fn find_coordinator<const VERSION: i16, const TYPE: i8>(
    wire: &mut Wire,
    _: &Topic,
) -> i32 {
    let key = text(if TYPE == 0 { "g" } else { "x" });
    let request = FindCoordinatorRequest::default().with_key_type(TYPE);
    if VERSION < 4 {
        return wire.call(VERSION, &request.with_key(key)).error_code.into();
    }
    let response = wire.call(VERSION, &request.with_coordinator_keys(vec![key]));
    response.coordinators[0].error_code.into()
}

fn create_new(wire: &mut Wire, validate_only: bool) -> CreatableTopicResult {
    let request = CreateTopicsRequest::default()
        .with_topics(vec![new_topic("new", 1, &[])])
        .with_validate_only(validate_only);
    wire.call(7, &request).topics.remove(0)
}

pub(super) fn create_topic(wire: &mut Wire, _: &Topic) -> i32 {
    create_new(wire, false).error_code.into()
}

pub(super) fn created_configs(wire: &mut Wire, _: &Topic) -> i32 {
    let created = create_new(wire, true);
    assert_eq!(created.error_code, 0);
    let is_hidden = created.configs.unwrap().is_empty();
    assert_eq!(is_hidden, created.topic_config_error_code != 0);
    created.topic_config_error_code.into()
}

fn delete(wire: &mut Wire, topic: DeleteTopicState) -> DeletableTopicResult {
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000);
    wire.call(6, &request).responses.remove(0)
}

pub(super) fn delete_if_present(wire: &mut Wire, name: &str) -> i32 {
    let topic = DeleteTopicState::default().with_name(Some(topic_name(name)));
    delete(wire, topic).error_code.into()
}

pub(super) fn delete_by_name(wire: &mut Wire, _: &Topic) -> i32 {
    delete_if_present(wire, "t")
}

pub(super) fn delete_by_id(wire: &mut Wire, topic: &Topic) -> i32 {
    let topic = DeleteTopicState::default().with_topic_id(topic.id);
    delete(wire, topic).error_code.into()
}

pub(super) fn deletion_names_topic(wire: &mut Wire, topic: &Topic) -> i32 {
    let topic = DeleteTopicState::default().with_topic_id(topic.id);
    delete(wire, topic).name.is_some().into()
}

pub(super) fn delete_records(wire: &mut Wire, _: &Topic) -> i32 {
    delete_records_in(wire, 2, "t", 0, 0).0.into()
}

pub(super) fn init_producer(wire: &mut Wire, _: &Topic) -> i32 {
    wire.call(5, &init_producer_id(1000)).error_code.into()
}

pub(super) fn init_transactions(wire: &mut Wire, _: &Topic) -> i32 {
    let request = init_producer_id(1000).with_transactional_id(Some(text("x").into()));
    wire.call(5, &request).error_code.into()
}

pub(super) fn epoch_end(wire: &mut Wire, _: &Topic) -> i32 {
    let topic = OffsetForLeaderTopic::default()
        .with_topic(topic_name("t"))
        .with_partitions(vec![OffsetForLeaderPartition::default()]);
    let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
    let response = wire.call(4, &request);
    response.topics[0].partitions[0].error_code.into()
}

fn resource_name(resource_type: i8) -> &'static str {
    match resource_type {
        2 => "t",
        4 => "1",
        _ => "g",
    }
}

pub(super) fn describe_configs<const TYPE: i8>(wire: &mut Wire, _: &Topic) -> i32 {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TYPE)
        .with_resource_name(text(resource_name(TYPE)));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let result = wire.call(4, &request).results.remove(0);
    assert_eq!(result.configs.is_empty(), result.error_code != 0);
    result.error_code.into()
}

pub(super) fn replace_configs(wire: &mut Wire, resource_type: i8, names: &[&str]) -> Vec<i16> {
    let config = alter_configs_request::AlterableConfig::default()
        .with_name(text("compression.type"))
        .with_value(Some(text("lz4")));
    let resources = names.iter().map(|name| {
        alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_configs(vec![config.clone()])
    });
    let request = AlterConfigsRequest::default().with_resources(resources.collect());
    let responses = wire.call(2, &request).responses;
    responses.iter().map(|one| one.error_code).collect()
}

pub(super) fn alter_configs<const TYPE: i8>(wire: &mut Wire, _: &Topic) -> i32 {
    replace_configs(wire, TYPE, &[resource_name(TYPE)])[0].into()
}

pub(super) fn alter_one<const TYPE: i8>(wire: &mut Wire, _: &Topic) -> i32 {
    let change = ("compression.type", SET, Some("zstd"));
    alter(wire, (TYPE, resource_name(TYPE)), change).0.into()
}

pub(super) fn list_resources(wire: &mut Wire, _: &Topic) -> i32 {
    let response = wire.call(1, &ListConfigResourcesRequest::default());
    assert_eq!(
        response.config_resources.is_empty(),
        response.error_code != 0
    );
    response.error_code.into()
}

pub(super) fn describe_log_dirs(wire: &mut Wire, _: &Topic) -> i32 {
    let request = DescribeLogDirsRequest::default().with_topics(None);
    let (old, new) = (wire.call(1, &request), wire.call(4, &request));
    assert_eq!(old.results.is_empty(), new.error_code != 0);
    new.error_code.into()
}

pub(super) fn move_replica(wire: &mut Wire, _: &Topic) -> i32 {
    let described = wire.call(4, &DescribeLogDirsRequest::default().with_topics(None));
    let current = std::path::Path::new(described.results[0].log_dir.as_str());
    crate::storage::log_dir_moves::request_move(wire, ("t", 0), current).into()
}

pub(super) fn create_partitions(wire: &mut Wire, _: &Topic) -> i32 {
    let topic = CreatePartitionsTopic::default()
        .with_name(topic_name("t"))
        .with_count(2)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000);
    wire.call(3, &request).results[0].error_code.into()
}

pub(super) fn cluster_operations(wire: &mut Wire, _: &Topic) -> i32 {
    let request =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    wire.call(2, &request).cluster_authorized_operations
}

pub(super) fn describe_producers(wire: &mut Wire, _: &Topic) -> i32 {
    let topic = describe_producers_request::TopicRequest::default()
        .with_name(topic_name("t"))
        .with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    let response = wire.call(0, &request);
    response.topics[0].partitions[0].error_code.into()
}

pub(super) fn describe_topic(wire: &mut Wire, _: &Topic) -> i32 {
    let topic =
        describe_topic_partitions_request::TopicRequest::default().with_name(topic_name("t"));
    let request = DescribeTopicPartitionsRequest::default().with_topics(vec![topic]);
    let topics = wire.call(0, &request).topics;
    assert_eq!(topics.len(), 1);
    topics[0].error_code.into()
}

pub(super) fn page_lists_topic(wire: &mut Wire, topic: &Topic) -> i32 {
    let page = wire.call(0, &DescribeTopicPartitionsRequest::default());
    page.topics.iter().any(|t| t.topic_id == topic.id).into()
}
