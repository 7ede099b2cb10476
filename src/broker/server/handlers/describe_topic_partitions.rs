//! DescribeTopicPartitions (75), version 0: lists topics and their partitions in pages, ordered by
//! topic name (KIP-966).
//!
//! The client's limit and `max.request.partition.size.limit` cap the partitions in a page, and each
//! page returns the cursor for the next. An invalid cursor returns INVALID_REQUEST for each
//! requested topic, because the response has no top-level error code.
//!
//! Leaders and offline replicas are those of Metadata. Each partition also lists its eligible
//! leader replicas (ELR) and its last known ELR.

use std::collections::BTreeSet;

use ringlog_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use ringlog_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
};
use ringlog_protocol::types::{KafkaErrorCode, TopicId, TopicIdPartition};
use ringlog_protocol::{CheckedBody, OPERATIONS_NOT_ASKED, StrBytes, to_uuid};
use ringlog_state::metadata::{
    CursorError, PagedTopic, PartitionImage, TopicCursor, TopicPage, is_internal_topic,
    validate_topic_name,
};

use super::topology::{NO_BROKER, Topology, broker_ids};
use crate::server::answer::{ReplyFuture, ResponseParts};
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeTopicPartitionsRequest = call.decode(body)?;
    Ok(Box::pin(async move { answer(&call, &request) }))
}

fn answer(
    call: &Call,
    request: &DescribeTopicPartitionsRequest,
) -> Result<ResponseParts, CloseReason> {
    let names = request.topics.iter().map(|topic| topic.name.to_string());
    let names: Vec<String> = names.collect();
    let cursor = request.cursor.as_ref().map(|cursor| TopicCursor {
        topic: cursor.topic_name.to_string(),
        partition: cursor.partition_index,
    });
    let asked_limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let limit = asked_limit.min(call.node.config.max_request_partition_size_limit);
    let topology = Topology::new(call);
    let image = &topology.image;
    let is_visible = |name: &str| call.is_permitted(AclOperation::Describe, Resource::Topic(name));
    let response = match image.topic_page(&names, cursor.as_ref(), limit, is_visible) {
        Ok(page) => {
            let from = cursor.as_ref().map_or("", |cursor| cursor.topic.as_str());
            let names = names.iter().map(String::as_str);
            let denied: BTreeSet<&str> = names
                .filter(|name| *name >= from && !is_visible(name))
                .collect();
            let mut response = page_response(call, &topology, page);
            response
                .topics
                .extend(denied.into_iter().map(|name| denial(call, name)));
            response
        }
        Err(error) => refused(call, request, error),
    };
    call.finish(&response)
}

fn denial(call: &Call, name: &str) -> DescribeTopicPartitionsResponseTopic {
    call.report_denial(AclOperation::Describe, Resource::Topic(name));
    call.count_error(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED);
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(StrBytes::from_string(name.to_owned()))))
        .with_error_code(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED.code())
        .with_topic_authorized_operations(OPERATIONS_NOT_ASKED)
}

fn page_response(
    call: &Call,
    topology: &Topology,
    page: TopicPage,
) -> DescribeTopicPartitionsResponse {
    let next = page.next.map(|cursor| {
        Cursor::default()
            .with_topic_name(TopicName(StrBytes::from_string(cursor.topic)))
            .with_partition_index(cursor.partition)
    });
    let topics = page
        .topics
        .iter()
        .map(|topic| topic_response(call, topology, topic));
    DescribeTopicPartitionsResponse::default()
        .with_topics(topics.collect())
        .with_next_cursor(next)
}

fn refused(
    call: &Call,
    request: &DescribeTopicPartitionsRequest,
    error: CursorError,
) -> DescribeTopicPartitionsResponse {
    logging::debug!(%error, "rejected a DescribeTopicPartitions request");
    call.count_error(KafkaErrorCode::INVALID_REQUEST);
    let topics = request.topics.iter().map(|topic| {
        DescribeTopicPartitionsResponseTopic::default()
            .with_name(Some(topic.name.clone()))
            .with_error_code(KafkaErrorCode::INVALID_REQUEST.code())
            .with_topic_authorized_operations(OPERATIONS_NOT_ASKED)
    });
    DescribeTopicPartitionsResponse::default().with_topics(topics.collect())
}

fn topic_response(
    call: &Call,
    topology: &Topology,
    paged: &PagedTopic,
) -> DescribeTopicPartitionsResponseTopic {
    let name = TopicName(StrBytes::from_string(paged.name.clone()));
    let error = match (&paged.topic, validate_topic_name(&paged.name)) {
        (Some(_), _) => KafkaErrorCode::NONE,
        (None, Ok(())) => KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        (None, Err(_)) => KafkaErrorCode::INVALID_TOPIC_EXCEPTION,
    };
    call.count_error(error);
    let topic = paged.topic.as_ref();
    let partitions = topic.map_or_else(Vec::new, |topic| {
        let numbered = paged.partitions.clone().map(|index| {
            let of = TopicIdPartition {
                topic_id: topic.topic_id,
                partition: i32::try_from(index).expect("partition numbers are i32"),
            };
            partition_response(topology, of, &topic.partitions[index])
        });
        numbered.collect()
    });
    let topic_id = topic.map_or(TopicId::ZERO, |topic| topic.topic_id);
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(name))
        .with_error_code(error.code())
        .with_topic_id(to_uuid(topic_id))
        .with_is_internal(is_internal_topic(&paged.name))
        .with_partitions(partitions)
        .with_topic_authorized_operations(call.authorized_operations(Resource::Topic(&paged.name)))
}

fn partition_response(
    topology: &Topology,
    of: TopicIdPartition,
    partition: &PartitionImage,
) -> DescribeTopicPartitionsResponsePartition {
    let extra = topology.image.partition_extra(of);
    let leader = topology.leader(of, partition);
    DescribeTopicPartitionsResponsePartition::default()
        .with_partition_index(of.partition)
        .with_leader_id(leader.map_or(NO_BROKER, |leader| leader.id))
        .with_leader_epoch(partition.leader_epoch)
        .with_replica_nodes(broker_ids(&partition.replicas))
        .with_isr_nodes(broker_ids(&partition.isr))
        .with_eligible_leader_replicas(Some(broker_ids(&extra.elr)))
        .with_last_known_elr(Some(broker_ids(&extra.last_known_elr)))
        .with_offline_replicas(topology.offline_replicas(of, partition))
}
