//! CreatePartitions (37), versions 0-3: adds empty partitions to topics without moving existing
//! records (KIP-195).
//!
//! The controller validates counts and assignments as Kafka's does. The response is sent once the
//! new partitions are durable and every shard serves them. With a `timeout_ms` of 0 or less, the
//! request fails with REQUEST_TIMED_OUT and changes nothing, as in Kafka.
//!
//! A request for more than 10,000 new partitions is rejected with POLICY_VIOLATION, as for
//! CreateTopics. Kafka returns UNKNOWN_SERVER_ERROR.
//!
//! Not supported: partition mutation quotas (KIP-599), the only addition in v3.

use std::collections::BTreeMap;

use ringlog_controller::{CreatePartitions, CreatePartitionsResult, GrownTopic};
use ringlog_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ringlog_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use ringlog_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse, TopicName};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use serde_json::json;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: CreatePartitionsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let (allowed, denied): (Vec<_>, Vec<_>) = request.topics.into_iter().partition(|topic| {
            call.is_authorized(AclOperation::Alter, Resource::Topic(&topic.name))
        });
        let asked = CreatePartitions {
            topics: allowed.iter().map(grown_topic).collect(),
            validate_only: request.validate_only,
        };
        let created = match request.timeout_ms {
            _ if allowed.is_empty() => Some(Ok(Vec::new())),
            1.. => call.node.shard.create_partitions(asked).await,
            _ => Some(Err(KafkaErrorCode::REQUEST_TIMED_OUT)),
        };
        let created = created.ok_or(CloseReason::Stopping)?;
        let mut results = created.unwrap_or_else(|error| failed(&allowed, error));
        let counts = allowed
            .iter()
            .map(|topic| (topic.name.as_str(), topic.count));
        let counts: BTreeMap<&str, i32> = counts.collect();
        for result in results.iter().filter(|_| !request.validate_only) {
            call.audit_change(
                Resource::Topic(&result.name),
                result.error.code(),
                || json!({ "partitions": counts.get(result.name.as_str()) }),
            );
        }
        results.extend(failed(&denied, KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED));
        let results = results.into_iter().map(|result| response(&call, result));
        call.finish(&CreatePartitionsResponse::default().with_results(results.collect()))
    }))
}

fn failed(topics: &[CreatePartitionsTopic], error: KafkaErrorCode) -> Vec<CreatePartitionsResult> {
    let results = topics.iter().map(|topic| CreatePartitionsResult {
        name: topic.name.to_string(),
        error,
        message: None,
    });
    results.collect()
}

fn grown_topic(topic: &CreatePartitionsTopic) -> GrownTopic {
    let assignments = topic.assignments.as_ref().map(|assignments| {
        let broker_ids = assignments.iter().map(|assignment| &assignment.broker_ids);
        let broker_ids = broker_ids.map(|ids| ids.iter().map(|id| id.0).collect());
        broker_ids.collect()
    });
    GrownTopic {
        name: topic.name.to_string(),
        count: topic.count,
        assignments,
    }
}

fn response(call: &Call, result: CreatePartitionsResult) -> CreatePartitionsTopicResult {
    call.count_error(result.error);
    CreatePartitionsTopicResult::default()
        .with_name(TopicName(StrBytes::from_string(result.name)))
        .with_error_code(result.error.code())
        .with_error_message(result.message.map(StrBytes::from_string))
}
