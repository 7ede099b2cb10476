//! Commits and fetches a group's offsets.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use ringlog_protocol::messages::{
    OffsetCommitRequest, OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, Offset, TopicPartition};

use super::error::ConsumerError;
use super::state::{Member, Shared, by_topic};
use crate::admin::topic_name;
use crate::coordinator::Coordinator;

/// The first version of OffsetFetch that can wait for transactional commits (KIP-447).
const REQUIRE_STABLE_FROM: i16 = 7;

/// The first version of OffsetFetch that takes a list of groups (KIP-709).
const BATCHED_FETCH_FROM: i16 = 8;

/// A group's position in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommittedOffset {
    /// The offset of the next record to read, which is one more than that of the last one read.
    pub offset: Offset,
    /// Any text, which the broker stores with the offset.
    pub metadata: String,
}

impl CommittedOffset {
    pub fn new(offset: Offset) -> CommittedOffset {
        let metadata = String::new();
        CommittedOffset { offset, metadata }
    }

    pub fn with_metadata(self, metadata: impl Into<String>) -> CommittedOffset {
        let metadata = metadata.into();
        CommittedOffset { metadata, ..self }
    }
}

/// Offsets by partition.
pub type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

type Failures = BTreeMap<TopicPartition, ConsumerError>;

/// Sends one commit at a time, so that a retry cannot overwrite a later commit. The commits that
/// are requested meanwhile are merged, which limits the queue to one offset per partition.
#[derive(Default)]
pub(super) struct CommitQueue {
    next: Option<Batch>,
    is_sending: bool,
    /// The outcome of the newest batch, while that is queued or being sent.
    last_outcome: Weak<OnceCell<Failures>>,
}

#[derive(Default)]
struct Batch {
    offsets: Offsets,
    deadline: Monotonic,
    outcome: Rc<OnceCell<Failures>>,
}

impl CommitQueue {
    pub(super) fn is_idle(&self) -> bool {
        !self.is_sending
    }
}

/// A commit in progress. It continues if this is dropped, and a failure is then logged.
pub struct PendingCommit {
    shared: Rc<Shared>,
    partitions: Vec<TopicPartition>,
    outcome: Rc<OnceCell<Failures>>,
}

impl PendingCommit {
    /// Waits for the commit and returns the error of the first partition that failed, if any.
    pub async fn wait(self) -> Result<(), ConsumerError> {
        let failures = self.shared.wait_for(|_| self.outcome.get()).await;
        let failure = self.partitions.iter().find_map(|it| failures.get(it));
        failure.cloned().map_or(Ok(()), Err)
    }
}

pub(super) fn enqueue(
    shared: &Rc<Shared>,
    offsets: Offsets,
) -> Result<PendingCommit, ConsumerError> {
    shared.coordinator()?;
    if let Some((partition, negative)) = offsets.iter().find(|(_, it)| it.offset < 0) {
        let offset = negative.offset;
        let message = format!("cannot commit the negative offset {offset} for {partition}");
        return Err(ConsumerError::invalid(message));
    }
    let mut pending = PendingCommit {
        shared: Rc::clone(shared),
        partitions: offsets.keys().cloned().collect(),
        outcome: Rc::new(OnceCell::from(Failures::new())),
    };
    if offsets.is_empty() {
        return Ok(pending);
    }
    let mut state = shared.state.borrow_mut();
    if state.subscription.is_some() && state.member.is_none() {
        return Err(not_a_member(shared));
    }
    let batch = state.commits.next.get_or_insert_default();
    batch.offsets.extend(offsets);
    batch.deadline = shared.reactor.now() + shared.client.options().api_timeout;
    pending.outcome = Rc::clone(&batch.outcome);
    state.commits.last_outcome = Rc::downgrade(&pending.outcome);
    let was_sending = std::mem::replace(&mut state.commits.is_sending, true);
    drop(state);
    if !was_sending {
        shared.reactor.spawn(send_all(Rc::clone(shared))).detach();
    }
    Ok(pending)
}

async fn send_all(shared: Rc<Shared>) {
    loop {
        let next = shared.update(|state| {
            state.commits.is_sending = state.commits.next.is_some();
            state.commits.next.take()
        });
        let Some(batch) = next else {
            return;
        };
        let failures = commit(&shared, batch.offsets, batch.deadline).await;
        let is_unobserved = Rc::strong_count(&batch.outcome) == 1;
        if is_unobserved && let Some(error) = failures.values().next() {
            let reason = error.to_string();
            logging::warn!("a background commit failed: {}", reason.escape_debug());
        }
        batch.outcome.get_or_init(|| failures);
    }
}

/// Commits offsets, and retries those that may still succeed until `deadline`.
async fn commit(shared: &Shared, mut offsets: Offsets, deadline: Monotonic) -> Failures {
    let mut backoff = shared.client.retry_backoff();
    let mut failures = Failures::new();
    loop {
        let errors = send(shared, &offsets).await.unwrap_or_else(|error| {
            let failed = |partition: &TopicPartition| (partition.clone(), error.clone());
            offsets.keys().map(failed).collect()
        });
        let pause = backoff.next(&shared.reactor);
        let is_late = shared.reactor.now() + pause > deadline;
        offsets.retain(|partition, _| errors.contains_key(partition));
        for (partition, error) in errors {
            let (error, may_retry) = classify(shared, &partition, error);
            if is_late || !may_retry {
                offsets.remove(&partition);
                failures.insert(partition, error);
            }
        }
        if offsets.is_empty() {
            return failures;
        }
        shared.reactor.sleep(pause).await;
    }
}

/// Returns the error to report for a partition, and whether to retry instead.
fn classify(
    shared: &Shared,
    partition: &TopicPartition,
    error: ConsumerError,
) -> (ConsumerError, bool) {
    let may_retry = match error.response_error() {
        // The next heartbeat or rebalance either updates the epoch or ends the membership.
        Some(
            KafkaErrorCode::REBALANCE_IN_PROGRESS
            | KafkaErrorCode::ILLEGAL_GENERATION
            | KafkaErrorCode::STALE_MEMBER_EPOCH,
        ) => {
            let state = shared.state.borrow();
            state.member.is_some() && state.partitions.contains_key(partition)
        }
        Some(KafkaErrorCode::UNKNOWN_MEMBER_ID | KafkaErrorCode::FENCED_MEMBER_EPOCH) => false,
        // Retrying for a deleted topic would delay its revocation.
        Some(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => return (error, false),
        _ => {
            let may_retry = error.is_retriable();
            return (error, may_retry);
        }
    };
    shared.update(|state| state.needs_heartbeat = true);
    (not_a_member(shared), may_retry)
}

pub(super) fn not_a_member(shared: &Shared) -> ConsumerError {
    let group_id = shared.options.group_id.as_deref().unwrap_or_default();
    ConsumerError::NotAMember {
        group_id: group_id.into(),
    }
}

/// Sends one OffsetCommit request and returns the partitions that it failed for.
async fn send(
    shared: &Shared,
    offsets: &Offsets,
) -> Result<BTreeMap<TopicPartition, ConsumerError>, ConsumerError> {
    let coordinator = shared.coordinator()?;
    let mut request = OffsetCommitRequest::default()
        .with_group_id(coordinator.group_id())
        .with_generation_id_or_member_epoch(-1);
    if shared.state.borrow().subscription.is_some() {
        let member = shared.state.borrow().member.clone();
        let Member { id, epoch } = member.ok_or_else(|| not_a_member(shared))?;
        (request.member_id, request.generation_id_or_member_epoch) = (id, epoch);
        request.group_instance_id = shared.instance_id();
    }
    for (key, committed) in offsets {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(key.partition)
            .with_committed_offset(committed.offset)
            .with_committed_metadata(Some(StrBytes::from_string(committed.metadata.clone())));
        match request.topics.last_mut() {
            Some(topic) if topic.name.as_str() == &*key.topic => topic.partitions.push(partition),
            _ => request.topics.push(
                OffsetCommitRequestTopic::default()
                    .with_name(topic_name(&key.topic))
                    .with_partitions(vec![partition]),
            ),
        }
    }
    let timeout = shared.client.options().request_timeout;
    let response = coordinator.call_once(timeout, |_| request).await?;
    let mut codes = BTreeMap::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            let key = (topic.name.as_str(), partition.partition_index);
            codes.insert(key, partition.error_code);
        }
    }
    let failure = |key: &TopicPartition| {
        let subject = || format!("{}, {key}", coordinator.subject());
        let checked = match codes.get(&(&*key.topic, key.partition)) {
            Some(&code) => ConsumerError::check(code, subject, None),
            None => ConsumerError::check(-1, subject, Some("the response omits this partition")),
        };
        Some((key.clone(), checked.err()?))
    };
    Ok(offsets.keys().filter_map(failure).collect())
}

/// Fetches the committed offsets of those partitions that have one, after all earlier commits.
pub(super) async fn fetch(
    shared: &Shared,
    partitions: &[TopicPartition],
) -> Result<Offsets, ConsumerError> {
    let coordinator = shared.coordinator()?;
    let barrier = shared.state.borrow().commits.last_outcome.upgrade();
    if let Some(outcome) = barrier {
        shared.wait_until(|_| outcome.get().is_some()).await;
    }
    let deadline = shared.reactor.now() + shared.client.options().api_timeout;
    let mut backoff = shared.client.retry_backoff();
    loop {
        let request = |version| fetch_request(coordinator, version, partitions);
        let offsets = read_offsets(coordinator, &coordinator.call(request).await?);
        let pause = backoff.next(&shared.reactor);
        let is_late = shared.reactor.now() + pause > deadline;
        if is_late
            || !offsets
                .as_ref()
                .is_err_and(ConsumerError::has_retriable_code)
        {
            return offsets;
        }
        shared.reactor.sleep(pause).await;
    }
}

fn fetch_request(
    coordinator: &Coordinator,
    version: i16,
    partitions: &[TopicPartition],
) -> OffsetFetchRequest {
    let request = OffsetFetchRequest::default().with_require_stable(version >= REQUIRE_STABLE_FROM);
    let topics = by_topic(partitions).into_iter();
    if version < BATCHED_FETCH_FROM {
        let topics = topics.map(|(name, indexes)| {
            OffsetFetchRequestTopic::default()
                .with_name(topic_name(&name))
                .with_partition_indexes(indexes)
        });
        return request
            .with_group_id(coordinator.group_id())
            .with_topics(Some(topics.collect()));
    }
    let topics = topics.map(|(name, indexes)| {
        OffsetFetchRequestTopics::default()
            .with_name(topic_name(&name))
            .with_partition_indexes(indexes)
    });
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(coordinator.group_id())
        .with_topics(Some(topics.collect()));
    request.with_groups(vec![group])
}

fn read_offsets(
    coordinator: &Coordinator,
    response: &OffsetFetchResponse,
) -> Result<Offsets, ConsumerError> {
    let check = |code| ConsumerError::check(code, || coordinator.subject(), None);
    let mut offsets = Offsets::new();
    let mut add = |topic: &TopicName, index, offset: Offset, metadata: &Option<StrBytes>| {
        if offset >= 0 {
            let metadata = metadata.as_deref().unwrap_or_default();
            let committed = CommittedOffset::new(offset).with_metadata(metadata);
            offsets.insert(TopicPartition::new(topic.as_str(), index), committed);
        }
    };
    check(response.error_code)?;
    for topic in &response.topics {
        for it in &topic.partitions {
            check(it.error_code)?;
            add(
                &topic.name,
                it.partition_index,
                it.committed_offset,
                &it.metadata,
            );
        }
    }
    for group in &response.groups {
        check(group.error_code)?;
        for topic in &group.topics {
            for it in &topic.partitions {
                check(it.error_code)?;
                add(
                    &topic.name,
                    it.partition_index,
                    it.committed_offset,
                    &it.metadata,
                );
            }
        }
    }
    Ok(offsets)
}
