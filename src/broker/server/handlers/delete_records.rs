//! DeleteRecords (21), versions 0-2: deletes the records before an offset (KIP-107).
//!
//! The response gives each partition's new log start offset, which is already durable. Retention
//! removes the files later. If a request lists a partition twice, the last offset applies, as in
//! Kafka.
//!
//! In a cluster the response waits up to `timeout_ms` until the in-sync followers have deleted the
//! records too. Unlike in Kafka, it also waits while the ISR is below `min.insync.replicas`,
//! because the election of an eligible leader replica would bring the records back.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use ringlog_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, TopicName};
use ringlog_protocol::types::{KafkaErrorCode, Offset, TopicIdPartition};
use ringlog_state::metadata::is_internal_topic;
use serde_json::json;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;
use crate::shard::DeleteRecordsItem;

/// The low watermark in an error response.
const NO_LOW_WATERMARK: Offset = -1;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DeleteRecordsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        let mut asked: BTreeMap<TopicName, BTreeMap<i32, Offset>> = BTreeMap::new();
        for topic in request.topics {
            let partitions = asked.entry(topic.name).or_default();
            let offsets = topic.partitions.iter();
            partitions.extend(offsets.map(|one| (one.partition_index, one.offset)));
        }
        let mut items = Vec::new();
        let mut slots = Vec::new();
        for (name, partitions) in &asked {
            for (&partition, &offset) in partitions {
                let item = item(&call, name, partition, offset);
                slots.push(item.as_ref().err().copied());
                items.extend(item);
            }
        }
        let deleted = call.node.shard.delete_records(items, timeout).await;
        let mut deleted = deleted.ok_or(CloseReason::Stopping)?.into_iter();
        let mut slots = slots.into_iter();
        let topics = asked.into_iter().map(|(name, partitions)| {
            let results = partitions.iter().map(|(&index, &offset)| {
                let rejected = slots.next().expect("a slot for each partition");
                let result = match rejected {
                    Some(error) => Err(error),
                    None => deleted.next().expect("an answer for each item"),
                };
                let error = result.err().unwrap_or(KafkaErrorCode::NONE);
                call.count_error(error);
                call.audit_change(
                    Resource::Topic(&name),
                    error.code(),
                    || json!({ "partition": index, "before_offset": result.unwrap_or(offset) }),
                );
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(index)
                    .with_low_watermark(result.unwrap_or(NO_LOW_WATERMARK))
                    .with_error_code(error.code())
            });
            DeleteRecordsTopicResult::default()
                .with_partitions(results.collect())
                .with_name(name)
        });
        call.finish(&DeleteRecordsResponse::default().with_topics(topics.collect()))
    }))
}

fn item(
    call: &Call,
    name: &str,
    partition: i32,
    before_offset: Offset,
) -> Result<DeleteRecordsItem, KafkaErrorCode> {
    if !call.is_authorized(AclOperation::Delete, Resource::Topic(name)) {
        return Err(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    let view = call.node.shard.topic_by_name(name);
    let view = view.filter(|view| view.has_partition(partition));
    let view = view.ok_or(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    if is_internal_topic(name) {
        return Err(KafkaErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    Ok(DeleteRecordsItem {
        partition: TopicIdPartition {
            topic_id: view.topic_id,
            partition,
        },
        before_offset,
    })
}
