//! ListPartitionReassignments (46), version 0: lists the reassignments in progress (KIP-455).
//!
//! Unknown partitions, and those that are not being reassigned, are omitted. The broker responds
//! from its own copy of the metadata, which includes every change that was requested through it.
//! Kafka asks the controller.
//!
//! Ringlog's [tagged field](ringlog_protocol::balance) also asks for the balancer's plan.
//! Another field asks about [mirrors] instead.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_controller::{ClusterReply, ClusterRequest};
use ringlog_protocol::balance::TAG;
use ringlog_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use ringlog_protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use ringlog_protocol::types::{KafkaErrorCode, PartitionIndex, TopicIdPartition};
use ringlog_protocol::{CheckedBody, StrBytes, mirror};
use ringlog_state::metadata::{MetadataImage, TopicImage};

use super::mirrors;
use super::topology::broker_ids;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ListPartitionReassignmentsRequest = call.decode(body)?;
    if let Some(query) = mirror::TAG.read(&request.unknown_tagged_fields) {
        return Ok(mirrors::query(call, query.ok()));
    }
    let mut response = ListPartitionReassignmentsResponse::default().with_error_message(None);
    if let Err(rejection) = call.authorize_on_cluster(AclOperation::Describe) {
        return call.reply_now(&response.with_error_code(call.counted(rejection.code)));
    }
    Ok(Box::pin(async move {
        if TAG.read::<()>(&request.unknown_tagged_fields).is_some() && call.node.shard.is_cluster()
        {
            let reply = call
                .node
                .shard
                .control_cluster(ClusterRequest::DescribeBalance)
                .await;
            match reply.ok_or(CloseReason::Stopping)? {
                Ok(ClusterReply::Balance(view)) => {
                    response.unknown_tagged_fields = TAG.write(&view)
                }
                // The controller runs an older release.
                Ok(_) | Err(KafkaErrorCode::INVALID_REQUEST) => {}
                Err(error) => response.error_code = call.counted(error.code()),
            }
        }
        let image = call.node.shard.image();
        let Some(requested) = &request.topics else {
            let topics = image
                .topics()
                .filter_map(|topic| ongoing(&image, topic, (0..).take(topic.partitions.len())));
            return call.finish(&response.with_topics(topics.collect()));
        };
        let mut indexes: BTreeMap<&str, BTreeSet<PartitionIndex>> = BTreeMap::new();
        for topic in requested {
            let of_topic = indexes.entry(topic.name.as_str()).or_default();
            of_topic.extend(&topic.partition_indexes);
        }
        let topics = indexes.into_iter().filter_map(|(name, indexes)| {
            ongoing(&image, image.topic_by_name(name)?, indexes.into_iter())
        });
        call.finish(&response.with_topics(topics.collect()))
    }))
}

fn ongoing(
    image: &MetadataImage,
    topic: &TopicImage,
    indexes: impl Iterator<Item = PartitionIndex>,
) -> Option<OngoingTopicReassignment> {
    let partitions = indexes.filter_map(|partition| {
        let of = TopicIdPartition {
            topic_id: topic.topic_id,
            partition,
        };
        let extra = image.partition_extra(of);
        if extra.adding.is_empty() && extra.removing.is_empty() {
            return None;
        }
        let ongoing = OngoingPartitionReassignment::default()
            .with_partition_index(partition)
            .with_replicas(broker_ids(&image.partition(of)?.replicas))
            .with_adding_replicas(broker_ids(&extra.adding))
            .with_removing_replicas(broker_ids(&extra.removing));
        Some(ongoing)
    });
    let partitions: Vec<_> = partitions.collect();
    (!partitions.is_empty()).then(|| {
        OngoingTopicReassignment::default()
            .with_name(TopicName(StrBytes::from_string(topic.name.to_string())))
            .with_partitions(partitions)
    })
}
