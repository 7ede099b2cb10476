//! OffsetDelete (47), version 0: deletes a group's offsets of topics to which no member subscribes
//! (KIP-496).

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use ringlog_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use ringlog_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::groups::GroupCall;
use serde_json::{Value, json};

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let mut request: OffsetDeleteRequest = call.decode(body)?;
    let is_allowed = |name: &str| call.is_authorized(AclOperation::Read, Resource::Topic(name));
    let topics = request
        .topics
        .extract_if(.., |topic| !is_allowed(&topic.name));
    let denied: Vec<_> = topics.map(deny).collect();
    let group_id = request.group_id.0.clone();
    let asked = call.ask_group(
        AclOperation::Delete,
        group_id.clone(),
        GroupCall::DeleteOffsets(request),
    );
    Ok(Box::pin(async move {
        let response = match asked.await {
            Ok(OffsetDeleteResponse { mut topics, .. }) => {
                topics.extend(denied);
                topics.retain(|topic| !topic.partitions.is_empty());
                for partition in topics.iter().flat_map(|topic| &topic.partitions) {
                    call.counted(partition.error_code);
                }
                OffsetDeleteResponse::default().with_topics(topics)
            }
            Err(failure) => OffsetDeleteResponse::default().with_error_code(call.code_of(&failure)),
        };
        audit(&call, Resource::Group(&group_id), &response);
        call.finish(&response)
    }))
}

fn audit(call: &Call, group: Resource<'_>, response: &OffsetDeleteResponse) {
    if response.error_code != 0 {
        call.audit_change(group, response.error_code, || Value::Null);
    }
    for topic in &response.topics {
        for partition in &topic.partitions {
            call.audit_change(
                group,
                partition.error_code,
                || json!({ "topic": topic.name.as_str(), "partition": partition.partition_index }),
            );
        }
    }
}

fn deny(topic: OffsetDeleteRequestTopic) -> OffsetDeleteResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        OffsetDeleteResponsePartition::default()
            .with_partition_index(partition.partition_index)
            .with_error_code(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED.code())
    });
    OffsetDeleteResponseTopic::default()
        .with_partitions(partitions.collect())
        .with_name(topic.name)
}
