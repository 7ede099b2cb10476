//! UnregisterController (94), version 0: forgets a controller that has left the cluster.
//!
//! It requires ALTER on the cluster. DescribeQuorum stops listing the controller as an observer. An
//! ID that is neither such an observer nor among the last 256 removed voters gets
//! CONTROLLER_ID_NOT_REGISTERED.
//!
//! Every voter gets INVALID_REQUEST, because controllers have no registration apart from the
//! quorum. Kafka rejects only the active controller.

use ringlog_controller::quorum::QuorumRequest;
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use ringlog_protocol::types::Release;
use serde_json::json;

use super::cluster_access::code_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: UnregisterControllerRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let node_id = request.controller_id;
        let removal = call
            .authorize_on_cluster(AclOperation::Alter)
            .and_then(|()| call.require_finalized(Release::V0_3, "UnregisterController"))
            .map(|()| QuorumRequest::Unregister { node_id });
        let outcome = call.ask_quorum(removal).await?;
        let code = code_of(&outcome);
        call.audit_change(Resource::Cluster, code, || json!({ "node_id": node_id }));
        let response = UnregisterControllerResponse::default()
            .with_error_code(code)
            .with_error_message(outcome.err().and_then(|it| it.message));
        call.finish(&response)
    }))
}
