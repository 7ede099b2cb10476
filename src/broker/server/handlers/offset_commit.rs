//! OffsetCommit (8), versions 2-10: stores a group's offsets, and responds after they are committed
//! to `__consumer_offsets` in that topic's durability mode. From v10, topics are given by ID.
//!
//! The offsets of one request are stored atomically. A request of more than 8 MiB of records, and a
//! new offset beyond `group.coordinator.memory.bytes`, get INVALID_COMMIT_OFFSET_SIZE.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use ringlog_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ringlog_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::groups::GroupCall;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

const TOPIC_ID_VERSION_MIN: i16 = 10;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let mut request: OffsetCommitRequest = call.decode(body)?;
    let group_id = request.group_id.0.clone();
    let by_id = call.header.api_version >= TOPIC_ID_VERSION_MIN;
    let mut rejected = Vec::new();
    if call.is_authorized(AclOperation::Read, Resource::Group(&group_id)) {
        request
            .topics
            .retain_mut(|topic| keep_known(&call, by_id, topic, &mut rejected));
        if request.topics.is_empty() {
            return call.reply_now(&counted(&call, rejected));
        }
    }
    let accepted = request
        .topics
        .iter()
        .map(|topic| with_error(topic, 0, |_| true));
    let mut accepted: Vec<_> = accepted.collect();
    let asked = call.ask_group(
        AclOperation::Read,
        group_id,
        GroupCall::CommitOffsets(request),
    );
    Ok(Box::pin(async move {
        match asked.await {
            Ok(OffsetCommitResponse { topics, .. }) => accepted = topics,
            Err(failure) => {
                let partitions = accepted.iter_mut().flat_map(|topic| &mut topic.partitions);
                partitions.for_each(|partition| partition.error_code = failure.error.code());
            }
        }
        call.finish(&counted(&call, merge(rejected, accepted)))
    }))
}

/// Moves the partitions that are denied or unknown to `rejected`. Returns whether any are left.
/// A topic that is given `by_id` gets its name.
pub(super) fn keep_known(
    call: &Call,
    by_id: bool,
    topic: &mut OffsetCommitRequestTopic,
    rejected: &mut Vec<OffsetCommitResponseTopic>,
) -> bool {
    if by_id {
        let Some(name) = call.topic_name(topic.topic_id) else {
            rejected.push(with_error(
                topic,
                KafkaErrorCode::UNKNOWN_TOPIC_ID.code(),
                |_| true,
            ));
            return false;
        };
        topic.name = name;
    }
    let (error, count) = if call.is_authorized(AclOperation::Read, Resource::Topic(&topic.name)) {
        let view = call.node.shard.topic_by_name(&topic.name);
        (
            KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            view.map_or(0, |it| it.partition_count),
        )
    } else {
        (KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED, 0)
    };
    let unknown = with_error(topic, error.code(), |index| !(0..count).contains(&index));
    if !unknown.partitions.is_empty() {
        topic
            .partitions
            .retain(|partition| (0..count).contains(&partition.partition_index));
        rejected.push(unknown);
    }
    !topic.partitions.is_empty()
}

pub(super) fn with_error(
    topic: &OffsetCommitRequestTopic,
    code: i16,
    is_included: impl Fn(i32) -> bool,
) -> OffsetCommitResponseTopic {
    let indexes = topic
        .partitions
        .iter()
        .map(|partition| partition.partition_index);
    let partitions = indexes.filter(|&index| is_included(index)).map(|index| {
        OffsetCommitResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(code)
    });
    OffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

/// Lists the rejected partitions first, as Kafka does, and each of their topics once.
pub(super) fn merge(
    rejected: Vec<OffsetCommitResponseTopic>,
    accepted: Vec<OffsetCommitResponseTopic>,
) -> Vec<OffsetCommitResponseTopic> {
    if rejected.is_empty() {
        return accepted;
    }
    let mut topics: Vec<OffsetCommitResponseTopic> = Vec::new();
    let mut positions = std::collections::BTreeMap::new();
    for topic in rejected.into_iter().chain(accepted) {
        let key = (topic.topic_id, topic.name.clone());
        let at = *positions.entry(key).or_insert(topics.len());
        match topics.get_mut(at) {
            Some(first) => first.partitions.extend(topic.partitions),
            None => topics.push(topic),
        }
    }
    topics
}

fn counted(call: &Call, topics: Vec<OffsetCommitResponseTopic>) -> OffsetCommitResponse {
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        call.counted(partition.error_code);
    }
    OffsetCommitResponse::default().with_topics(topics)
}
