//! FindCoordinator (10), versions 0-6: returns the coordinator of a group, a transaction or, from
//! v6, a share partition.
//!
//! A coordinator is the leader of the key's partition of `__consumer_offsets`,
//! `__transaction_state` or `__share_group_state`. The first request creates that topic, regardless
//! of `auto.create.topics.enable`, and waits for it; Kafka returns COORDINATOR_NOT_AVAILABLE
//! instead. Ringlog returns that error if the topic cannot be created, which it logs, or if the
//! partition has no leader that the client can reach. From v4, a request can carry several keys
//! (KIP-699). The key of a share partition is `group:topicId:partition`.
//!
//! An isolated broker names only coordinators that no other broker can replace. For any other key
//! it closes the connection, because clients repeat a failed lookup on the same one.
//!
//! A coordinator also names its shard if the request has the tagged field 10000.

use ringlog_client::client::OWNER_SHARD_TAG;
use ringlog_protocol::messages::find_coordinator_response::Coordinator;
use ringlog_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_protocol::{CheckedBody, StrBytes, coordinator_partition};
use ringlog_state::coordinator::share::SharePartitionKey;
use ringlog_state::metadata::{
    GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};

use super::topology::{BrokerNode, NO_BROKER, Topology};
use crate::server::answer::{ReplyFuture, ResponseParts};
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The first version in which a request carries a list of keys.
const KEY_LIST_VERSION_MIN: i16 = 4;

/// The first version that accepts the keys of share partitions.
const SHARE_VERSION_MIN: i16 = 6;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: FindCoordinatorRequest = call.decode(body)?;
    let key_type = request.key_type;
    let wants_shard = request.unknown_tagged_fields.contains_key(&OWNER_SHARD_TAG);
    let keys = if call.header.api_version < KEY_LIST_VERSION_MIN {
        vec![request.key]
    } else {
        request.coordinator_keys
    };
    Ok(Box::pin(async move {
        let is_allowed = |key: &StrBytes| authorize(&call, key_type, key).is_ok();
        let shard = &call.node.shard;
        let topic = topic_of(key_type);
        if shard.topic_by_name(topic).is_none() && keys.iter().any(is_allowed) {
            let created = shard.auto_create_topics(vec![topic.to_owned()]);
            created.await.ok_or(CloseReason::Stopping)?;
        }
        respond(&call, key_type, keys, wants_shard)
    }))
}

fn authorize(call: &Call, key_type: i8, key: &str) -> Result<(), KafkaErrorCode> {
    let (resource, denied) = match key_type {
        GROUP => (
            Resource::Group(key),
            KafkaErrorCode::GROUP_AUTHORIZATION_FAILED,
        ),
        TRANSACTION => (
            Resource::TransactionalId(key),
            KafkaErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ),
        SHARE if call.header.api_version >= SHARE_VERSION_MIN => {
            if !call.is_authorized(AclOperation::ClusterAction, Resource::Cluster) {
                return Err(KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED);
            }
            return SharePartitionKey::parse(key)
                .map(drop)
                .ok_or(KafkaErrorCode::INVALID_REQUEST);
        }
        _ => return Err(KafkaErrorCode::INVALID_REQUEST),
    };
    if call.is_authorized(AclOperation::Describe, resource) {
        Ok(())
    } else {
        Err(denied)
    }
}

fn topic_of(key_type: i8) -> &'static str {
    match key_type {
        TRANSACTION => TRANSACTION_STATE_TOPIC,
        SHARE => SHARE_GROUP_STATE_TOPIC,
        _ => GROUP_METADATA_TOPIC,
    }
}

/// Returns the leader of the key's partition, if the client can reach it.
fn leader<'a>(topology: &'a Topology, topic: &str, key: &str) -> Option<&'a BrokerNode> {
    let topic = topology.image.topic_by_name(topic)?;
    let (topic_id, partitions) = (topic.topic_id, &topic.partitions);
    let partition = coordinator_partition(key, i32::try_from(partitions.len()).ok()?);
    let of = TopicIdPartition {
        topic_id,
        partition,
    };
    topology.leader(of, &partitions[partition as usize]).ok()
}

fn locate<'a>(
    call: &Call,
    topology: &'a Topology,
    key_type: i8,
    key: &str,
) -> Result<&'a BrokerNode, KafkaErrorCode> {
    authorize(call, key_type, key)?;
    // A partition number has several spellings, which must not hash differently.
    let share_key = SharePartitionKey::parse(key).filter(|_| key_type == SHARE);
    let canonical = share_key.map(|it| it.to_string());
    let key = canonical.as_deref().unwrap_or(key);
    leader(topology, topic_of(key_type), key).ok_or(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE)
}

fn respond(
    call: &Call,
    key_type: i8,
    keys: Vec<StrBytes>,
    wants_shard: bool,
) -> Result<ResponseParts, CloseReason> {
    let topology = Topology::new(call);
    let message = (!matches!(key_type, GROUP | TRANSACTION | SHARE))
        .then(|| StrBytes::from_string(format!("unknown coordinator type {key_type}")));
    let coordinators = keys.into_iter().map(|key| {
        let located = locate(call, &topology, key_type, &key);
        let mut coordinator = Coordinator::default();
        if wants_shard
            && located.is_ok_and(|it| it.id.0 == call.node.config.node_id)
            && let Some(partition) = call.node.shard.partition_of_key(topic_of(key_type), &key)
        {
            let owner = call.node.shard.owner(partition).0.to_be_bytes().to_vec();
            coordinator = coordinator.with_unknown_tagged_field(OWNER_SHARD_TAG, owner.into());
        }
        let coordinator = coordinator
            .with_key(key)
            .with_error_message(message.clone());
        match located {
            Ok(broker) => coordinator
                .with_node_id(broker.id)
                .with_host(broker.host.clone())
                .with_port(broker.port),
            Err(error) => {
                call.counted(error.code());
                coordinator
                    .with_error_code(error.code())
                    .with_node_id(NO_BROKER)
                    .with_port(-1)
            }
        }
    });
    let mut coordinators: Vec<Coordinator> = coordinators.collect();
    let is_elsewhere = |it: &Coordinator| match KafkaErrorCode::from_code(it.error_code) {
        KafkaErrorCode::NONE => it.node_id.0 != call.node.config.node_id,
        error => error == KafkaErrorCode::COORDINATOR_NOT_AVAILABLE,
    };
    if topology.redirects() && coordinators.iter().any(is_elsewhere) {
        return Err(CloseReason::Isolated);
    }
    if call.header.api_version >= KEY_LIST_VERSION_MIN {
        return call.finish(&FindCoordinatorResponse::default().with_coordinators(coordinators));
    }
    let only = coordinators.remove(0);
    let response = FindCoordinatorResponse::default()
        .with_error_code(only.error_code)
        .with_error_message(only.error_message)
        .with_node_id(only.node_id)
        .with_host(only.host)
        .with_port(only.port);
    call.finish(&response)
}
