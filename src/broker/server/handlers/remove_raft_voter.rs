//! RemoveRaftVoter (81), version 0: removes a voter from the metadata quorum (KIP-853).
//!
//! The request names the voter by its node ID and directory ID, which DescribeQuorum returns. Any
//! broker forwards it to the quorum's leader. A single node rejects it.

use ringlog_controller::quorum::QuorumRequest;
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use serde_json::json;

use super::cluster_access::code_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::Resource;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: RemoveRaftVoterRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let (cluster_id, node_id) = (request.cluster_id.as_deref(), request.voter_id);
        let checked = call.check_voter_change(cluster_id, node_id, request.voter_directory_id);
        let removal = checked.map(|directory_id| QuorumRequest::RemoveVoter {
            node_id,
            directory_id,
        });
        let mut response = RemoveRaftVoterResponse::default().with_error_message(None);
        let outcome = call.ask_quorum(removal).await?;
        call.audit_change(
            Resource::Cluster,
            code_of(&outcome),
            || json!({ "node_id": node_id }),
        );
        if let Err(rejection) = outcome {
            (response.error_code, response.error_message) = (rejection.code, rejection.message);
        }
        call.finish(&response)
    }))
}
