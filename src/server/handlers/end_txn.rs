//! EndTxn (26), versions 0-5: commits or aborts a transaction.
//!
//! The response follows the commit of the decision. Markers are written afterwards, so consumers
//! see the outcome a moment later. In v5 every end bumps the producer's epoch (KIP-890), and a
//! retry with the previous epoch gets the same response.
//!
//! A v5 commit of a transaction that has timed out gets INVALID_PRODUCER_EPOCH, from which
//! applications recover. Kafka 4.1 returns the fatal INVALID_TXN_STATE (KAFKA-20785).

use crate::coordinator::transactions::{Producer, TransactionCall};
use crate::protocol::CheckedBody;
use crate::protocol::messages::{EndTxnRequest, EndTxnResponse};
use crate::server::dispatch::{Call, CloseReason, ReplyFuture};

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
    let asked = call.ask_as_producer(request.transactional_id.0, end);
    Ok(Box::pin(async move {
        let response = EndTxnResponse::default();
        call.finish(&match asked.await {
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
