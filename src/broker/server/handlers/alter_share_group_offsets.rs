//! AlterShareGroupOffsets (91), version 0: sets the start offsets of an empty share group, and
//! discards the delivery state of those partitions. It creates a group that does not exist.
//!
//! It raises the group epoch, so that the new state has a higher state epoch.

use std::collections::BTreeMap;

use ringlog_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use ringlog_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use ringlog_protocol::types::{KafkaErrorCode, TopicId, TopicIdPartition};
use ringlog_protocol::{CheckedBody, to_uuid};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::{GroupCall, ShareFailures};
use serde_json::{Value, json};

use super::group_access::message_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: AlterShareGroupOffsetsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let response = alter(&call, &request).await.unwrap_or_else(|failure| {
            let group = Resource::Group(&request.group_id);
            call.audit_change(group, failure.error.code(), || Value::Null);
            AlterShareGroupOffsetsResponse::default()
                .with_error_code(call.code_of(&failure))
                .with_error_message(message_of(failure))
        });
        call.finish(&response)
    }))
}

async fn alter(
    call: &Call,
    request: &AlterShareGroupOffsetsRequest,
) -> Result<AlterShareGroupOffsetsResponse, Failure> {
    call.check_share_group(AclOperation::Read, &request.group_id)?;
    let ids: Vec<_> = request
        .topics
        .iter()
        .map(|it| call.readable_topic(&it.topic_name))
        .collect();
    let mut offsets = BTreeMap::new();
    for (topic, id) in request.topics.iter().zip(&ids) {
        let Ok(topic_id) = *id else { continue };
        offsets.extend(topic.partitions.iter().map(|it| {
            let partition = it.partition_index;
            (
                TopicIdPartition {
                    topic_id,
                    partition,
                },
                it.start_offset,
            )
        }));
    }
    let mut failures = ShareFailures::new();
    if !offsets.is_empty() {
        let altering = GroupCall::AlterShareOffsets(offsets);
        failures = call
            .ask_group(AclOperation::Read, request.group_id.0.clone(), altering)
            .await?;
    }
    // Clients retry only the errors of the whole request, which is safe to repeat.
    if let Some(failure) = failures
        .values()
        .find(|it| it.error == KafkaErrorCode::COORDINATOR_NOT_AVAILABLE)
    {
        return Err(failure.clone());
    }
    let topics = request.topics.iter().zip(ids).map(|(topic, id)| {
        let topic_id = id.clone().unwrap_or(TopicId::ZERO);
        let partitions = topic.partitions.iter().map(|it| {
            let partition = it.partition_index;
            let failed = failures.get(&TopicIdPartition {
                topic_id,
                partition,
            });
            let failure = id.as_ref().err().or(failed);
            let code = failure.map_or(0, |it| call.code_of(it));
            call.audit_change(Resource::Group(&request.group_id), code, || {
                let name = topic.topic_name.as_str();
                json!({ "topic": name, "partition": partition, "start_offset": it.start_offset })
            });
            AlterShareGroupOffsetsResponsePartition::default()
                .with_partition_index(partition)
                .with_error_code(code)
                .with_error_message(failure.cloned().and_then(message_of))
        });
        AlterShareGroupOffsetsResponseTopic::default()
            .with_partitions(partitions.collect())
            .with_topic_id(to_uuid(topic_id))
            .with_topic_name(topic.topic_name.clone())
    });
    Ok(AlterShareGroupOffsetsResponse::default().with_responses(topics.collect()))
}
