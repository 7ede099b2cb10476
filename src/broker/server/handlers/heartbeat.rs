//! Heartbeat (12), versions 0-4: extends a classic member's session, and signals when to rejoin.
//!
//! As in Kafka, it succeeds while the coordinator is loading.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::groups::GroupCall;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: HeartbeatRequest = call.decode(body)?;
    let group_id = request.group_id.0.clone();
    let asked = call.ask_group::<()>(AclOperation::Read, group_id, GroupCall::Heartbeat(request));
    Ok(Box::pin(async move {
        let failure = asked.await.err();
        let failure = failure.filter(|it| it.error != KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        let code = failure.map_or(0, |failure| call.code_of(&failure));
        call.finish(&HeartbeatResponse::default().with_error_code(code))
    }))
}
