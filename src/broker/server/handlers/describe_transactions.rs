//! DescribeTransactions (65), version 0: returns the state of transactional IDs (KIP-664).
//!
//! Topics that the client may not describe are left out. A transaction that is ending lists all of
//! its partitions; Kafka lists only those whose markers are still missing.

use ringlog_protocol::messages::describe_transactions_response::TransactionState;
use ringlog_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::coordinator::transactions::{TransactionCall, TransactionResponse};

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeTransactionsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let mut states = Vec::new();
        for id in request.transactional_ids {
            let state = describe(&call, id.0.clone()).await.unwrap_or_else(|error| {
                TransactionState::default().with_error_code(call.counted(error.code()))
            });
            states.push(state.with_transactional_id(id));
        }
        call.finish(&DescribeTransactionsResponse::default().with_transaction_states(states))
    }))
}

async fn describe(call: &Call, id: StrBytes) -> Result<TransactionState, KafkaErrorCode> {
    call.authorize_transaction(AclOperation::Describe, &id)?;
    let shard = &call.node.shard;
    let asked = shard.ask_transaction_coordinator(id, TransactionCall::Describe);
    let TransactionResponse::Described(mut state) = asked.await? else {
        panic!("the response has the type of its call");
    };
    let is_visible =
        |topic: &str| call.is_permitted(AclOperation::Describe, Resource::Topic(topic));
    state.topics.retain(|it| is_visible(&it.topic));
    call.admit(*state).map_err(|failure| failure.error)
}
