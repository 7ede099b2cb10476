//! ListOffsets (2), versions 1-11: looks up a log's start offset, its end offset, or the first
//! offset at or after a timestamp.
//!
//! Negative timestamps select special offsets. Those not listed here get UNSUPPORTED_VERSION for
//! that partition.
//!
//! | Timestamp | Offset | From |
//! |---|---|---|
//! | -1 | End of the readable log | v1 |
//! | -2 | Log start offset | v1 |
//! | -3 | Record with the largest timestamp (KIP-734) | v7 |
//! | -4 | Local log start offset (KIP-405) | v8 |
//! | -5 | Latest tiered offset, or -1 (KIP-1005) | v9 |
//! | -6 | Earliest offset that awaits an upload; -1 without tiering (KIP-1023) | v11 |
//!
//! Consumers see the log up to the high watermark, or up to the last stable offset if their
//! `isolation_level` (v2) is `read_committed`. A request with a replica ID sees the whole log. An
//! unknown isolation level gets INVALID_REQUEST.
//!
//! As in Kafka, a partition that is listed twice gets a single error before any other check, and a
//! topic without partitions is omitted from the response. A lookup on a hung disk returns
//! REQUEST_TIMED_OUT, as does one in the object store after `timeout_ms` (v10, KIP-1075) or else
//! `remote.list.offsets.request.timeout.ms`. A new leader of a tiered partition returns
//! OFFSET_NOT_AVAILABLE for what depends on its manifest, until it has read that.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::list_offsets_request::ListOffsetsPartition;
use ringlog_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use ringlog_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_state::partition::{Isolation, OffsetSpec};

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;
use crate::shard::{ListOffsetsItem, ListedOffset, TopicView};

/// The first version whose response has the leader epoch.
const LEADER_EPOCH_VERSION_MIN: i16 = 4;

/// The replica id of a consumer.
const CONSUMER_REPLICA_ID: i32 = -1;

/// The `isolation_level` values for reading all records, and for reading only committed ones.
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

/// The first version in which clients know OFFSET_NOT_AVAILABLE.
const OFFSET_NOT_AVAILABLE_VERSION_MIN: i16 = 5;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ListOffsetsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let mut items = Vec::new();
        let mut slots = Vec::new();
        let mut counts = counts(&request);
        let isolation = isolation(&request);
        let timeout_ms = u64::try_from(request.timeout_ms).ok().filter(|&it| it > 0);
        let timeout = timeout_ms.map(Duration::from_millis);
        for topic in &request.topics {
            let view = call.node.shard.topic_by_name(&topic.name);
            let is_allowed =
                call.is_authorized(AclOperation::Describe, Resource::Topic(&topic.name));
            for partition in &topic.partitions {
                let key = (topic.name.as_str(), partition.partition_index);
                let count = counts.get_mut(&key).expect("all are counted");
                let slot = match std::mem::take(count) {
                    _ if !is_allowed => Slot::Refused(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED),
                    0 => Slot::Repeated,
                    1 => match isolation
                        .and_then(|isolation| item(&call, view.as_ref(), partition, isolation))
                    {
                        Ok(item) => {
                            items.push(ListOffsetsItem { timeout, ..item });
                            Slot::Asked
                        }
                        Err(error) => Slot::Refused(error),
                    },
                    _ => Slot::Refused(KafkaErrorCode::INVALID_REQUEST),
                };
                slots.push(slot);
            }
        }
        let listed = call.node.shard.list_offsets(items).await;
        let mut listed = listed.ok_or(CloseReason::Stopping)?.into_iter();
        let mut slots = slots.into_iter();
        let topics = request.topics.iter().filter_map(|topic| {
            let partitions = topic.partitions.iter().filter_map(|partition| {
                let offset = match slots.next().expect("a slot for each partition") {
                    Slot::Repeated => return None,
                    Slot::Asked => listed.next().expect("an offset for each item"),
                    Slot::Refused(error) => ListedOffset::failed(error),
                };
                Some(response(&call, partition.partition_index, offset))
            });
            let partitions: Vec<_> = partitions.collect();
            let response = ListOffsetsTopicResponse::default().with_name(topic.name.clone());
            (!partitions.is_empty()).then(|| response.with_partitions(partitions))
        });
        call.finish(&ListOffsetsResponse::default().with_topics(topics.collect()))
    }))
}

/// How one partition of the request gets its result.
enum Slot {
    /// The next of the items that were sent to the owners.
    Asked,
    Refused(KafkaErrorCode),
    /// A duplicate. Only its first occurrence appears in the response.
    Repeated,
}

/// How often each partition is named.
fn counts(request: &ListOffsetsRequest) -> BTreeMap<(&str, i32), usize> {
    let mut counts = BTreeMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let name = topic.name.as_str();
            *counts.entry((name, partition.partition_index)).or_default() += 1;
        }
    }
    counts
}

fn isolation(request: &ListOffsetsRequest) -> Result<Isolation, KafkaErrorCode> {
    match (request.replica_id.0, request.isolation_level) {
        (CONSUMER_REPLICA_ID, READ_COMMITTED) => Ok(Isolation::ReadCommitted),
        (CONSUMER_REPLICA_ID, READ_UNCOMMITTED) => Ok(Isolation::ReadUncommitted),
        (_, READ_UNCOMMITTED | READ_COMMITTED) => Ok(Isolation::LogEnd),
        _ => Err(KafkaErrorCode::INVALID_REQUEST),
    }
}

fn item(
    call: &Call,
    view: Option<&TopicView>,
    partition: &ListOffsetsPartition,
    isolation: Isolation,
) -> Result<ListOffsetsItem, KafkaErrorCode> {
    let spec = OffsetSpec::decode(partition.timestamp, call.header.api_version)?;
    let view = view.ok_or(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    if !view.has_partition(partition.partition_index) {
        return Err(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    Ok(ListOffsetsItem {
        partition: TopicIdPartition {
            topic_id: view.topic_id,
            partition: partition.partition_index,
        },
        current_leader_epoch: partition.current_leader_epoch,
        spec,
        isolation,
        timeout: None,
    })
}

fn response(call: &Call, index: i32, mut listed: ListedOffset) -> ListOffsetsPartitionResponse {
    let version = call.header.api_version;
    let is_new_to_it = version < OFFSET_NOT_AVAILABLE_VERSION_MIN;
    if listed.error == KafkaErrorCode::OFFSET_NOT_AVAILABLE && is_new_to_it {
        listed.error = KafkaErrorCode::LEADER_NOT_AVAILABLE;
    }
    if version < LEADER_EPOCH_VERSION_MIN {
        listed.leader_epoch = -1;
    }
    call.count_error(listed.error);
    ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(listed.error.code())
        .with_timestamp(listed.timestamp)
        .with_offset(listed.offset)
        .with_leader_epoch(listed.leader_epoch)
}
