//! Shared code of the five share-state handlers.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::share::{
    SharePartitionKey, ShareStateRequest, StateApi, StateBatch,
};

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// Passes each partition of a request to its coordinator on this node. The response has a result
/// for each, in the request's order. As in Kafka, it is empty if the request lacks a group ID or a
/// topic has no partitions.
pub(super) fn serve<R: StateApi>(
    call: Call,
    body: CheckedBody,
) -> Result<ReplyFuture, CloseReason> {
    let (group_id, mut topics) = call.decode::<R>(body)?.into_calls();
    let is_authorized = call.is_authorized(AclOperation::ClusterAction, Resource::Cluster);
    if is_authorized && (group_id.is_empty() || topics.iter().any(|(_, it)| it.is_empty())) {
        topics.clear();
    }
    let shard = &call.node.shard;
    let mut asked = Vec::with_capacity(topics.len());
    for (topic_id, calls) in topics {
        let calls = calls.into_iter().map(|(index, call)| {
            let key = SharePartitionKey {
                group_id: group_id.clone(),
                partition: TopicIdPartition {
                    topic_id,
                    partition: index,
                },
            };
            let ask = || {
                let partition = shard.share_state_partition(&key);
                shard.ask_share_coordinator(partition, ShareStateRequest { key, call })
            };
            (index, is_authorized.then(ask))
        });
        asked.push((topic_id, calls.collect::<Vec<_>>()));
    }
    Ok(Box::pin(async move {
        let mut topics = Vec::with_capacity(asked.len());
        for (topic_id, calls) in asked {
            let mut outcomes = Vec::with_capacity(calls.len());
            for (index, asked) in calls {
                let outcome = match asked {
                    Some(asked) => asked.await,
                    None => Err(Failure::new(
                        KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                        "Cluster authorization failed.",
                    )),
                };
                let outcome = outcome.and_then(|state| {
                    if call.has_room_for(1, 4 * size_of::<StateBatch>() * state.batches.len()) {
                        Ok(state)
                    } else {
                        Err(KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into())
                    }
                });
                if let Err(failure) = &outcome {
                    call.code_of(failure);
                }
                outcomes.push((index, outcome));
            }
            topics.push((topic_id, outcomes));
        }
        call.finish(&R::response(topics))
    }))
}
