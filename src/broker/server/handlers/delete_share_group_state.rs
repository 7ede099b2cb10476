//! DeleteShareGroupState (86), version 0: deletes the state of share partitions. Group coordinators
//! send it.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::DeleteShareGroupStateRequest;

use super::share_access::serve;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    serve::<DeleteShareGroupStateRequest>(call, body)
}
