//! InitializeShareGroupState (83), version 0: creates or replaces the state of share partitions.
//! Group coordinators send it.
//!
//! A request with the stored state epoch changes nothing if its start offset is -1 or the one that
//! began the epoch. Kafka replaces the state again, so a late retry loses progress there.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::InitializeShareGroupStateRequest;

use super::share_access::serve;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    serve::<InitializeShareGroupStateRequest>(call, body)
}
