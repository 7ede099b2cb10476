//! AddRaftVoter (80), versions 0-1: makes a running controller a voter of the metadata quorum
//! (KIP-853).
//!
//! The request must give the node's address on the controller listener. Any broker forwards it to
//! the quorum's leader. A single node rejects it. The response always waits until the new voters
//! are committed, also if `ack_when_committed` is false.

use ringlog_controller::quorum::QuorumRequest;
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use serde_json::json;

use super::cluster_access::{Rejection, code_of};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::Resource;
use crate::server::close_reason::CloseReason;

/// The longest DNS name, in bytes.
const HOST_SIZE_MAX: usize = 253;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: AddRaftVoterRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let mut response = AddRaftVoterResponse::default().with_error_message(None);
        let outcome = call.ask_quorum(addition(&call, &request)).await?;
        call.audit_change(
            Resource::Cluster,
            code_of(&outcome),
            || json!({ "node_id": request.voter_id }),
        );
        if let Err(rejection) = outcome {
            (response.error_code, response.error_message) = (rejection.code, rejection.message);
        }
        call.finish(&response)
    }))
}

fn addition(call: &Call, request: &AddRaftVoterRequest) -> Result<QuorumRequest, Rejection> {
    let (cluster_id, node_id) = (request.cluster_id.as_deref(), request.voter_id);
    let directory_id = call.check_voter_change(cluster_id, node_id, request.voter_directory_id)?;
    let name = call.node.config.cluster().controller_listener_name;
    let listener = request.listeners.iter().find(|listener| {
        listener.name.eq_ignore_ascii_case(&name)
            && (1..=HOST_SIZE_MAX).contains(&listener.host.len())
            && listener.port != 0
    });
    let listener = listener.ok_or_else(|| {
        Rejection::invalid(format!(
            "A voter needs a host and port on the listener {name}."
        ))
    })?;
    Ok(QuorumRequest::AddVoter {
        node_id,
        directory_id,
        host: listener.host.to_string(),
        port: listener.port,
    })
}
