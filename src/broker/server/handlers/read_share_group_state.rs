//! ReadShareGroupState (84), version 0: returns the state of share partitions to their leader, and
//! fences the leaders of earlier epochs.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::ReadShareGroupStateRequest;

use super::share_access::serve;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    serve::<ReadShareGroupStateRequest>(call, body)
}
