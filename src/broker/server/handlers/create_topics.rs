//! CreateTopics (19), versions 2-7: creates topics from a partition count or a manual assignment,
//! with optional configuration.
//!
//! The controller validates names, counts, assignments and configuration as Kafka's does. The
//! response is sent once the topic is durable and every shard serves it. It includes the topic's
//! configuration from v5 (KIP-525) and its ID from v7. With a `timeout_ms` of 0 or less, the
//! request fails with REQUEST_TIMED_OUT and changes nothing, as in Kafka.
//!
//! A topic with `remote.storage.restored.from` adopts another topic's remote data, so it also needs
//! ALTER on the cluster.

use std::collections::BTreeMap;

use ringlog_config::{RESTORED_FROM, TopicDescription};
use ringlog_controller::{CreateTopicResult, CreateTopics, ManualAssignment, NewTopic};
use ringlog_protocol::messages::create_topics_request::CreatableTopic;
use ringlog_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use ringlog_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes, to_uuid};
use serde_json::json;

use super::config_access::audited_setting;
use super::replication_defaults;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: CreateTopicsRequest = call.decode(body)?;
    if request.timeout_ms <= 0 {
        let late = late(&call, &request);
        return call.reply_now(&CreateTopicsResponse::default().with_topics(late));
    }
    Ok(Box::pin(async move {
        let (mut allowed, mut denied) = (Vec::new(), Vec::new());
        for topic in request.topics {
            match denial(&call, &topic) {
                Some(result) => denied.push(result),
                None => allowed.push(topic),
            }
        }
        let asked = CreateTopics {
            topics: allowed
                .iter()
                .map(|topic| new_topic(&call, topic))
                .collect(),
            validate_only: request.validate_only,
        };
        let created = if allowed.is_empty() {
            Some(Ok(Vec::new()))
        } else {
            call.node.shard.create_topics(asked).await
        };
        let created = created.ok_or(CloseReason::Stopping)?;
        let description = call.node.shard.broker_settings().describe_topics();
        let mut results: Vec<_> = match created {
            Ok(results) => results
                .into_iter()
                .map(|result| {
                    call.count_error(result.error);
                    response(&call, &description, result)
                })
                .collect(),
            Err(error) => {
                call.count_error(error);
                let topics = allowed.iter();
                topics.map(|topic| failed(&topic.name, error)).collect()
            }
        };
        if !request.validate_only {
            audit(&call, &allowed, &results);
        }
        results.extend(denied);
        call.finish(&CreateTopicsResponse::default().with_topics(results))
    }))
}

/// Returns the result for a topic that the client may not create.
fn denial(call: &Call, topic: &CreatableTopic) -> Option<CreatableTopicResult> {
    let is_restore = topic.configs.iter().any(|it| &*it.name == RESTORED_FROM);
    let (error, message) = if !call.may_create_topic(&topic.name) {
        (
            KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED,
            "Authorization failed.",
        )
    } else if is_restore && !call.is_authorized(AclOperation::Alter, Resource::Cluster) {
        let message = "Restoring a topic requires ALTER on the cluster.";
        (KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED, message)
    } else {
        return None;
    };
    call.count_error(error);
    Some(failed(&topic.name, error).with_error_message(Some(StrBytes::from_static_str(message))))
}

fn audit(call: &Call, topics: &[CreatableTopic], results: &[CreatableTopicResult]) {
    let topics: BTreeMap<_, _> = topics.iter().map(|topic| (&topic.name, topic)).collect();
    for result in results {
        let (Some(topic), code) = (topics.get(&result.name), result.error_code) else {
            continue;
        };
        call.audit_change(Resource::Topic(&topic.name), code, || {
            let configs = topic.configs.iter();
            let configs = configs.map(|it| audited_setting(&it.name, it.value.as_deref(), code));
            json!({
                "partitions": topic.num_partitions,
                "replication_factor": topic.replication_factor,
                "configs": configs.collect::<Vec<_>>(),
            })
        });
    }
}

fn late(call: &Call, request: &CreateTopicsRequest) -> Vec<CreatableTopicResult> {
    let topics = request.topics.iter().map(|topic| {
        call.count_error(KafkaErrorCode::REQUEST_TIMED_OUT);
        failed(&topic.name, KafkaErrorCode::REQUEST_TIMED_OUT)
    });
    topics.collect()
}

fn new_topic(call: &Call, topic: &CreatableTopic) -> NewTopic {
    let assignments = topic.assignments.iter().map(|assignment| ManualAssignment {
        partition: assignment.partition_index,
        broker_ids: assignment.broker_ids.iter().map(|id| id.0).collect(),
    });
    let configs = topic.configs.iter().map(|config| {
        (
            config.name.to_string(),
            config.value.as_ref().map(|value| value.to_string()),
        )
    });
    NewTopic {
        name: topic.name.to_string(),
        topic_id: call.node.shard.new_topic_id(),
        partition_count: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: assignments.collect(),
        configs: configs.collect(),
    }
}

fn failed(name: &TopicName, error: KafkaErrorCode) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(name.clone())
        .with_error_code(error.code())
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}

fn response(
    call: &Call,
    description: &TopicDescription,
    result: CreateTopicResult,
) -> CreatableTopicResult {
    let resource = Resource::Topic(&result.name);
    if !result.error.is_error() && !call.is_permitted(AclOperation::DescribeConfigs, resource) {
        let name = TopicName(StrBytes::from_string(result.name));
        return failed(&name, KafkaErrorCode::NONE)
            .with_topic_id(to_uuid(result.topic_id))
            .with_error_message(None)
            .with_topic_config_error_code(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED.code());
    }
    let configs = if result.error.is_error() {
        Vec::new()
    } else {
        configs(call, description, &result)
    };
    CreatableTopicResult::default()
        .with_name(TopicName(StrBytes::from_string(result.name)))
        .with_topic_id(to_uuid(result.topic_id))
        .with_error_code(result.error.code())
        .with_error_message(result.message.map(StrBytes::from_string))
        .with_num_partitions(result.partition_count)
        .with_replication_factor(result.replication_factor)
        .with_configs(Some(configs))
}

/// Returns the full configuration of a new topic.
fn configs(
    call: &Call,
    description: &TopicDescription,
    topic: &CreateTopicResult,
) -> Vec<CreatableTopicConfigs> {
    let overrides = &topic.configs;
    let factor = topic.replication_factor as usize;
    let mut described = description.with(overrides);
    replication_defaults::show_for_topic(&call.node.shard.image(), factor, &mut described);
    let described = described.into_iter().map(|one| {
        // Return the value verbatim, including whitespace. DescribeConfigs shows the parsed value.
        let given = overrides.get(one.key.name).cloned();
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(one.key.name))
            .with_value(given.or(one.value).map(StrBytes::from_string))
            .with_read_only(one.key.is_read_only())
            .with_config_source(one.source as i8)
    });
    described.collect()
}
