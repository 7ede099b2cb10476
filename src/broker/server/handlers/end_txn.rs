//! EndTxn (26), versions 0-5: commits or aborts a transaction.
//!
//! The response follows the commit of the decision. Markers are written afterwards, so consumers
//! see the outcome a moment later. In v5 every end bumps the producer's epoch (KIP-890), and a
//! retry with the previous epoch gets the same response.
//!
//! A v5 commit of a transaction that has timed out gets INVALID_PRODUCER_EPOCH, from which
//! applications recover. Kafka 4.1 returns the fatal INVALID_TXN_STATE (KAFKA-20785).
//!
//! A commit that a promoted mirror's source has completed succeeds again, and changes nothing.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{EndTxnRequest, EndTxnResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::transactions::{Producer, TransactionCall};

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

const FENCED_VERSION_MIN: i16 = 2;
const EPOCH_BUMP_VERSION_MIN: i16 = 5;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: EndTxnRequest = call.decode(body)?;
    let bumps_epoch = call.header.api_version >= EPOCH_BUMP_VERSION_MIN;
    let end = TransactionCall::End {
        producer: Producer {
            id: request.producer_id.0,
            epoch: request.producer_epoch,
        },
        is_commit: request.committed,
        bumps_epoch,
    };
    let asked = call.ask_as_producer(request.transactional_id.0.clone(), end);
    Ok(Box::pin(async move {
        let response = EndTxnResponse::default();
        let outcome = match asked.await {
            Err(KafkaErrorCode::INVALID_PRODUCER_ID_MAPPING)
                if repeats_source_commit(&call, &request) =>
            {
                Ok(Producer {
                    id: request.producer_id.0,
                    epoch: request.producer_epoch.saturating_add(1),
                })
            }
            outcome => outcome,
        };
        call.finish(&match outcome {
            Ok(producer) if bumps_epoch => response
                .with_producer_id(producer.id.into())
                .with_producer_epoch(producer.epoch),
            Ok(_) => response,
            Err(error) => {
                response.with_error_code(call.producer_error(error.code(), FENCED_VERSION_MIN))
            }
        })
    }))
}

fn repeats_source_commit(call: &Call, request: &EndTxnRequest) -> bool {
    request.committed
        && call.node.shard.image().source_commits().any(|it| {
            (it.producer_id, it.producer_epoch) == (request.producer_id.0, request.producer_epoch)
                && it.transactional_id == request.transactional_id.as_str()
        })
}
