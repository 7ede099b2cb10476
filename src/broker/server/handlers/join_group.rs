//! JoinGroup (11), versions 0-9: joins a group with the classic protocol, and waits for the other
//! members.
//!
//! From v4, a new dynamic member first gets MEMBER_ID_REQUIRED with its ID (KIP-394). Static
//! members (KIP-345, KIP-814) and any protocol type are supported. A member can offer 64 protocols.
//! A member that would exceed `group.max.size` or a memory limit gets GROUP_MAX_SIZE_REACHED.

use ringlog_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::coordinator::groups::GroupCall;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

/// The first version in which an absent protocol name is null instead of empty.
const NULL_PROTOCOL_VERSION_MIN: i16 = 7;

pub(super) fn handle(mut call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let mut request: JoinGroupRequest = call.decode(body)?;
    if call.header.api_version == 0 {
        request.rebalance_timeout_ms = request.session_timeout_ms;
    }
    let member_id = StrBytes::from_string(request.member_id.to_string());
    let group_id = request.group_id.0.clone();
    let joined = call.ask_group(AclOperation::Read, group_id, GroupCall::Join(request));
    call.release_frame();
    Ok(Box::pin(async move {
        let mut response = match joined.await.and_then(|joined| call.admit(joined)) {
            Ok(response) => response,
            Err(failure) => JoinGroupResponse::default()
                .with_error_code(failure.error.code())
                .with_member_id(member_id),
        };
        if call.counted(response.error_code) != 0 {
            let is_nullable = call.header.api_version >= NULL_PROTOCOL_VERSION_MIN;
            response.protocol_name = (!is_nullable).then(StrBytes::new);
        }
        call.finish(&response)
    }))
}
