//! DescribeShareGroupOffsets (90), versions 0-1: returns the start offsets of share groups.
//!
//! Without topics, it returns every initialized partition of the topics that the client may
//! describe. A partition without a start offset has -1. If a share coordinator is unavailable, the
//! group gets COORDINATOR_NOT_AVAILABLE, where Kafka returns -1.
//!
//! From v1, a partition has its lag (KIP-1226): the unfinished offsets below the high watermark. It
//! is -1 if the partition's leader does not respond within 5 seconds.

use ringlog_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use ringlog_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, TopicName,
    describe_share_group_offsets_request,
};
use ringlog_protocol::types::{KafkaErrorCode, TopicId, TopicIdPartition};
use ringlog_protocol::{CheckedBody, StrBytes, from_uuid, to_uuid};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::GroupCall;
use ringlog_state::coordinator::share::ShareStateCall;

use super::group_access::{message_of, topic_denied};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

const LAG_VERSION_MIN: i16 = 1;

type RequestTopic = describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeShareGroupOffsetsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let mut groups = Vec::with_capacity(request.groups.len());
        for asked in request.groups {
            let described = describe(&call, &asked.group_id, asked.topics).await;
            let group = Group::default().with_group_id(asked.group_id);
            groups.push(match described {
                Ok(topics) => group.with_topics(topics),
                Err(failure) => group
                    .with_error_code(call.code_of(&failure))
                    .with_error_message(message_of(failure)),
            });
        }
        call.finish(&DescribeShareGroupOffsetsResponse::default().with_groups(groups))
    }))
}

/// Returns a topic whose partitions have no start offset yet.
fn topic(name: TopicName, topic_id: TopicId, indexes: &[i32]) -> Topic {
    let partition = |&index: &i32| {
        Partition::default()
            .with_partition_index(index)
            .with_start_offset(-1)
    };
    Topic::default()
        .with_topic_name(name)
        .with_topic_id(to_uuid(topic_id))
        .with_partitions(indexes.iter().map(partition).collect())
}

fn named_topic(call: &Call, asked: RequestTopic) -> Topic {
    if call.is_authorized(AclOperation::Describe, Resource::Topic(&asked.topic_name)) {
        let found = call.node.shard.topic_by_name(&asked.topic_name);
        let topic_id = found.map_or(TopicId::ZERO, |it| it.topic_id);
        return topic(asked.topic_name, topic_id, &asked.partitions);
    }
    let mut denied = topic(asked.topic_name, TopicId::ZERO, &asked.partitions);
    for partition in &mut denied.partitions {
        partition.error_code = call.counted(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED.code());
        partition.error_message = message_of(topic_denied());
    }
    denied
}

async fn initialized_topics(call: &Call, group_id: &StrBytes) -> Result<Vec<Topic>, Failure> {
    let shard = &call.node.shard;
    let partition = shard.group_partition(group_id);
    let asked = call.ask_coordinator(partition, group_id.clone(), GroupCall::SharePartitions);
    let initialized: Vec<(TopicId, Vec<i32>)> = asked.await?;
    if !call.has_room_for(initialized.iter().map(|(_, it)| it.len()).sum(), 0) {
        return Err(KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into());
    }
    let topics = initialized.into_iter().filter_map(|(topic_id, indexes)| {
        let name = shard.with_topic_name(topic_id, str::to_owned)?;
        let name = TopicName(StrBytes::from_string(name));
        let is_visible = call.is_permitted(AclOperation::Describe, Resource::Topic(&name));
        is_visible.then(|| topic(name, topic_id, &indexes))
    });
    Ok(topics.collect())
}

async fn describe(
    call: &Call,
    group_id: &StrBytes,
    asked: Option<Vec<RequestTopic>>,
) -> Result<Vec<Topic>, Failure> {
    if !call.is_authorized(AclOperation::Describe, Resource::Group(group_id)) {
        return Err(KafkaErrorCode::GROUP_AUTHORIZATION_FAILED.into());
    }
    let mut topics: Vec<Topic> = match asked {
        Some(asked) => asked.into_iter().map(|it| named_topic(call, it)).collect(),
        None => initialized_topics(call, group_id).await?,
    };
    let (mut calls, mut partitions) = (Vec::new(), Vec::new());
    for topic in topics
        .iter_mut()
        .filter(|it| !it.topic_id.is_nil() && !group_id.is_empty())
    {
        let topic_id = from_uuid(topic.topic_id);
        for described in &mut topic.partitions {
            let partition = described.partition_index;
            calls.push((
                TopicIdPartition {
                    topic_id,
                    partition,
                },
                ShareStateCall::Summarize,
            ));
            partitions.push(described);
        }
    }
    let outcomes = call
        .node
        .shard
        .call_share_coordinators(group_id, &calls)
        .await;
    let has_lag = call.header.api_version >= LAG_VERSION_MIN;
    let keys = calls.iter().map(|(key, _)| *key);
    let measured = keys.clone().filter(|_| has_lag).collect();
    let ends = call.node.shard.end_offsets(measured).await;
    for ((described, outcome), key) in partitions.into_iter().zip(outcomes).zip(keys) {
        match outcome {
            Ok(state) => {
                described.start_offset = state.start_offset;
                described.leader_epoch = state.leader_epoch;
                described.lag = ends.get(&key).and_then(|&end| state.lag(end)).unwrap_or(-1);
            }
            Err(failure) if failure.error == KafkaErrorCode::COORDINATOR_NOT_AVAILABLE => {
                return Err(failure);
            }
            // The partition does not exist.
            Err(_) => {}
        }
    }
    Ok(topics)
}
