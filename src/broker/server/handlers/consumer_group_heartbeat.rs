//! ConsumerGroupHeartbeat (68), versions 0-1: joins, stays in or leaves a group with the consumer
//! protocol (KIP-848), and returns the member's assignment.
//!
//! A regular expression must match the whole topic name, and selects only topics that the member
//! may describe. It is resolved within the request, where Kafka resolves it later; Unicode classes
//! and `\Q...\E` are not supported. A known member can rejoin with epoch 0, which Kafka 4.1 fences
//! until its session ends.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::GroupCall;

use super::group_access::message_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ConsumerGroupHeartbeatRequest = call.decode(body)?;
    let group_id = request.group_id.0.clone();
    let mut topics = request.subscribed_topic_names.iter().flatten();
    if call.is_permitted(AclOperation::Read, Resource::Group(&group_id))
        && !topics.all(|topic| call.is_authorized(AclOperation::Describe, Resource::Topic(topic)))
    {
        return call.reply_now(&failed(
            &call,
            KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED.into(),
        ));
    }
    let asked = call.ask_group(
        AclOperation::Read,
        group_id,
        GroupCall::ConsumerHeartbeat(request),
    );
    Ok(Box::pin(async move {
        call.finish(&asked.await.unwrap_or_else(|failure| failed(&call, failure)))
    }))
}

fn failed(call: &Call, failure: Failure) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse::default()
        .with_error_code(call.code_of(&failure))
        .with_error_message(message_of(failure))
}
