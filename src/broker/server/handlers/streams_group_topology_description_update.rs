//! StreamsGroupTopologyDescriptionUpdate (93), version 0: fails with UNSUPPORTED_VERSION, as in
//! Kafka without a topology description plugin (KIP-1331). Clients send it only when a heartbeat
//! response asks for it, which Ringlog's never do.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest as Request,
    StreamsGroupTopologyDescriptionUpdateResponse as Response,
};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::Failure;

use super::group_access::message_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: Request = call.decode(body)?;
    let failure = if call.is_authorized(AclOperation::Read, Resource::Group(&request.group_id)) {
        let message = "The broker has no streams group topology description plugin configured.";
        Failure::new(KafkaErrorCode::UNSUPPORTED_VERSION, message)
    } else {
        KafkaErrorCode::GROUP_AUTHORIZATION_FAILED.into()
    };
    let response = Response::default().with_error_code(call.code_of(&failure));
    call.reply_now(&response.with_error_message(message_of(failure)))
}
