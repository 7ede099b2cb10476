//! SyncGroup (14), versions 0-5: returns a classic member's assignment, after the leader has sent
//! it and it is committed to `__consumer_offsets`.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::GroupCall;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

/// The first version that must name the protocol (KIP-559).
const PROTOCOL_VERSION_MIN: i16 = 5;

pub(super) fn handle(mut call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: SyncGroupRequest = call.decode(body)?;
    let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if call.header.api_version >= PROTOCOL_VERSION_MIN && !names_protocol {
        return call.reply_now(&failed(
            &call,
            KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL.into(),
        ));
    }
    let group_id = request.group_id.0.clone();
    let synced = call.ask_group(AclOperation::Read, group_id, GroupCall::Sync(request));
    call.release_frame();
    Ok(Box::pin(async move {
        let response = synced.await.and_then(|synced| call.admit(synced));
        call.finish(&response.unwrap_or_else(|failure| failed(&call, failure)))
    }))
}

fn failed(call: &Call, mut failure: Failure) -> SyncGroupResponse {
    // Old clients do not expect this error here, and they retry the other.
    if failure.error == KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS {
        failure.error = KafkaErrorCode::REBALANCE_IN_PROGRESS;
    }
    SyncGroupResponse::default().with_error_code(call.code_of(&failure))
}
