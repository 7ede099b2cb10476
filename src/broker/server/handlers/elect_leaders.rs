//! ElectLeaders (43), versions 0-2: elects preferred leaders (KIP-183) or, from v1, unclean leaders
//! of partitions that have none (KIP-460).
//!
//! A request without a topic list covers all partitions, and omits those that need no election. An
//! unclean election chooses the live replica with the most recent records, and may lose
//! acknowledged ones.
//!
//! With a `timeout_ms` of 0 or less, the request fails with REQUEST_TIMED_OUT and changes nothing,
//! as in Kafka. A request that names more than about 100,000 partitions, or fewer with long topic
//! names, gets POLICY_VIOLATION.

use ringlog_controller::ClusterRequest;
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use ringlog_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use serde_json::json;

use super::cluster_access::{Rejection, bounded, by_topic};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// The first version with an error code for the whole request.
const ERROR_CODE_VERSION_MIN: i16 = 1;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ElectLeadersRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let outcome = call.ask_controller(election(&call, &request)).await?;
        call.audit_partitions(&outcome, |result| {
            json!({ "partition": result.partition, "unclean": request.election_type == UNCLEAN })
        });
        let results = match outcome {
            Ok(results) => results,
            Err(rejection) => return call.finish(&rejected(&call, &request, &rejection)),
        };
        let requested = request.topic_partitions.iter().flatten();
        let topics = by_topic(requested.map(|topic| &topic.topic), results);
        let topics = topics.map(|(name, results)| {
            let partitions = results.into_iter().map(|result| {
                PartitionResult::default()
                    .with_partition_id(result.partition)
                    .with_error_code(call.counted(result.code))
                    .with_error_message(result.message.map(bounded))
            });
            ReplicaElectionResult::default()
                .with_topic(name)
                .with_partition_result(partitions.collect())
        });
        call.finish(
            &ElectLeadersResponse::default().with_replica_election_results(topics.collect()),
        )
    }))
}

fn election(call: &Call, request: &ElectLeadersRequest) -> Result<ClusterRequest, Rejection> {
    let topics = request.topic_partitions.iter().flatten();
    let counts = topics.map(|topic| (&topic.topic, topic.partitions.len()));
    call.check_partition_changes(request.timeout_ms, counts)?;
    let is_unclean = match request.election_type {
        PREFERRED => false,
        UNCLEAN => true,
        other => return Err(Rejection::invalid(format!("Unknown election type {other}"))),
    };
    let partitions = request.topic_partitions.as_ref().map(|topics| {
        let topics = topics.iter();
        let topics = topics.map(|topic| (topic.topic.to_string(), topic.partitions.clone()));
        topics.collect()
    });
    Ok(ClusterRequest::ElectLeaders {
        is_unclean,
        partitions,
    })
}

fn rejected(
    call: &Call,
    request: &ElectLeadersRequest,
    rejection: &Rejection,
) -> ElectLeadersResponse {
    let topics = request.topic_partitions.iter().flatten().map(|topic| {
        let partitions = topic.partitions.iter().map(|&partition| {
            PartitionResult::default()
                .with_partition_id(partition)
                .with_error_code(rejection.code)
                .with_error_message(rejection.message.clone())
        });
        ReplicaElectionResult::default()
            .with_topic(topic.topic.clone())
            .with_partition_result(partitions.collect())
    });
    let response = ElectLeadersResponse::default().with_replica_election_results(topics.collect());
    if call.header.api_version >= ERROR_CODE_VERSION_MIN {
        response.with_error_code(rejection.code)
    } else {
        response
    }
}
