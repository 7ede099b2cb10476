//! FindCoordinator (10), versions 0-6: returns the coordinator of a group or transaction, which is
//! always this node.
//!
//! Ringlog serves this API although it has no group or transaction APIs: without it, librdkafka
//! sends lz4 batches uncompressed and closes consumers slowly. From v4, a request can carry several
//! keys (KIP-699).
//!
//! Not supported: share groups (key type 2), which get INVALID_REQUEST.

use crate::protocol::messages::find_coordinator_response::Coordinator;
use crate::protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use crate::protocol::{CheckedBody, StrBytes};
use crate::server::answer::Answer;
use crate::server::dispatch::{Call, CloseReason, ReplyFuture};
use crate::types::ErrorCode;

/// From this version on a request carries a list of keys.
const KEY_LIST_VERSION_MIN: i16 = 4;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: FindCoordinatorRequest = call.decode(body)?;
    Ok(Box::pin(async move { answer(&call, request) }))
}

fn answer(call: &Call, request: FindCoordinatorRequest) -> Result<Answer, CloseReason> {
    let is_known_type = matches!(request.key_type, GROUP | TRANSACTION);
    let (error, endpoint) = match call.endpoint() {
        _ if !is_known_type => (ErrorCode::InvalidRequest, None),
        Some(endpoint) => (ErrorCode::None, Some(endpoint)),
        None => (ErrorCode::CoordinatorNotAvailable, None),
    };
    call.count_error(error);
    let (node_id, host, port) = match endpoint {
        Some(endpoint) => (
            BrokerId(call.node.config.node_id),
            StrBytes::from_string(endpoint.host.to_string()),
            i32::from(endpoint.port),
        ),
        None => (BrokerId(-1), StrBytes::default(), -1),
    };
    let message = (!is_known_type)
        .then(|| StrBytes::from_string(format!("unknown coordinator type {}", request.key_type)));
    if call.header.api_version < KEY_LIST_VERSION_MIN {
        let response = FindCoordinatorResponse::default()
            .with_error_code(error.code())
            .with_error_message(message)
            .with_node_id(node_id)
            .with_host(host)
            .with_port(port);
        return call.finish(&response);
    }
    let coordinators = request.coordinator_keys.into_iter().map(|key| {
        Coordinator::default()
            .with_key(key)
            .with_node_id(node_id)
            .with_host(host.clone())
            .with_port(port)
            .with_error_code(error.code())
            .with_error_message(message.clone())
    });
    call.finish(&FindCoordinatorResponse::default().with_coordinators(coordinators.collect()))
}
