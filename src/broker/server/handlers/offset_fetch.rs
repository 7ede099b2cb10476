//! OffsetFetch (9), versions 1-10: returns committed offsets, and -1 where there is none.
//!
//! From v2, a request without topics returns all offsets of the group; from v8, it can name several
//! groups (KIP-709). With `require_stable` (v7), a partition for which an open transaction has
//! written an offset gets UNSTABLE_OFFSET_COMMIT (KIP-447). From v10, topics are given by ID.

use ringlog_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ringlog_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use ringlog_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, to_uuid};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::GroupCall;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

const GROUP_ERROR_VERSION_MIN: i16 = 2;
const GROUP_LIST_VERSION_MIN: i16 = 8;
const TOPIC_ID_VERSION_MIN: i16 = 10;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: OffsetFetchRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        if call.header.api_version < GROUP_LIST_VERSION_MIN {
            return call.finish(&fetch_one(&call, request).await);
        }
        let mut groups = Vec::with_capacity(request.groups.len());
        // One after the other, so that each result is admitted before the next is built.
        for group in request.groups {
            let response =
                OffsetFetchResponseGroup::default().with_group_id(group.group_id.clone());
            let topics = fetch(&call, group, request.require_stable).await;
            let fetched =
                topics.and_then(|topics| call.admit(response.clone().with_topics(topics)));
            groups.push(fetched.unwrap_or_else(|it| response.with_error_code(call.code_of(&it))));
        }
        call.finish(&OffsetFetchResponse::default().with_groups(groups))
    }))
}

/// Omits denied topics from a fetch of all offsets, and reports those that were named.
async fn fetch(
    call: &Call,
    mut group: OffsetFetchRequestGroup,
    require_stable: bool,
) -> Result<Vec<OffsetFetchResponseTopics>, Failure> {
    let is_allowed = |name: &str| call.is_authorized(AclOperation::Describe, Resource::Topic(name));
    let by_id = call.header.api_version >= TOPIC_ID_VERSION_MIN;
    let (mut unknown, mut denied) = (Vec::new(), Vec::new());
    if let Some(topics) = &mut group.topics {
        if by_id {
            for topic in topics.iter_mut() {
                topic.name = call.topic_name(topic.topic_id).unwrap_or_default();
            }
            unknown.extend(topics.extract_if(.., |topic| topic.name.is_empty()));
        }
        denied.extend(topics.extract_if(.., |topic| !is_allowed(&topic.name)));
    }
    let group_id = group.group_id.0.clone();
    let asked = call.ask_group(
        AclOperation::Describe,
        group_id,
        GroupCall::FetchOffsets(group, require_stable),
    );
    let mut topics: Vec<OffsetFetchResponseTopics> = asked.await?;
    topics.retain(|topic| call.is_permitted(AclOperation::Describe, Resource::Topic(&topic.name)));
    if by_id {
        topics.retain_mut(|topic| identify(call, topic));
    }
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        call.counted(partition.error_code);
    }
    for (rejected, error) in [
        (unknown, KafkaErrorCode::UNKNOWN_TOPIC_ID),
        (denied, KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED),
    ] {
        let rejected = rejected.into_iter();
        topics.extend(rejected.map(|topic| failed(topic, call.counted(error.code()))));
    }
    Ok(topics)
}

/// Adds the ID to a topic whose offsets were stored without one. Returns whether it has an ID.
fn identify(call: &Call, topic: &mut OffsetFetchResponseTopics) -> bool {
    if topic.topic_id.is_nil()
        && let Some(view) = call.node.shard.topic_by_name(&topic.name)
    {
        topic.topic_id = to_uuid(view.topic_id);
    }
    !topic.topic_id.is_nil()
}

fn failed(topic: OffsetFetchRequestTopics, code: i16) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|&index| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(index)
            .with_committed_offset(-1)
            .with_error_code(code)
    });
    OffsetFetchResponseTopics::default()
        .with_partitions(partitions.collect())
        .with_name(topic.name)
        .with_topic_id(topic.topic_id)
}

/// Serves the versions that have one group.
async fn fetch_one(call: &Call, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let topics: Option<Vec<_>> = request.topics.map(|topics| {
        let converted = topics.into_iter().map(|topic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic.name)
                .with_partition_indexes(topic.partition_indexes)
        });
        converted.collect()
    });
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(request.group_id)
        .with_topics(topics.clone());
    let fetched = fetch(call, group, request.require_stable).await;
    let failure = match fetched.and_then(|topics| call.admit(of_one_group(topics))) {
        Ok(response) => return response,
        Err(failure) => failure,
    };
    let code = call.code_of(&failure);
    if call.header.api_version >= GROUP_ERROR_VERSION_MIN {
        OffsetFetchResponse::default().with_error_code(code)
    } else {
        of_one_group(
            topics
                .into_iter()
                .flatten()
                .map(|it| failed(it, code))
                .collect(),
        )
    }
}

fn of_one_group(topics: Vec<OffsetFetchResponseTopics>) -> OffsetFetchResponse {
    let topics = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_metadata(partition.metadata)
                .with_error_code(partition.error_code)
        });
        OffsetFetchResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    OffsetFetchResponse::default().with_topics(topics.collect())
}
