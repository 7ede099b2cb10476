//! LeaveGroup (13), versions 0-5: removes members from a group and starts a rebalance.
//!
//! From v3, a request can name several members, and static members by their instance IDs.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::leave_group_request::MemberIdentity;
use ringlog_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use ringlog_state::coordinator::groups::GroupCall;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

const MEMBER_LIST_VERSION_MIN: i16 = 3;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let mut request: LeaveGroupRequest = call.decode(body)?;
    let has_list = call.header.api_version >= MEMBER_LIST_VERSION_MIN;
    if !has_list {
        request.members = vec![MemberIdentity::default().with_member_id(request.member_id.clone())];
    }
    let group_id = request.group_id.0.clone();
    let left = call.ask_group(AclOperation::Read, group_id, GroupCall::Leave(request));
    Ok(Box::pin(async move {
        let mut response = left.await.unwrap_or_else(|failure| {
            LeaveGroupResponse::default().with_error_code(call.code_of(&failure))
        });
        for member in &response.members {
            call.counted(member.error_code);
        }
        if !has_list && let Some(member) = response.members.pop() {
            response.error_code = member.error_code;
        }
        call.finish(&response)
    }))
}
