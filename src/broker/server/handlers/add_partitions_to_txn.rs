//! AddPartitionsToTxn (24), versions 0-5: adds partitions to a transaction, or verifies them.
//!
//! Producers of the old protocol send v0-3. Brokers send v4 and v5, which carry several
//! transactions and need CLUSTER_ACTION. If one partition is unknown or denied, the others get
//! OPERATION_NOT_ATTEMPTED.
//!
//! While the markers of the previous transaction are being written, the request waits for up to
//! 1 s. Only then does it get CONCURRENT_TRANSACTIONS, which Kafka returns at once.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use ringlog_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use ringlog_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::metadata::is_internal_topic;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

const FENCED_VERSION_MIN: i16 = 2;
const BROKER_VERSION_MIN: i16 = 4;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: AddPartitionsToTxnRequest = call.decode(body)?;
    if call.header.api_version < BROKER_VERSION_MIN {
        Ok(for_producer(call, request))
    } else {
        for_broker(call, request)
    }
}

fn for_producer(call: Call, request: AddPartitionsToTxnRequest) -> ReplyFuture {
    let id = request.v3_and_below_transactional_id;
    let id_denial = call.authorize_transaction(AclOperation::Write, &id).err();
    let denial = |topic: &str| {
        id_denial.or_else(|| {
            let is_allowed = !is_internal_topic(topic)
                && call.is_authorized(AclOperation::Write, Resource::Topic(topic));
            (!is_allowed).then_some(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED)
        })
    };
    let topics = request.v3_and_below_topics;
    // Without a partition to deny, the empty request would begin a transaction.
    let is_void = id_denial.is_some() && topics.iter().all(|it| it.partitions.is_empty());
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(id)
        .with_producer_id(request.v3_and_below_producer_id)
        .with_producer_epoch(request.v3_and_below_producer_epoch)
        .with_topics(topics);
    let added = (!is_void).then(|| call.node.shard.add_partitions(transaction, false, &denial));
    Box::pin(async move {
        let mut response = AddPartitionsToTxnResponse::default();
        if let Some(added) = added {
            response.results_by_topic_v3_and_below = counted(&call, added.await);
        }
        call.finish(&response)
    })
}

fn for_broker(call: Call, request: AddPartitionsToTxnRequest) -> Result<ReplyFuture, CloseReason> {
    let mut response = AddPartitionsToTxnResponse::default();
    if !call.is_authorized(AclOperation::ClusterAction, Resource::Cluster) {
        let code = call.counted(KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED.code());
        return call.reply_now(&response.with_error_code(code));
    }
    let start = |transaction: AddPartitionsToTxnTransaction| {
        let id = transaction.transactional_id.clone();
        let added = call.node.shard.add_partitions(transaction, true, &|_| None);
        (id, added)
    };
    let started: Vec<_> = request.transactions.into_iter().map(start).collect();
    Ok(Box::pin(async move {
        for (id, added) in started {
            let result = AddPartitionsToTxnResult::default()
                .with_transactional_id(id)
                .with_topic_results(counted(&call, added.await));
            response.results_by_transaction.push(result);
        }
        call.finish(&response)
    }))
}

fn counted(
    call: &Call,
    mut topics: Vec<AddPartitionsToTxnTopicResult>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    for result in topics
        .iter_mut()
        .flat_map(|it| &mut it.results_by_partition)
    {
        let code = result.partition_error_code;
        result.partition_error_code = call.producer_error(code, FENCED_VERSION_MIN);
    }
    topics
}
