//! Membership of a share group: ShareGroupHeartbeat.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::or;
use ringlog_protocol::from_uuid;
use ringlog_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};

use super::state::Shared;
use crate::admin::topic_name;
use crate::consumer::error::ConsumerError;
use crate::consumer::topics::INTERVAL_MIN;
use crate::coordinator::Coordinator;

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// Sends heartbeats until the consumer closes, and then leaves the group.
pub(super) async fn run(shared: Rc<Shared>) {
    let coordinator = Coordinator::new(&shared.client, &shared.options.group_id);
    let closed = async {
        while !shared.is_closed.get() {
            shared.membership_changed.notified().await;
        }
    };
    or(closed, send_heartbeats(&shared, &coordinator)).await;
    // If this fails, the member's session expires. Its records do not wait for that.
    if coordinator.connection().is_some() {
        drop(send(&shared, &coordinator, LEAVE_EPOCH).await);
    }
}

async fn send_heartbeats(shared: &Shared, coordinator: &Coordinator) {
    let (mut epoch, mut backoff) = (JOIN_EPOCH, shared.client.retry_backoff());
    loop {
        let woken = shared.membership_changed.notified();
        let error = match send(shared, coordinator, epoch).await {
            Ok(response) => {
                backoff.reset();
                epoch = response.member_epoch;
                if let Some(assignment) = assignment_of(&response) {
                    assign(shared, assignment);
                }
                let interval_ms = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
                let interval = Duration::from_millis(interval_ms).max(INTERVAL_MIN);
                shared.reactor.timeout(interval, woken).await;
                continue;
            }
            Err(error) => error,
        };
        let is_fenced = match error.response_error() {
            Some(KafkaErrorCode::FENCED_MEMBER_EPOCH | KafkaErrorCode::UNKNOWN_MEMBER_ID) => true,
            // The group was deleted after this member's session had expired.
            Some(KafkaErrorCode::GROUP_ID_NOT_FOUND) => epoch != JOIN_EPOCH,
            _ => false,
        };
        if is_fenced {
            epoch = JOIN_EPOCH;
            assign(shared, BTreeSet::new());
        } else if !error.is_retriable() {
            shared.report(error);
            // The next attempt follows the poll that returns the error.
            while shared.error.borrow().is_some() {
                shared.membership_changed.notified().await;
            }
        }
        shared.reactor.sleep(backoff.next(&shared.reactor)).await;
    }
}

/// Always states the subscription. The coordinator then responds with the whole assignment, so a
/// lost request or response needs no special recovery.
async fn send(
    shared: &Shared,
    coordinator: &Coordinator,
    epoch: i32,
) -> Result<ShareGroupHeartbeatResponse, ConsumerError> {
    let build = |_: i16| {
        let topics: Vec<_> = shared
            .topics
            .borrow()
            .iter()
            .map(|it| topic_name(it))
            .collect();
        ShareGroupHeartbeatRequest::default()
            .with_group_id(shared.group_id.clone())
            .with_member_id(shared.member_id.clone())
            .with_member_epoch(epoch)
            .with_subscribed_topic_names((epoch != LEAVE_EPOCH).then_some(topics))
    };
    let timeout = shared.client.options().request_timeout;
    let response = coordinator.call_once(timeout, build).await?;
    let message = response.error_message.as_deref();
    ConsumerError::check(response.error_code, || shared.subject(), message)?;
    Ok(response)
}

fn assignment_of(response: &ShareGroupHeartbeatResponse) -> Option<BTreeSet<TopicIdPartition>> {
    let mut assignment = BTreeSet::new();
    for topic in &response.assignment.as_ref()?.topic_partitions {
        let topic_id = from_uuid(topic.topic_id);
        let partitions = topic.partitions.iter();
        assignment.extend(partitions.map(|&partition| TopicIdPartition {
            topic_id,
            partition,
        }));
    }
    Some(assignment)
}

fn assign(shared: &Shared, assignment: BTreeSet<TopicIdPartition>) {
    if *shared.assignment.borrow() != assignment {
        shared.assignment.replace(assignment);
        shared.needs_routing.set(true);
        shared.changed.notify_all();
    }
}
