//! ListTransactions (66), versions 0-2: lists the transactional IDs that this broker coordinates.
//!
//! It filters by state and producer ID, from v1 by duration, and from v2 by a regular expression
//! in RE2 syntax that must match the whole ID.

use std::collections::BTreeSet;

use ringlog_protocol::messages::list_transactions_response::TransactionState;
use ringlog_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::coordinator::transactions::{
    STATE_NAMES, Summary, TransactionCall, TransactionResponse,
};
use ringlog_state::coordinator::{NamePattern, WORK_PER_SLICE};
use ringlog_state::metadata::TRANSACTION_STATE_TOPIC;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ListTransactionsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let response = list(&call, &request).await.unwrap_or_else(|error| {
            ListTransactionsResponse::default().with_error_code(call.counted(error.code()))
        });
        call.finish(&response)
    }))
}

async fn list(
    call: &Call,
    request: &ListTransactionsRequest,
) -> Result<ListTransactionsResponse, KafkaErrorCode> {
    let states: BTreeSet<&str> = request.state_filters.iter().map(|it| &**it).collect();
    let producers: BTreeSet<i64> = request.producer_id_filters.iter().map(|it| it.0).collect();
    let pattern = request.transactional_id_pattern.as_deref();
    let pattern = pattern
        .filter(|it| !it.is_empty())
        .map(NamePattern::compile);
    let pattern = pattern.transpose();
    let pattern = pattern.map_err(|_| KafkaErrorCode::INVALID_REGULAR_EXPRESSION)?;
    let (now, duration_ms) = (call.node.reactor.wall_clock(), request.duration_filter);
    let work = pattern.as_ref().map_or(1, NamePattern::match_work);
    let is_listed = |it: &&Summary| {
        let id = &it.transactional_id;
        (states.is_empty() || states.contains(it.state))
            && (producers.is_empty() || producers.contains(&it.producer_id))
            && (duration_ms < 0 || now.saturating_sub(it.started_at) > duration_ms)
            && pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
            && call.is_permitted(AclOperation::Describe, Resource::TransactionalId(id))
    };
    let unknown = states.iter().filter(|it| !STATE_NAMES.contains(it));
    let unknown = unknown.map(|it| StrBytes::from_string((*it).to_owned()));
    let mut response =
        ListTransactionsResponse::default().with_unknown_state_filters(unknown.collect());
    let shard = &call.node.shard;
    for partition in shard.partitions_of(TRANSACTION_STATE_TOPIC) {
        let asked =
            shard.ask_transaction_partition(partition, StrBytes::new(), TransactionCall::List);
        let summaries = match asked.await {
            Ok(TransactionResponse::Listed(summaries)) => summaries,
            Ok(_) => panic!("the response has the type of its call"),
            Err(KafkaErrorCode::NOT_COORDINATOR) => continue,
            Err(error) => return Err(error),
        };
        let mut listed = Vec::new();
        for slice in summaries.chunks(WORK_PER_SLICE.div_ceil(work)) {
            shard.pace_coordinator_message(slice.len() * work).await;
            listed.extend(slice.iter().filter(is_listed).map(to_wire));
        }
        let part = ListTransactionsResponse::default().with_transaction_states(listed);
        let part = call.admit(part).map_err(|failure| failure.error)?;
        response.transaction_states.extend(part.transaction_states);
    }
    Ok(response)
}

fn to_wire(summary: &Summary) -> TransactionState {
    TransactionState::default()
        .with_transactional_id(summary.transactional_id.clone().into())
        .with_producer_id(summary.producer_id.into())
        .with_transaction_state(StrBytes::from_static_str(summary.state))
}
