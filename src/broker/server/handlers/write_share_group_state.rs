//! WriteShareGroupState (85), versions 0-1: merges changes into the state of share partitions, and
//! responds after they are committed. The coordinator ignores `delivery_complete_count` (v1), which
//! it derives from the state batches.
//!
//! Unlike in Kafka, the start offset never decreases, an acknowledged or archived record stays so
//! whatever the delivery count, and a state epoch above the stored one gets FENCED_STATE_EPOCH.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::WriteShareGroupStateRequest;

use super::share_access::serve;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    serve::<WriteShareGroupStateRequest>(call, body)
}
