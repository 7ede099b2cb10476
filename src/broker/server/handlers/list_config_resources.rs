//! ListConfigResources (74), versions 0-1: lists the resources that can be configured (KIP-1142).
//!
//! Version 0 is the former ListClientMetricsResources and returns the subscriptions to client
//! metrics. Version 1 adds the topics, the brokers, their loggers and the groups that have
//! settings, optionally filtered by type. A type that Kafka does not define fails the whole request
//! with UNSUPPORTED_VERSION, as in Kafka.

use ringlog_protocol::messages::list_config_resources_response::ConfigResource;
use ringlog_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::metadata::ConfigResourceType;

use super::config_access::{BROKER_LOGGER, CLIENT_METRICS};
use crate::server::answer::{ReplyFuture, ResponseParts};
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The first version with resource types other than client metrics.
const TYPES_VERSION_MIN: i16 = 1;

const TOPIC: i8 = ConfigResourceType::Topic as i8;
const BROKER: i8 = ConfigResourceType::Broker as i8;
const GROUP: i8 = ConfigResourceType::Group as i8;

/// `ConfigResource.Type` of Kafka: topics, brokers, loggers, client metrics, groups.
const KNOWN_TYPES: &[i8] = &[TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ListConfigResourcesRequest = call.decode(body)?;
    Ok(Box::pin(async move { answer(&call, &request) }))
}

fn answer(call: &Call, request: &ListConfigResourcesRequest) -> Result<ResponseParts, CloseReason> {
    if !call.is_authorized(AclOperation::DescribeConfigs, Resource::Cluster) {
        let error = KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        call.count_error(error);
        return call.finish(&ListConfigResourcesResponse::default().with_error_code(error.code()));
    }
    let asked = if call.header.api_version < TYPES_VERSION_MIN {
        &[CLIENT_METRICS]
    } else {
        &request.resource_types[..]
    };
    if asked.iter().any(|number| !KNOWN_TYPES.contains(number)) {
        let error = KafkaErrorCode::UNSUPPORTED_VERSION;
        call.count_error(error);
        return call.finish(&ListConfigResourcesResponse::default().with_error_code(error.code()));
    }
    let image = call.node.shard.image();
    let is_asked = |number: i8| asked.is_empty() || asked.contains(&number);
    let mut resources = Vec::new();
    if is_asked(GROUP) {
        let groups = image.configured_groups();
        resources.extend(groups.map(|id| resource(GROUP, id.to_string())));
    }
    if is_asked(CLIENT_METRICS) {
        let names = image.client_metrics().keys();
        resources.extend(names.map(|name| resource(CLIENT_METRICS, name.to_string())));
    }
    for number in [BROKER_LOGGER, BROKER]
        .into_iter()
        .filter(|&it| is_asked(it))
    {
        let brokers = image.brokers().map(|broker| broker.node_id.to_string());
        resources.extend(brokers.map(|name| resource(number, name)));
    }
    if is_asked(TOPIC) {
        let topics = image.topics().map(|topic| topic.name.to_string());
        resources.extend(topics.map(|name| resource(TOPIC, name)));
    }
    call.finish(&ListConfigResourcesResponse::default().with_config_resources(resources))
}

fn resource(number: i8, name: String) -> ConfigResource {
    ConfigResource::default()
        .with_resource_type(number)
        .with_resource_name(StrBytes::from_string(name))
}
