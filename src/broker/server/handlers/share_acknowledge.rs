//! ShareAcknowledge (79), versions 1-2: accepts, releases or rejects records that a member of a
//! share group holds. From v2, a request with `is_renew_ack` can also renew their locks (KIP-1222).
//!
//! The response is sent after the share coordinator has committed the change. If that fails, the
//! member still holds the records. The acknowledgements for one partition apply together or not at
//! all: a record that the member does not hold returns INVALID_RECORD_STATE, and an offset after
//! the records in flight INVALID_REQUEST. Offsets below the start offset are ignored.
//!
//! Epoch -1 closes the share session and releases the member's other records. Epoch 0 returns
//! INVALID_SHARE_SESSION_EPOCH, because only ShareFetch opens a session.

use ringlog_protocol::messages::share_acknowledge_response::{
    NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use ringlog_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use ringlog_protocol::metrics::Stage;
use ringlog_protocol::types::TopicIdPartition;
use ringlog_protocol::{CheckedBody, from_uuid, to_uuid};
use ringlog_state::share_partition::SessionRequest;

use super::group_access::message_of;
use super::share_requests::{self, AcknowledgeResults, AcknowledgementBatches, leader_for};
use super::topology::LeaderHints;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ShareAcknowledgeRequest = call.decode(body)?;
    let update = SessionRequest {
        epoch: request.share_session_epoch,
        ..SessionRequest::default()
    };
    let (group_id, member_id) = (request.group_id.as_ref(), request.member_id.as_ref());
    let session = match share_requests::begin(&call, group_id, member_id, &update) {
        Ok(session) => session,
        Err(failure) => {
            let response = ShareAcknowledgeResponse::default()
                .with_error_code(call.code_of(&failure))
                .with_error_message(message_of(failure));
            return call.reply_now(&response);
        }
    };
    let mut batches = AcknowledgementBatches::new();
    for topic in request.topics {
        for partition in topic.partitions {
            let key = TopicIdPartition {
                topic_id: from_uuid(topic.topic_id),
                partition: partition.partition_index,
            };
            let all = partition.acknowledgement_batches.into_iter();
            let all = all.map(|it| (it.first_offset, it.last_offset, it.acknowledge_types));
            batches.entry(key).or_default().extend(all);
        }
    }
    call.set_subject(batches.keys().next().copied(), batches.len());
    call.lap(Stage::Session);
    let results = share_requests::acknowledge(&call, &session, batches, request.is_renew_ack);
    let settings = call.node.shard.share_group_settings(session.group_id());
    let timeout_ms = share_requests::lock_timeout_ms(settings);
    Ok(Box::pin(async move {
        let results = results.await?;
        // A closing session releases its records now, after the connection's earlier fetches.
        drop(session);
        call.finish(&response(&call, results).with_acquisition_lock_timeout_ms(timeout_ms))
    }))
}

fn response(call: &Call, results: AcknowledgeResults) -> ShareAcknowledgeResponse {
    let mut topics: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    let mut hints = LeaderHints::default();
    for (key, result) in results {
        let mut data = PartitionData::default().with_partition_index(key.partition);
        if let Err(failure) = result {
            data.error_code = call.code_of(&failure);
            data.error_message = message_of(failure);
        }
        if let Some((id, epoch)) = leader_for(call, &mut hints, key, data.error_code) {
            data.current_leader.leader_id = id;
            data.current_leader.leader_epoch = epoch;
        }
        let topic_id = to_uuid(key.topic_id);
        match topics.last_mut().filter(|it| it.topic_id == topic_id) {
            Some(topic) => topic.partitions.push(data),
            None => topics.push(
                ShareAcknowledgeTopicResponse::default()
                    .with_topic_id(topic_id)
                    .with_partitions(vec![data]),
            ),
        }
    }
    let endpoints = hints.endpoints(call).into_iter().map(|broker| {
        NodeEndpoint::default()
            .with_node_id(broker.id)
            .with_host(broker.host)
            .with_port(broker.port)
            .with_rack(broker.rack)
    });
    ShareAcknowledgeResponse::default()
        .with_responses(topics)
        .with_node_endpoints(endpoints.collect())
}
