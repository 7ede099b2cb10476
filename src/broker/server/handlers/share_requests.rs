//! Shared code of ShareFetch and ShareAcknowledge: authorization, sessions and acknowledgements.

use std::collections::BTreeMap;
use std::future::Future;

use ringlog_config::ShareGroupSettings;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::GroupId;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, NodeId, Offset, TopicIdPartition};
use ringlog_state::coordinator::Failure;
use ringlog_state::share_partition::{
    Acknowledgement, SessionKey, SessionRequest, parse_acknowledgements,
};

use super::topology::LeaderHints;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;
use crate::shard::ShareSession;

/// The length of a UUID in its longest notation.
const MEMBER_ID_SIZE_MAX: usize = 36;

/// The first offset, last offset and acknowledge types of each batch, by partition.
pub(super) type AcknowledgementBatches = BTreeMap<TopicIdPartition, Vec<(Offset, Offset, Vec<i8>)>>;

pub(super) type AcknowledgeResults = BTreeMap<TopicIdPartition, Result<(), Failure>>;

/// Authorizes a request for its group, and applies it to the member's session.
pub(super) fn begin(
    call: &Call,
    group_id: Option<&GroupId>,
    member_id: Option<&StrBytes>,
    request: &SessionRequest,
) -> Result<ShareSession, Failure> {
    let group_id = group_id.map_or("", |id| id.0.as_str());
    let member_id = member_id.map_or("", StrBytes::as_str);
    if !call.is_authorized(AclOperation::Read, Resource::Group(group_id)) {
        return Err(KafkaErrorCode::GROUP_AUTHORIZATION_FAILED.into());
    }
    if group_id.is_empty() || !(1..=MEMBER_ID_SIZE_MAX).contains(&member_id.len()) {
        let message = format!(
            "The request needs a group ID, and a member ID of 1 to {MEMBER_ID_SIZE_MAX} bytes."
        );
        return Err(Failure::new(KafkaErrorCode::INVALID_REQUEST, message));
    }
    let key = SessionKey {
        group_id: group_id.into(),
        member_id: member_id.into(),
    };
    let (shard, connection) = (&call.node.shard, &call.session.share_connection);
    let session = shard.begin_share_request(connection, key, request);
    session.map_err(|error| match error {
        KafkaErrorCode::SHARE_SESSION_LIMIT_REACHED => Failure::new(
            error,
            "The broker has too many share sessions, or they have too many partitions. Raise \
             group.share.max.share.sessions, or use fewer consumers or partitions.",
        ),
        _ => error.into(),
    })
}

/// Checks that a partition exists and that the client may read it.
pub(super) fn check_partition(call: &Call, partition: TopicIdPartition) -> Result<(), Failure> {
    let (shard, topic_id) = (&call.node.shard, partition.topic_id);
    let error = if shard.with_topic_name(topic_id, |_| ()).is_none() {
        KafkaErrorCode::UNKNOWN_TOPIC_ID
    } else if !call.is_authorized_on_topic_id(AclOperation::Read, topic_id) {
        KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED
    } else if !shard.has_partition(partition) {
        KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    } else {
        return Ok(());
    };
    Err(error.into())
}

/// Sends the valid acknowledgements to their owners before it returns. The future completes when
/// they are durable or have failed.
pub(super) fn acknowledge(
    call: &Call,
    session: &ShareSession,
    batches: AcknowledgementBatches,
    is_renew_ack: bool,
) -> impl Future<Output = Result<AcknowledgeResults, CloseReason>> + use<> {
    let (mut results, mut items) = (AcknowledgeResults::new(), Vec::new());
    for (partition, batches) in batches {
        let parsed = check_partition(call, partition).and_then(|()| {
            let message = "Acknowledgement batches must ascend, and have one acknowledge type \
                           or one for each offset. The types are 0 to 3, and 4 with IsRenewAck.";
            let invalid = || Failure::new(KafkaErrorCode::INVALID_REQUEST, message);
            parse_acknowledgements(&batches)
                .filter(|all| is_renew_ack || !all.iter().any(Acknowledgement::is_renewal))
                .ok_or_else(invalid)
        });
        match parsed {
            Ok(parsed) if !parsed.is_empty() => items.push((partition, parsed)),
            other => {
                results.insert(partition, other.map(drop));
            }
        }
    }
    let partitions: Vec<TopicIdPartition> = items.iter().map(|item| item.0).collect();
    let sent = session.acknowledge(items);
    async move {
        let confirmed = sent.await.ok_or(CloseReason::Stopping)?;
        results.extend(partitions.into_iter().zip(confirmed));
        Ok(results)
    }
}

pub(super) fn lock_timeout_ms(settings: ShareGroupSettings) -> i32 {
    i32::try_from(settings.record_lock_duration.as_millis()).unwrap_or(i32::MAX)
}

/// Returns the leader to name beside a partition's error code, if the client must go there.
pub(super) fn leader_for(
    call: &Call,
    hints: &mut LeaderHints,
    partition: TopicIdPartition,
    error_code: i16,
) -> Option<(NodeId, LeaderEpoch)> {
    let is_moved = error_code == KafkaErrorCode::NOT_LEADER_OR_FOLLOWER.code();
    let leader = is_moved.then(|| hints.other_leader_of(call, partition))?;
    Some(leader.map_or((-1, -1), |(id, epoch)| (id.0, epoch)))
}
