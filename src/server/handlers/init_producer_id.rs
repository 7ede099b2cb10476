//! InitProducerId (22), versions 0-5: assigns a producer ID and epoch (KIP-98, KIP-360).
//!
//! Every request from an idempotent producer gets a new ID with epoch 0; without transactions, its
//! previous ID does not matter. The controller allocates IDs in blocks and never reuses one. From
//! v3, a request with an ID but no epoch, or an epoch but no ID, gets INVALID_REQUEST.
//!
//! While the controller cannot allocate IDs, the error is COORDINATOR_LOAD_IN_PROGRESS, as in
//! Kafka (KAFKA-14417), because many clients treat any other code as fatal.
//!
//! Not supported: transactional IDs, which are rejected with UNSUPPORTED_VERSION.

use crate::protocol::CheckedBody;
use crate::protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use crate::server::authorization::{Operation, Resource};
use crate::server::dispatch::{Call, CloseReason, ReplyFuture};
use crate::types::ErrorCode;

/// A producer that has no id yet.
const NO_PRODUCER_ID: i64 = -1;
const NO_PRODUCER_EPOCH: i16 = -1;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: InitProducerIdRequest = call.decode(body)?;
    let failed = |error: ErrorCode| {
        InitProducerIdResponse::default()
            .with_error_code(error.code())
            .with_producer_id(ProducerId(NO_PRODUCER_ID))
            .with_producer_epoch(NO_PRODUCER_EPOCH)
    };
    if let Err(error) = authorize(&call, &request) {
        call.count_error(error);
        return call.reply_now(&failed(error));
    }
    let (id, epoch) = (request.producer_id.0, request.producer_epoch);
    if (id == NO_PRODUCER_ID) != (epoch == NO_PRODUCER_EPOCH) {
        let error = ErrorCode::InvalidRequest;
        call.count_error(error);
        return call.reply_now(&failed(error));
    }
    if let Some(id) = &request.transactional_id {
        // Kafka's answer to an empty id.
        let error = if id.is_empty() {
            ErrorCode::InvalidRequest
        } else {
            ErrorCode::UnsupportedVersion
        };
        call.count_error(error);
        return call.reply_now(&failed(error));
    }
    Ok(Box::pin(async move {
        match call.node.shard.next_producer_id().await {
            Ok(id) => call.finish(
                &InitProducerIdResponse::default()
                    .with_producer_id(ProducerId(id))
                    .with_producer_epoch(0),
            ),
            Err(error) => {
                let error = match error {
                    ErrorCode::KafkaStorageError
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::NotController => ErrorCode::CoordinatorLoadInProgress,
                    error => error,
                };
                call.count_error(error);
                call.finish(&failed(error))
            }
        }
    }))
}

/// An idempotent producer needs IDEMPOTENT_WRITE, or WRITE on any topic (KIP-679).
fn authorize(call: &Call, request: &InitProducerIdRequest) -> Result<(), ErrorCode> {
    let (is_allowed, error) = match &request.transactional_id {
        Some(id) => (
            call.is_authorized(Operation::Write, Resource::TransactionalId(id)),
            ErrorCode::TransactionalIdAuthorizationFailed,
        ),
        None => (
            call.is_authorized(Operation::IdempotentWrite, Resource::Cluster)
                || call.is_authorized_on_any_topic(Operation::Write),
            ErrorCode::ClusterAuthorizationFailed,
        ),
    };
    if is_allowed { Ok(()) } else { Err(error) }
}
