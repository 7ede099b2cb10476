//! DeleteTopics (20), versions 1-6: deletes topics by name or, from v6, by ID.
//!
//! The response is sent once the deletion is durable and no shard serves the topic; the files are
//! removed afterwards. Requests are rejected if `delete.topic.enable` is false. With a `timeout_ms`
//! of 0 or less, the request fails with REQUEST_TIMED_OUT and changes nothing, as in Kafka.

use ringlog_controller::{DeleteTopicResult, DeleteTopics, TopicReference};
use ringlog_protocol::messages::delete_topics_response::DeletableTopicResult;
use ringlog_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use ringlog_protocol::types::{KafkaErrorCode, TopicId};
use ringlog_protocol::{CheckedBody, StrBytes, from_uuid, to_uuid};
use serde_json::json;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The first version in which each topic is given by name or by ID.
const TOPIC_STATE_VERSION_MIN: i16 = 6;

/// The first version in which clients know TOPIC_DELETION_DISABLED.
const DELETION_DISABLED_VERSION_MIN: i16 = 3;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DeleteTopicsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let mut topics = references(&call, &request);
        let mut denied = Vec::new();
        topics.retain(|topic| {
            let denial = denial(&call, topic);
            let is_allowed = denial.is_none();
            denied.extend(denial);
            is_allowed
        });
        let asked = DeleteTopics {
            topics: topics.clone(),
        };
        let deleted = match request.timeout_ms {
            _ if topics.is_empty() => Some(Ok(Vec::new())),
            1.. => call.node.shard.delete_topics(asked).await,
            _ => Some(Err(KafkaErrorCode::REQUEST_TIMED_OUT)),
        };
        let deleted = deleted.ok_or(CloseReason::Stopping)?;
        let results = deleted.unwrap_or_else(|error| {
            let failed = topics.into_iter().map(|topic| DeleteTopicResult {
                name: topic.name,
                topic_id: topic.topic_id,
                error,
                message: None,
            });
            failed.collect()
        });
        for result in &results {
            let resource = Resource::Topic(result.name.as_deref().unwrap_or_default());
            call.audit_change(
                resource,
                result.error.code(),
                || json!({ "topic_id": result.topic_id.to_string() }),
            );
        }
        let responses = results
            .into_iter()
            .chain(denied)
            .map(|result| response(&call, result));
        call.finish(&DeleteTopicsResponse::default().with_responses(responses.collect()))
    }))
}

fn references(call: &Call, request: &DeleteTopicsRequest) -> Vec<TopicReference> {
    if call.header.api_version < TOPIC_STATE_VERSION_MIN {
        let named = request.topic_names.iter().map(|name| TopicReference {
            name: Some(name.to_string()),
            topic_id: TopicId::ZERO,
        });
        return named.collect();
    }
    let named = request.topics.iter().map(|topic| TopicReference {
        name: topic.name.as_ref().map(|name| name.to_string()),
        topic_id: from_uuid(topic.topic_id),
    });
    named.collect()
}

/// Deleting needs DELETE on the cluster, or DESCRIBE and DELETE on the topic. The name for an ID is
/// revealed only to a client that may describe the topic.
fn denial(call: &Call, topic: &TopicReference) -> Option<DeleteTopicResult> {
    if call.is_permitted(AclOperation::Delete, Resource::Cluster) {
        return None;
    }
    let by_id = || {
        call.node
            .shard
            .with_topic_name(topic.topic_id, str::to_owned)
    };
    let Some(name) = topic.name.clone().or_else(by_id) else {
        // The controller may know an ID that this broker cannot authorize yet, and must not get it.
        return (topic.topic_id != TopicId::ZERO).then(|| DeleteTopicResult {
            name: None,
            topic_id: topic.topic_id,
            error: KafkaErrorCode::UNKNOWN_TOPIC_ID,
            message: Some("This server does not host this topic ID.".to_owned()),
        });
    };
    let resource = Resource::Topic(&name);
    let may_delete = call.is_authorized(AclOperation::Delete, resource);
    let may_describe = if may_delete {
        call.is_authorized(AclOperation::Describe, resource)
    } else {
        call.is_permitted(AclOperation::Describe, resource)
    };
    let is_unknown = || call.node.shard.topic_by_name(&name).is_none();
    let error = match (may_describe, may_delete) {
        (true, true) => return None,
        (true, false) if is_unknown() => KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        _ => KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED,
    };
    Some(DeleteTopicResult {
        name: (may_describe || topic.name.is_some()).then_some(name),
        topic_id: topic.topic_id,
        error,
        message: None,
    })
}

fn response(call: &Call, result: DeleteTopicResult) -> DeletableTopicResult {
    let error = match result.error {
        KafkaErrorCode::TOPIC_DELETION_DISABLED
            if call.header.api_version < DELETION_DISABLED_VERSION_MIN =>
        {
            KafkaErrorCode::INVALID_REQUEST
        }
        error => error,
    };
    call.count_error(error);
    let name = result
        .name
        .map(|name| TopicName(StrBytes::from_string(name)));
    DeletableTopicResult::default()
        .with_name(name)
        .with_topic_id(to_uuid(result.topic_id))
        .with_error_code(error.code())
        .with_error_message(result.message.map(StrBytes::from_string))
}
