//! ShareGroupHeartbeat (76), version 1: joins, stays in or leaves a share group (KIP-932), and
//! returns the member's assignment.
//!
//! A partition is assigned after its state is initialized. Until then the heartbeat interval is at
//! most 250 ms, where Kafka keeps the group's interval. A known member can rejoin with epoch 0.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::GroupCall;

use super::group_access::message_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ShareGroupHeartbeatRequest = call.decode(body)?;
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
        GroupCall::ShareHeartbeat(request),
    );
    Ok(Box::pin(async move {
        call.finish(&asked.await.unwrap_or_else(|failure| failed(&call, failure)))
    }))
}

fn failed(call: &Call, failure: Failure) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse::default()
        .with_error_code(call.code_of(&failure))
        .with_error_message(message_of(failure))
}
