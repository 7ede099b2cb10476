//! DeleteShareGroupOffsets (92), version 0: deletes an empty share group's state of whole topics.

use std::collections::BTreeSet;

use ringlog_protocol::messages::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    delete_share_group_offsets_response,
};
use ringlog_protocol::types::{TopicId, TopicIdPartition};
use ringlog_protocol::{CheckedBody, to_uuid};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::{GroupCall, ShareFailures};
use serde_json::{Value, json};

use super::group_access::{message_of, topic_denied};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

type Topic = delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DeleteShareGroupOffsetsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let response = delete(&call, &request).await.unwrap_or_else(|failure| {
            let group = Resource::Group(&request.group_id);
            call.audit_change(group, failure.error.code(), || Value::Null);
            DeleteShareGroupOffsetsResponse::default()
                .with_error_code(call.code_of(&failure))
                .with_error_message(message_of(failure))
        });
        call.finish(&response)
    }))
}

fn first_failure(failures: &ShareFailures, topic_id: TopicId) -> Option<Failure> {
    let (partition, failure) = failures
        .range(
            TopicIdPartition {
                topic_id,
                partition: 0,
            }..,
        )
        .next()?;
    (partition.topic_id == topic_id).then(|| failure.clone())
}

async fn delete(
    call: &Call,
    request: &DeleteShareGroupOffsetsRequest,
) -> Result<DeleteShareGroupOffsetsResponse, Failure> {
    call.check_share_group(AclOperation::Delete, &request.group_id)?;
    let ids: Vec<_> = request
        .topics
        .iter()
        .map(|it| call.readable_topic(&it.topic_name))
        .collect();
    let mut failures = ShareFailures::new();
    let is_denied = |id: &Result<TopicId, Failure>| id.as_ref().err() == Some(&topic_denied());
    if !ids.iter().all(is_denied) {
        let known: BTreeSet<_> = ids.iter().flatten().copied().collect();
        let deletion = GroupCall::DeleteShareOffsets(known);
        failures = call
            .ask_group(AclOperation::Delete, request.group_id.0.clone(), deletion)
            .await?;
    }
    let topics = request.topics.iter().zip(ids).map(|(topic, id)| {
        let response = Topic::default().with_topic_name(topic.topic_name.clone());
        let outcome = id.and_then(|id| first_failure(&failures, id).map_or(Ok(id), Err));
        let code = outcome.as_ref().map_or_else(|it| it.error.code(), |_| 0);
        call.audit_change(
            Resource::Group(&request.group_id),
            code,
            || json!({ "topic": topic.topic_name.as_str() }),
        );
        match outcome {
            Ok(topic_id) => response.with_topic_id(to_uuid(topic_id)),
            Err(failure) => response
                .with_error_code(call.code_of(&failure))
                .with_error_message(message_of(failure)),
        }
    });
    Ok(DeleteShareGroupOffsetsResponse::default().with_responses(topics.collect()))
}
