//! AddOffsetsToTxn (25), versions 0-4: adds a group's partition of `__consumer_offsets` to a
//! transaction.
//!
//! Only the old protocol uses it. It creates `__consumer_offsets` if no group has done so yet.

use ringlog_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::coordinator::transactions::{Partitions, Producer, TransactionCall};
use ringlog_state::metadata::GROUP_METADATA_TOPIC;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

const FENCED_VERSION_MIN: i16 = 2;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: AddOffsetsToTxnRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let code = add(&call, request).await.map_or_else(|it| it.code(), |_| 0);
        let code = call.producer_error(code, FENCED_VERSION_MIN);
        call.finish(&AddOffsetsToTxnResponse::default().with_error_code(code))
    }))
}

async fn add(call: &Call, request: AddOffsetsToTxnRequest) -> Result<Producer, KafkaErrorCode> {
    call.authorize_transaction(AclOperation::Write, &request.transactional_id)?;
    if !call.is_authorized(AclOperation::Read, Resource::Group(&request.group_id)) {
        return Err(KafkaErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    let shard = &call.node.shard;
    let exists = || shard.image().topic_by_name(GROUP_METADATA_TOPIC).is_some();
    if !exists() {
        let created = shard.auto_create_topics(vec![GROUP_METADATA_TOPIC.to_owned()]);
        created.await.ok_or(KafkaErrorCode::NOT_COORDINATOR)?;
    }
    let partition = shard.group_partition(&request.group_id);
    let partition = partition.filter(|_| exists());
    let partition = partition.ok_or(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let topic = StrBytes::from_static_str(GROUP_METADATA_TOPIC);
    let add = TransactionCall::Add {
        producer: Producer {
            id: request.producer_id.0,
            epoch: request.producer_epoch,
        },
        partitions: Partitions::from([(topic, [partition.partition].into())]),
        is_implicit: false,
    };
    call.ask_as_producer(request.transactional_id.0, add).await
}
