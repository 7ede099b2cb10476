//! The consumer group protocol (KIP-848): ConsumerGroupHeartbeat.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use ringlog_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ringlog_protocol::messages::consumer_group_heartbeat_response::Assignment;
use ringlog_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use ringlog_protocol::types::{KafkaErrorCode, PartitionIndex, TopicId, TopicPartition};
use ringlog_protocol::{StrBytes, from_uuid, to_uuid};

use super::error::ConsumerError;
use super::membership::{Exit, Protocol, send_heartbeat};
use super::state::{Member, Proposal, Shared, State, Subscription};
use super::topics::INTERVAL_MIN;
use crate::admin::{Admin, millis, topic_name};
use crate::coordinator::Coordinator;

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// Makes the coordinator keep a static member's partitions until its session expires.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// The first version with regular expressions.
const REGEX_FROM: i16 = 1;

type PartitionIds = BTreeSet<(TopicId, PartitionIndex)>;

/// A member of a consumer group.
pub(super) struct ConsumerGroup<'a> {
    shared: &'a Shared,
    member_id: StrBytes,
    epoch: i32,
}

/// What the heartbeats share with the reconciliation.
#[derive(Default)]
struct Progress {
    /// The coordinator's latest assignment.
    granted: Option<PartitionIds>,
    /// The partitions that the application has, or is being offered.
    held: PartitionIds,
}

impl Progress {
    /// Returns the partitions to report as owned. The coordinator reassigns a revoked partition as
    /// soon as a heartbeat omits it, so this includes all that the application may still receive.
    fn owned(&self) -> PartitionIds {
        let granted = self.granted.iter().flatten();
        granted.chain(&self.held).copied().collect()
    }
}

/// The subscription as a heartbeat states it.
#[derive(PartialEq, Eq)]
struct Subscribed {
    topics: Vec<String>,
    /// Empty for none.
    regex: String,
}

impl Subscribed {
    fn of(state: &State) -> Option<Subscribed> {
        let regex = match state.subscription.as_deref()? {
            Subscription::BrokerRegex(regex) => regex.clone(),
            _ => String::new(),
        };
        let topics = state.topics.clone()?;
        Some(Subscribed { topics, regex })
    }
}

impl Protocol for ConsumerGroup<'_> {
    async fn participate(&mut self, coordinator: &Coordinator) -> Exit {
        self.epoch = JOIN_EPOCH;
        let (shared, progress) = (self.shared, RefCell::default());
        let heartbeats = self.heartbeats(coordinator, &progress);
        let error = or(heartbeats, reconcile(shared, &progress)).await;
        match error.response_error() {
            Some(KafkaErrorCode::FENCED_MEMBER_EPOCH | KafkaErrorCode::UNKNOWN_MEMBER_ID) => {
                Exit::Fenced
            }
            // The group was deleted after this member's session had expired.
            Some(KafkaErrorCode::GROUP_ID_NOT_FOUND) if self.epoch != JOIN_EPOCH => Exit::Fenced,
            _ => Exit::Failed(error),
        }
    }

    async fn leave(&mut self, coordinator: &Coordinator) -> Result<(), ConsumerError> {
        self.epoch = match self.shared.options.group_instance_id {
            Some(_) => STATIC_LEAVE_EPOCH,
            None => LEAVE_EPOCH,
        };
        let request = self.request(coordinator);
        let response = coordinator.call(|_| request.clone()).await?;
        check(coordinator, &response)
    }
}

impl<'a> ConsumerGroup<'a> {
    pub(super) fn new(shared: &'a Shared) -> ConsumerGroup<'a> {
        // The member chooses its ID (KIP-1082), in the same form as a topic ID.
        let (high, low) = (shared.reactor.random(), shared.reactor.random());
        let id = TopicId((u128::from(high) << 64 | u128::from(low)).to_be_bytes());
        ConsumerGroup {
            shared,
            member_id: StrBytes::from_string(id.to_string()),
            epoch: JOIN_EPOCH,
        }
    }

    fn request(&self, coordinator: &Coordinator) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(coordinator.group_id())
            .with_member_id(self.member_id.clone())
            .with_member_epoch(self.epoch)
            .with_instance_id(self.shared.instance_id())
    }

    /// Adds all optional fields. The coordinator then responds with the whole assignment, so a lost
    /// request or response needs no special recovery.
    fn complete(
        &self,
        mut request: ConsumerGroupHeartbeatRequest,
        version: i16,
        subscribed: &Subscribed,
        owned: &PartitionIds,
    ) -> ConsumerGroupHeartbeatRequest {
        let options = &self.shared.options;
        let mut topics: BTreeMap<TopicId, Vec<PartitionIndex>> = BTreeMap::new();
        for &(topic_id, partition) in owned {
            topics.entry(topic_id).or_default().push(partition);
        }
        let owned = topics.into_iter().map(|(topic_id, partitions)| {
            TopicPartitions::default()
                .with_topic_id(to_uuid(topic_id))
                .with_partitions(partitions)
        });
        if version >= REGEX_FROM || !subscribed.regex.is_empty() {
            request.subscribed_topic_regex = Some(StrBytes::from_string(subscribed.regex.clone()));
        }
        let names = subscribed.topics.iter().map(|name| topic_name(name));
        request
            .with_rebalance_timeout_ms(millis(options.max_poll_interval))
            .with_subscribed_topic_names(Some(names.collect()))
            .with_server_assignor(options.remote_assignor.clone().map(StrBytes::from_string))
            .with_topic_partitions(Some(owned.collect()))
    }

    /// Sends heartbeats until the coordinator rejects this member.
    async fn heartbeats(
        &mut self,
        coordinator: &Coordinator,
        progress: &RefCell<Progress>,
    ) -> ConsumerError {
        let shared = self.shared;
        let timeout = shared.client.options().request_timeout;
        let mut backoff = shared.client.retry_backoff();
        loop {
            let subscribed = shared.wait_for(Subscribed::of).await;
            let owned = progress.borrow().owned();
            let request = self.request(coordinator);
            let build = |version| self.complete(request, version, &subscribed, &owned);
            let sent = send_heartbeat(shared, coordinator, timeout, build).await;
            let checked = sent.map(|sent| sent.and_then(|it| check(coordinator, &it).map(|()| it)));
            let response = match checked {
                Some(Ok(response)) => response,
                Some(Err(error)) if !error.has_retriable_code() => return error,
                _ => {
                    shared.reactor.sleep(backoff.next(&shared.reactor)).await;
                    continue;
                }
            };
            backoff.reset();
            self.accept(&response, progress);
            let interval_ms = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
            let interval = Duration::from_millis(interval_ms).max(INTERVAL_MIN);
            let has_news = shared.wait_until(|state| {
                state.needs_heartbeat
                    || progress.borrow().owned() != owned
                    || Subscribed::of(state).is_some_and(|current| current != subscribed)
            });
            shared.reactor.timeout(interval, has_news).await;
        }
    }

    fn accept(&mut self, response: &ConsumerGroupHeartbeatResponse, progress: &RefCell<Progress>) {
        self.epoch = response.member_epoch;
        if let Some(id) = response.member_id.as_ref().filter(|id| !id.is_empty()) {
            self.member_id = id.clone();
        }
        if let Some(assignment) = &response.assignment {
            progress.borrow_mut().granted = Some(partition_ids(assignment));
        }
        let member = Member {
            id: self.member_id.clone(),
            epoch: self.epoch,
        };
        self.shared.update(|state| state.member = Some(member));
    }
}

fn check(
    coordinator: &Coordinator,
    response: &ConsumerGroupHeartbeatResponse,
) -> Result<(), ConsumerError> {
    let message = response.error_message.as_deref();
    ConsumerError::check(response.error_code, || coordinator.subject(), message)
}

fn partition_ids(assignment: &Assignment) -> PartitionIds {
    let mut ids = PartitionIds::new();
    for topic in &assignment.topic_partitions {
        let topic_id = from_uuid(topic.topic_id);
        ids.extend(topic.partitions.iter().map(|&index| (topic_id, index)));
    }
    ids
}

/// Passes each new assignment to the application. Partitions whose topic ID the metadata does not
/// have yet follow later. Never returns.
async fn reconcile<T>(shared: &Shared, progress: &RefCell<Progress>) -> T {
    let mut names: BTreeMap<TopicId, Arc<str>> = BTreeMap::new();
    let mut applied: Option<PartitionIds> = None;
    let mut backoff = shared.client.retry_backoff();
    let granted = || progress.borrow().granted.clone().unwrap_or_default();
    loop {
        let is_new = |_: &State| progress.borrow().granted != applied;
        shared.wait_until(is_new).await;
        if granted().iter().any(|(id, _)| !names.contains_key(id)) {
            names.extend(topic_names(shared).await);
        }
        // The assignment may have changed during the lookup.
        let mut target = granted();
        let granted_count = target.len();
        let ids: BTreeSet<TopicId> = target.iter().map(|(id, _)| *id).collect();
        names.retain(|id, _| ids.contains(id));
        target.retain(|(id, _)| names.contains_key(id));
        if applied.as_ref() != Some(&target) {
            progress.borrow_mut().held.extend(&target);
            let named = |(id, index): &(TopicId, PartitionIndex)| {
                TopicPartition::new(Arc::clone(&names[id]), *index)
            };
            let partitions = target.iter().map(named).collect();
            shared.propose(Proposal::Assign(partitions)).await;
            progress.borrow_mut().held.clone_from(&target);
            shared.changed.notify_all();
        }
        if target.len() == granted_count {
            backoff.reset()
        } else {
            shared.reactor.sleep(backoff.next(&shared.reactor)).await
        }
        applied = Some(target);
    }
}

/// Looks up the IDs of the topics that the subscription may select. Finds none after an error.
async fn topic_names(shared: &Shared) -> Vec<(TopicId, Arc<str>)> {
    let subscribed = shared.wait_for(Subscribed::of).await;
    let names: Vec<&str> = subscribed.topics.iter().map(String::as_str).collect();
    let names = subscribed.regex.is_empty().then_some(&names[..]);
    let topics = Admin::new(&shared.client).describe_topics(names).await;
    let topics = topics.into_iter().flatten();
    topics.map(|topic| (topic.topic_id, topic.name)).collect()
}
