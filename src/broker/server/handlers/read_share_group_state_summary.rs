//! ReadShareGroupStateSummary (87), versions 0-1: returns the epochs and start offsets of share
//! partitions, and from v1 the number of later offsets that are finished (KIP-1226). A partition
//! without state has the start offset -1.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::ReadShareGroupStateSummaryRequest;

use super::share_access::serve;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    serve::<ReadShareGroupStateSummaryRequest>(call, body)
}
