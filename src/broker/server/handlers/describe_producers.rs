//! DescribeProducers (61), version 0: lists a partition's idempotent producers (KIP-664).
//!
//! Inactive producers are listed until they expire (`producer.id.expiration.ms`). Repeated entries
//! for a partition are rejected with INVALID_REQUEST, which bounds the response by the size of the
//! broker's state. Kafka repeats the result instead.
//!
//! A producer with an open transaction never expires. It has a `current_txn_start_offset`.

use std::collections::BTreeSet;

use ringlog_log_state::ProducerEntry;
use ringlog_protocol::messages::describe_producers_request::TopicRequest;
use ringlog_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use ringlog_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::metadata::validate_topic_name;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The error for a partition, with a message if the whole topic is rejected.
type Rejected = (KafkaErrorCode, Option<String>);

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeProducersRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let mut asked = Vec::new();
        let mut rejected = Vec::new();
        let mut seen = BTreeSet::new();
        for topic in &request.topics {
            for &number in &topic.partition_indexes {
                rejected.push(match find(&call, topic, number) {
                    Ok(partition) if seen.insert(partition) => {
                        asked.push(partition);
                        None
                    }
                    Ok(_) => {
                        let message =
                            "The partition appears more than once in the request.".to_owned();
                        Some((KafkaErrorCode::INVALID_REQUEST, Some(message)))
                    }
                    Err(rejected) => Some(rejected),
                });
            }
        }
        let described = call.node.shard.describe_producers(asked).await;
        let mut described = described.ok_or(CloseReason::Stopping)?.into_iter();
        let mut rejected = rejected.into_iter();
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|&number| {
                let rejected = rejected.next().expect("a slot for each partition");
                let outcome = match rejected {
                    Some(rejected) => Err(rejected),
                    None => described
                        .next()
                        .expect("an answer for each partition")
                        .map_err(|error| (error, None)),
                };
                partition_response(&call, number, outcome)
            });
            TopicResponse::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name.clone())
        });
        call.finish(&DescribeProducersResponse::default().with_topics(topics.collect()))
    }))
}

fn find(call: &Call, topic: &TopicRequest, number: i32) -> Result<TopicIdPartition, Rejected> {
    validate_topic_name(&topic.name)
        .map_err(|message| (KafkaErrorCode::INVALID_TOPIC_EXCEPTION, Some(message)))?;
    if !call.is_authorized(AclOperation::Read, Resource::Topic(&topic.name)) {
        let message = Some("Topic authorization failed.".to_owned());
        return Err((KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED, message));
    }
    let view = call.node.shard.topic_by_name(&topic.name).ok_or_else(|| {
        let message = "This server does not host this topic-partition.";
        let message = Some(message.to_owned());
        (KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message)
    })?;
    if view.has_partition(number) {
        Ok(TopicIdPartition {
            topic_id: view.topic_id,
            partition: number,
        })
    } else {
        Err((KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None))
    }
}

fn partition_response(
    call: &Call,
    number: i32,
    outcome: Result<Vec<ProducerEntry>, Rejected>,
) -> PartitionResponse {
    let response = PartitionResponse::default().with_partition_index(number);
    match outcome {
        Ok(producers) => {
            let producers = producers.iter().map(producer_state);
            response.with_active_producers(producers.collect())
        }
        Err((error, message)) => {
            call.count_error(error);
            response
                .with_error_code(error.code())
                .with_error_message(message.map(StrBytes::from_string))
        }
    }
}

fn producer_state(entry: &ProducerEntry) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(entry.producer_id))
        .with_producer_epoch(i32::from(entry.producer_epoch))
        .with_last_sequence(entry.last_sequence())
        .with_last_timestamp(entry.last_timestamp)
        .with_coordinator_epoch(entry.coordinator_epoch)
        .with_current_txn_start_offset(entry.current_txn_first_offset.unwrap_or(-1))
}
