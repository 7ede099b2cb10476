//! DeleteShareGroupState (86), version 0: deletes the state of share partitions. Group coordinators
//! send it.

use super::share_access::serve;
use crate::protocol::CheckedBody;
use crate::protocol::messages::DeleteShareGroupStateRequest;
use crate::server::dispatch::{Call, CloseReason, ReplyFuture};

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    serve::<DeleteShareGroupStateRequest>(call, body)
}
