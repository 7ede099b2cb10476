//! OffsetForLeaderEpoch (23), versions 2-4: returns the end offset of a leader epoch, which lets a
//! consumer detect log truncation (KIP-101, KIP-279, KIP-320).
//!
//! The response gives the largest epoch that does not exceed the requested one, and the offset at
//! which the next epoch starts or the log ends. Both are -1 if the log has no such epoch.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use ringlog_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use ringlog_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;
use crate::shard::{EpochEnd, EpochEndItem, TopicView};

/// No such epoch.
const UNDEFINED: (i32, i64) = (-1, -1);

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: OffsetForLeaderEpochRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let mut items = Vec::new();
        let mut slots = Vec::new();
        let is_broker = call.is_permitted(AclOperation::ClusterAction, Resource::Cluster);
        for topic in &request.topics {
            let is_allowed = is_broker
                || call.is_authorized(AclOperation::Describe, Resource::Topic(&topic.topic));
            let view = call.node.shard.topic_by_name(&topic.topic);
            for partition in &topic.partitions {
                let item = if is_allowed {
                    item(view.as_ref(), partition)
                } else {
                    Err(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED)
                };
                slots.push(item.as_ref().err().copied());
                items.extend(item);
            }
        }
        let ends = call.node.shard.epoch_ends(items).await;
        let mut ends = ends.ok_or(CloseReason::Stopping)?.into_iter();
        let mut slots = slots.into_iter();
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let rejected = slots.next().expect("a slot for each partition");
                let end = match rejected {
                    Some(error) => Err(error),
                    None => ends.next().expect("an answer for each item"),
                };
                answer(&call, partition.partition, end)
            });
            OffsetForLeaderTopicResult::default()
                .with_partitions(partitions.collect())
                .with_topic(topic.topic)
        });
        call.finish(&OffsetForLeaderEpochResponse::default().with_topics(topics.collect()))
    }))
}

fn item(
    view: Option<&TopicView>,
    asked: &OffsetForLeaderPartition,
) -> Result<EpochEndItem, KafkaErrorCode> {
    let view = view.filter(|view| view.has_partition(asked.partition));
    let view = view.ok_or(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    Ok(EpochEndItem {
        partition: TopicIdPartition {
            topic_id: view.topic_id,
            partition: asked.partition,
        },
        current_leader_epoch: asked.current_leader_epoch,
        leader_epoch: asked.leader_epoch,
    })
}

fn answer(call: &Call, partition: i32, end: Result<EpochEnd, KafkaErrorCode>) -> EpochEndOffset {
    let error = end.err().unwrap_or(KafkaErrorCode::NONE);
    call.count_error(error);
    let (leader_epoch, end_offset) = end.ok().flatten().unwrap_or(UNDEFINED);
    EpochEndOffset::default()
        .with_error_code(error.code())
        .with_partition(partition)
        .with_leader_epoch(leader_epoch)
        .with_end_offset(end_offset)
}
