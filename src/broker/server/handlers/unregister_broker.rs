//! UnregisterBroker (64), version 0: removes the registration of a broker that has left the
//! cluster for good.
//!
//! It does not move the broker's replicas; `ringlog cluster decommission` does both. An unknown
//! broker gets BROKER_ID_NOT_REGISTERED. A single node does not unregister itself.

use ringlog_controller::ClusterRequest;
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use serde_json::json;

use super::cluster_access::code_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: UnregisterBrokerRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let node_id = request.broker_id.0;
        let authorized = call.authorize_on_cluster(AclOperation::Alter);
        let removal = authorized.map(|()| ClusterRequest::UnregisterBroker { node_id });
        let mut response = UnregisterBrokerResponse::default().with_error_message(None);
        let outcome = call.ask_controller(removal).await?;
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
