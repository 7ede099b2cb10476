//! StreamsGroupHeartbeat (88), versions 0-1: joins, stays in or leaves a streams group (KIP-1071),
//! and returns the member's tasks.
//!
//! A joining member must be allowed to describe every topic of its topology. Missing internal
//! topics are created with the member's permissions before the response, where Kafka creates them
//! afterwards. An assignment is repeated if it is not acknowledged within two heartbeat intervals.
//! As in Kafka, a topology cannot change or subscribe by regular expression.

use ringlog_config::RESTORED_FROM;
use ringlog_controller::{CreateTopics, NewTopic};
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::streams_group_heartbeat_request::{TopicInfo, Topology};
use ringlog_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::{GroupCall, StreamsHeartbeat, topology_topics};
use ringlog_state::metadata::{is_internal_topic, validate_topic_name};

use super::group_access::message_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The partitions after which a heartbeat leaves further topics to the next one.
const CREATED_PARTITIONS_MAX: i32 = 1000;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: StreamsGroupHeartbeatRequest = call.decode(body)?;
    let group_id = request.group_id.0.clone();
    if let Some(topology) = &request.topology
        && call.is_permitted(AclOperation::Read, Resource::Group(&group_id))
        && let Err(failure) = check_topics(&call, topology)
    {
        return call.reply_now(&failed(&call, failure));
    }
    let heartbeat = GroupCall::StreamsHeartbeat(Box::new(request));
    let asked = call.ask_group::<StreamsHeartbeat>(AclOperation::Read, group_id, heartbeat);
    Ok(Box::pin(async move {
        let mut heartbeat = match asked.await {
            Ok(heartbeat) => heartbeat,
            Err(failure) => return call.finish(&failed(&call, failure)),
        };
        if !heartbeat.missing_topics.is_empty() {
            create_topics(&call, &mut heartbeat).await?;
        }
        let endpoints = heartbeat
            .response
            .partitions_by_user_endpoint
            .iter()
            .flatten();
        let counts =
            endpoints.map(|it| 1 + it.active_partitions.len() + it.standby_partitions.len());
        call.node.shard.pace_coordinator_message(counts.sum()).await;
        let admitted = call.admit(*heartbeat.response);
        call.finish(&admitted.unwrap_or_else(|failure| failed(&call, failure)))
    }))
}

fn check_topics(call: &Call, topology: &Topology) -> Result<(), Failure> {
    let topics = topology_topics(topology);
    let listed = |is_listed: fn(&str) -> bool| {
        let names: Vec<_> = topics.iter().copied().filter(|it| is_listed(it)).collect();
        (!names.is_empty()).then(|| names.join(","))
    };
    let message = if let Some(names) = listed(is_internal_topic) {
        format!("Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited.")
    } else if let Some(names) = listed(|name| validate_topic_name(name).is_err()) {
        format!("Topic names {names} are not valid topic names.")
    } else if topics
        .iter()
        .all(|it| call.is_authorized(AclOperation::Describe, Resource::Topic(it)))
    {
        return Ok(());
    } else {
        return Err(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED.into());
    };
    Err(Failure::new(
        KafkaErrorCode::STREAMS_INVALID_TOPOLOGY,
        message,
    ))
}

/// Creates no topic unless the member may create all. Failures are reported in the status.
async fn create_topics(call: &Call, heartbeat: &mut StreamsHeartbeat) -> Result<(), CloseReason> {
    let missing = std::mem::take(&mut heartbeat.missing_topics);
    let names = missing.keys().map(|name| name.as_str());
    let denied: Vec<_> = names.filter(|name| !call.may_create_topic(name)).collect();
    if !denied.is_empty() {
        heartbeat.explain_missing_topics(&format!(
            "Unauthorized to CREATE on topics {}",
            denied.join(", ")
        ));
        return Ok(());
    }
    // It gives access to another topic's data, which only CreateTopics authorizes.
    let mut configs = missing.values().flat_map(|topic| &topic.topic_configs);
    if configs.any(|it| &*it.key == RESTORED_FROM) {
        let reason = format!("Creation failed: an internal topic cannot have {RESTORED_FROM}");
        heartbeat.explain_missing_topics(&reason);
        return Ok(());
    }
    let (mut topics, mut partition_count) = (Vec::new(), 0);
    for topic in missing.values() {
        partition_count += topic.partitions;
        if partition_count > CREATED_PARTITIONS_MAX && !topics.is_empty() {
            break;
        }
        topics.push(new_topic(call, topic));
    }
    let created = call.node.shard.create_topics(CreateTopics {
        topics,
        validate_only: false,
    });
    let mut failures = Vec::new();
    let results = created
        .await
        .ok_or(CloseReason::Stopping)?
        .unwrap_or_else(|error| {
            failures.push(error.camel_case_name().to_string());
            Vec::new()
        });
    for result in results {
        match result.error {
            // Members repeat a failed creation with every heartbeat, so only successes are audited.
            KafkaErrorCode::NONE => {
                call.audit_change(Resource::Topic(&result.name), 0, || serde_json::Value::Null);
            }
            KafkaErrorCode::TOPIC_ALREADY_EXISTS => {}
            error => {
                let reason = result
                    .message
                    .unwrap_or_else(|| error.camel_case_name().to_string());
                failures.push(format!("{} ({reason})", result.name));
            }
        }
    }
    if !failures.is_empty() {
        heartbeat.explain_missing_topics(&format!("Creation failed: {}", failures.join(", ")));
    }
    Ok(())
}

fn new_topic(call: &Call, topic: &TopicInfo) -> NewTopic {
    let configs = topic.topic_configs.iter();
    NewTopic {
        name: topic.name.to_string(),
        topic_id: call.node.shard.new_topic_id(),
        partition_count: topic.partitions,
        replication_factor: match topic.replication_factor {
            0 => -1,
            factor => factor,
        },
        assignments: Vec::new(),
        configs: configs
            .map(|it| (it.key.to_string(), Some(it.value.to_string())))
            .collect(),
    }
}

fn failed(call: &Call, failure: Failure) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse::default()
        .with_error_code(call.code_of(&failure))
        .with_error_message(message_of(failure))
}
