//! InitProducerId (22), versions 0-5: assigns a producer ID and epoch (KIP-98, KIP-360).
//!
//! Every request from an idempotent producer gets a new ID with epoch 0. The controller allocates
//! IDs in blocks and never reuses one. From v3, a request with an ID but no epoch, or an epoch but
//! no ID, gets INVALID_REQUEST.
//!
//! A transactional ID keeps its producer ID and gets the next epoch, which fences earlier
//! producers. If it has an open transaction, that is aborted and the error is
//! CONCURRENT_TRANSACTIONS, which clients retry. A request with an outdated epoch gets
//! PRODUCER_FENCED and aborts nothing; Kafka first aborts the newer producer's transaction.
//!
//! While the controller cannot allocate IDs, the error is COORDINATOR_LOAD_IN_PROGRESS, as in
//! Kafka (KAFKA-14417), because many clients treat any other code as fatal. The heaviest creators
//! of idempotent producers also get it while producer state is at its limit. An isolated broker
//! closes an idempotent producer's connection instead, so that it asks another broker.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::transactions::{Producer, TransactionCall};

use super::topology::Topology;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;
use crate::server::creators::Creation;

const FENCED_VERSION_MIN: i16 = 4;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: InitProducerIdRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let is_idempotent = request.transactional_id.is_none();
        let (code, producer) = match init(&call, request).await {
            Ok(producer) => (0, producer),
            Err(code)
                if is_idempotent
                    && code == KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS.code()
                    && Topology::new(&call).redirects() =>
            {
                return Err(CloseReason::Isolated);
            }
            Err(code) => (code, Producer::NONE),
        };
        let response = InitProducerIdResponse::default()
            .with_error_code(call.producer_error(code, FENCED_VERSION_MIN))
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch);
        call.finish(&response)
    }))
}

/// Returns the producer, or an error code.
async fn init(call: &Call, request: InitProducerIdRequest) -> Result<Producer, i16> {
    authorize(call, &request).map_err(|error| error.code())?;
    let (id, epoch) = (request.producer_id.0, request.producer_epoch);
    if (id == Producer::NONE.id) != (epoch == Producer::NONE.epoch) {
        return Err(KafkaErrorCode::INVALID_REQUEST.code());
    }
    if let Some(transactional_id) = request.transactional_id {
        let init = TransactionCall::Init {
            timeout_ms: request.transaction_timeout_ms,
            current: Some(Producer { id, epoch }).filter(|it| *it != Producer::NONE),
        };
        let asked = call.ask_as_producer(transactional_id.0, init);
        let producer = asked.await.map_err(|error| error.code())?;
        if producer.epoch == 0 {
            call.count_creation(Creation::TransactionalId);
            call.count_creation(Creation::Producer);
        }
        return Ok(producer);
    }
    // Deferred attempts count too, so that a client stays heavy while it retries.
    call.count_creation(Creation::Producer);
    let is_heavy = || call.is_heavy_creator(Creation::Producer);
    if !call.node.shard.admits_producer(is_heavy) {
        return Err(KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS.code());
    }
    match call.node.shard.allocate_producer_id().await {
        Ok(id) => Ok(Producer { id, epoch: 0 }),
        Err(
            KafkaErrorCode::KAFKA_STORAGE_ERROR
            | KafkaErrorCode::REQUEST_TIMED_OUT
            | KafkaErrorCode::NOT_CONTROLLER,
        ) => Err(KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS.code()),
        Err(error) => Err(error.code()),
    }
}

/// An idempotent producer needs IDEMPOTENT_WRITE, or WRITE on any topic (KIP-679).
fn authorize(call: &Call, request: &InitProducerIdRequest) -> Result<(), KafkaErrorCode> {
    if let Some(id) = &request.transactional_id {
        return call.authorize_transaction(AclOperation::Write, id);
    }
    let is_allowed = call.is_permitted(AclOperation::IdempotentWrite, Resource::Cluster)
        || call.is_permitted_on_any_topic(AclOperation::Write);
    if is_allowed {
        Ok(())
    } else {
        call.report_denial(AclOperation::IdempotentWrite, Resource::Cluster);
        Err(KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    }
}
