//! TxnOffsetCommit (28), versions 0-6: stores a group's offsets as part of a transaction.
//!
//! The offsets stay pending until the transaction's marker commits or discards them. From v5, the
//! request adds the group's partition of `__consumer_offsets` to the transaction (KIP-890). Older
//! versions require AddOffsetsToTxn first, which the broker verifies.
//!
//! From v3, a request can name a member and its generation or epoch, and is rejected if they are
//! not current (KIP-447). The limits are those of OffsetCommit. From v6, topics are given by ID
//! (KIP-1319).

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_protocol::messages::offset_commit_response::OffsetCommitResponseTopic;
use ringlog_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ringlog_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::groups::{GroupCall, GroupRequest};

use super::offset_commit::{keep_known, merge, with_error};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;
use crate::shard::Transaction;

/// Older clients fail on COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
const LOADING_VERSION_MIN: i16 = 2;
const ABORTABLE_VERSION_MIN: i16 = 4;
const IMPLICIT_ADD_VERSION_MIN: i16 = 5;
const TOPIC_ID_VERSION_MIN: i16 = 6;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: TxnOffsetCommitRequest = call.decode(body)?;
    let version = call.header.api_version;
    let producer = (request.producer_id.0, request.producer_epoch);
    let transaction = Transaction {
        transactional_id: request.transactional_id.0.clone(),
        verify_only: version < IMPLICIT_ADD_VERSION_MIN,
    };
    let mut commit = plain_commit(request);
    if let Err(error) = authorize(&call, &transaction.transactional_id, &commit.group_id) {
        return call.reply_now(&response(&call, failed(&commit, error)));
    }
    let by_id = version >= TOPIC_ID_VERSION_MIN;
    let mut rejected = Vec::new();
    (commit.topics).retain_mut(|topic| keep_known(&call, by_id, topic, &mut rejected));
    let invalid = if commit.group_id.is_empty() {
        Some(KafkaErrorCode::INVALID_GROUP_ID)
    } else {
        (producer.0 < 0).then_some(KafkaErrorCode::INVALID_PRODUCER_ID_MAPPING)
    };
    let mut accepted = failed(
        &commit,
        invalid.unwrap_or(KafkaErrorCode::UNKNOWN_SERVER_ERROR),
    );
    if invalid.is_some() || commit.topics.is_empty() {
        return call.reply_now(&response(&call, merge(rejected, accepted)));
    }
    let request = GroupRequest {
        group_id: commit.group_id.0.clone(),
        client: call.group_client(),
        call: GroupCall::CommitInTransaction(producer, commit),
    };
    let on_new_group = call.on_new_group(&request.call);
    let asked = call
        .node
        .shard
        .commit_in_transaction(transaction, request, on_new_group);
    Ok(Box::pin(async move {
        match asked.await {
            Ok(body) => {
                let body = OffsetCommitResponse::try_from(body);
                accepted = body.expect("the response has the type of its call").topics;
            }
            Err(failure) => {
                let code = for_version(failure.error, version).code();
                let partitions = accepted.iter_mut().flat_map(|topic| &mut topic.partitions);
                partitions.for_each(|partition| partition.error_code = code);
            }
        }
        call.finish(&response(&call, merge(rejected, accepted)))
    }))
}

fn authorize(call: &Call, transactional_id: &str, group_id: &str) -> Result<(), KafkaErrorCode> {
    let transaction = Resource::TransactionalId(transactional_id);
    if !call.is_authorized(AclOperation::Write, transaction) {
        Err(KafkaErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
    } else if !call.is_authorized(AclOperation::Read, Resource::Group(group_id)) {
        Err(KafkaErrorCode::GROUP_AUTHORIZATION_FAILED)
    } else {
        Ok(())
    }
}

/// Returns the error that a client of this version handles correctly.
fn for_version(error: KafkaErrorCode, version: i16) -> KafkaErrorCode {
    match error {
        // Clients retry these without looking up the coordinator again.
        KafkaErrorCode::NETWORK_EXCEPTION | KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
            if version < LOADING_VERSION_MIN {
                KafkaErrorCode::COORDINATOR_NOT_AVAILABLE
            } else {
                KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            }
        }
        KafkaErrorCode::NOT_LEADER_OR_FOLLOWER => KafkaErrorCode::NOT_COORDINATOR,
        KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION | KafkaErrorCode::REQUEST_TIMED_OUT => {
            KafkaErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        KafkaErrorCode::TRANSACTION_ABORTABLE if version < ABORTABLE_VERSION_MIN => {
            KafkaErrorCode::INVALID_TXN_STATE
        }
        KafkaErrorCode::STALE_MEMBER_EPOCH if version < TOPIC_ID_VERSION_MIN => {
            KafkaErrorCode::ILLEGAL_GENERATION
        }
        error => error,
    }
}

fn plain_commit(request: TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_committed_metadata(partition.committed_metadata)
        });
        OffsetCommitRequestTopic::default()
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    });
    OffsetCommitRequest::default()
        .with_group_id(request.group_id)
        .with_member_id(request.member_id)
        .with_group_instance_id(request.group_instance_id)
        .with_generation_id_or_member_epoch(request.generation_id_or_member_epoch)
        .with_topics(topics.collect())
}

fn failed(commit: &OffsetCommitRequest, error: KafkaErrorCode) -> Vec<OffsetCommitResponseTopic> {
    let topics = commit.topics.iter();
    let topics = topics.map(|topic| with_error(topic, error.code(), |_| true));
    topics.collect()
}

fn response(call: &Call, topics: Vec<OffsetCommitResponseTopic>) -> TxnOffsetCommitResponse {
    let topics = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(call.counted(partition.error_code))
        });
        TxnOffsetCommitResponseTopic::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}
