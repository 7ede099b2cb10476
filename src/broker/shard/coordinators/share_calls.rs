//! Calls to the coordinator of a share partition, on this node or another, with retries.
//!
//! A local call crosses the mesh as a Rust value. Remote calls are batched into Kafka's share-state
//! requests on the inter-broker listener.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::client::{Backoff, Connection};
use ringlog_io::{Reactor, Semaphore, Task};
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
};
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Monotonic, TopicIdPartition};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::{GroupCoordinator, ShareTask};
use ringlog_state::coordinator::share::{
    ByTopic, SharePartitionKey, ShareState, ShareStateCall, ShareStateRequest, StateApi,
    StateOutcome,
};
use ringlog_state::metadata::SHARE_GROUP_STATE_TOPIC;

use super::host::{Host, now};
use super::share_states::ShareStates;
use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::core::Shard;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::links::{LinkCall, Links};

/// A call is not attempted again after this time. It covers a coordinator's failover.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// How long another broker may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A request to another broker takes no further call beyond this many state batches.
const BATCHES_PER_REQUEST_MAX: usize = 10_000;

/// The calls of one task or client request that are in progress together.
const CALLS_AT_ONCE_MAX: usize = 512;

/// The pause after `__share_group_state` could not be created.
const CREATION_RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct ShareCalls {
    links: Links<ShareStateRequest>,
    /// Lets one call at a time create the topic.
    creation: Semaphore,
    next_creation: Cell<Monotonic>,
    is_stopped: Cell<bool>,
}

impl ShareCalls {
    pub(super) fn new() -> ShareCalls {
        ShareCalls {
            links: Links::default(),
            creation: Semaphore::new(1),
            next_creation: Cell::new(Monotonic(0)),
            is_stopped: Cell::new(false),
        }
    }

    pub(super) fn stop(&self) {
        self.is_stopped.set(true);
        self.links.stop();
    }
}

/// When a call is no longer attempted.
#[derive(Clone)]
struct RetryLimit {
    deadline: Monotonic,
    /// The group coordinator that makes the call. After it is unloaded, the call could undo the
    /// work of its successor.
    owner: Option<Rc<Host<GroupCoordinator>>>,
}

impl Shard {
    /// Reads the state of a share partition, and fences the leaders of earlier epochs.
    pub(crate) fn read_share_state(
        &self,
        key: SharePartitionKey,
        leader_epoch: LeaderEpoch,
    ) -> impl Future<Output = StateOutcome> + use<> {
        let (call, limit) = (ShareStateCall::Read(leader_epoch), self.retry_limit(None));
        let read = self
            .clone()
            .call_until(ShareStateRequest { key, call }, limit);
        async move {
            Ok(ShareState {
                leader_epoch,
                ..read.await?
            })
        }
    }

    /// Merges changes into the state of a share partition, and succeeds when they are committed.
    /// After COORDINATOR_NOT_AVAILABLE they may still take effect.
    pub(crate) fn write_share_state(
        &self,
        key: SharePartitionKey,
        changes: ShareState,
    ) -> impl Future<Output = Result<(), Failure>> + use<> {
        let (call, limit) = (ShareStateCall::Write(changes), self.retry_limit(None));
        let written = self
            .clone()
            .call_until(ShareStateRequest { key, call }, limit);
        async move { written.await.map(drop) }
    }

    /// Makes calls for partitions of one group concurrently, and returns their outcomes in order.
    pub(crate) async fn call_share_coordinators(
        &self,
        group_id: &StrBytes,
        calls: &[(TopicIdPartition, ShareStateCall)],
    ) -> Vec<StateOutcome> {
        self.call_all(group_id, calls, self.retry_limit(None)).await
    }

    async fn call_all(
        &self,
        group_id: &StrBytes,
        calls: &[(TopicIdPartition, ShareStateCall)],
        limit: RetryLimit,
    ) -> Vec<StateOutcome> {
        let mut outcomes = Vec::with_capacity(calls.len());
        for calls in calls.chunks(CALLS_AT_ONCE_MAX) {
            let mut tasks = Vec::with_capacity(calls.len());
            for (partition, call) in calls.iter().cloned() {
                let key = SharePartitionKey {
                    group_id: group_id.clone(),
                    partition,
                };
                let calling = self
                    .clone()
                    .call_until(ShareStateRequest { key, call }, limit.clone());
                tasks.push(self.core.reactor().spawn(calling));
            }
            for task in tasks {
                outcomes.push(task.await);
            }
        }
        outcomes
    }

    fn retry_limit(&self, owner: Option<Rc<Host<GroupCoordinator>>>) -> RetryLimit {
        let deadline = self.core.reactor().now() + RETRY_TIME_MAX;
        RetryLimit { deadline, owner }
    }

    async fn call_until(self, request: ShareStateRequest, limit: RetryLimit) -> StateOutcome {
        let (reactor, calls) = (self.core.reactor(), &ShareStates::of(&self.core).calls);
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let retriable = [
            KafkaErrorCode::NOT_COORDINATOR,
            KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            KafkaErrorCode::COORDINATOR_NOT_AVAILABLE,
        ];
        while !calls.is_stopped.get() && !limit.owner.as_ref().is_some_and(|it| it.is_unloaded()) {
            match self.attempt(request.clone()).await {
                Err(failure) if retriable.contains(&failure.error) => {}
                Err(failure) if self.is_too_early(&request, &failure) => {}
                outcome => return outcome,
            }
            if reactor.now() >= limit.deadline {
                break;
            }
            reactor.sleep(backoff.next(reactor)).await;
        }
        let message = format!(
            "The share coordinator is not available; check the leaders, replicas and disks of \
             {SHARE_GROUP_STATE_TOPIC}."
        );
        Err(Failure::new(
            KafkaErrorCode::COORDINATOR_NOT_AVAILABLE,
            message,
        ))
    }

    /// Returns whether the share coordinator has yet to learn of the partition to initialize.
    fn is_too_early(&self, request: &ShareStateRequest, failure: &Failure) -> bool {
        failure.error == KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            && matches!(request.call, ShareStateCall::Initialize { .. })
            && self.core.image().partition(request.key.partition).is_some()
    }

    async fn attempt(&self, request: ShareStateRequest) -> StateOutcome {
        let core = &self.core;
        let Some(partition) = self.share_state_partition(&request.key) else {
            if matches!(
                request.call,
                ShareStateCall::Delete | ShareStateCall::Summarize
            ) {
                return Ok(ShareState::default());
            }
            // Boxed, because the future is large and this case is rare.
            Box::pin(self.create_state_topic()).await;
            return Err(KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into());
        };
        match self.leader_of(partition) {
            Some((node, _)) if node == core.config().node_id => {
                self.ask_share_coordinator(Some(partition), request).await
            }
            Some((node @ 0.., _)) if core.is_cluster() => {
                let called = ShareStates::of(core).calls.links.call(core, node, request);
                called
                    .await
                    .ok_or(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE)?
            }
            _ => Err(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE.into()),
        }
    }

    /// Asks the controller for the topic, unless another call is asking or has just asked.
    async fn create_state_topic(&self) {
        let (reactor, calls) = (self.core.reactor(), &ShareStates::of(&self.core).calls);
        if let Some(_permit) = calls.creation.try_acquire(1)
            && reactor.now() >= calls.next_creation.get()
        {
            self.auto_create_topics(vec![SHARE_GROUP_STATE_TOPIC.to_owned()])
                .await;
            calls
                .next_creation
                .set(reactor.now() + CREATION_RETRY_INTERVAL);
        }
    }
}

/// Carries out a share group's task, and gives its coordinator the result.
pub(super) async fn run_task(shard: Shard, host: Rc<Host<GroupCoordinator>>, task: ShareTask) {
    let limit = shard.retry_limit(Some(Rc::clone(&host)));
    let outcomes = shard.call_all(&task.group_id, &task.calls, limit).await;
    let pairs = task.calls.iter().zip(outcomes);
    let failures = pairs.filter_map(|((partition, _), outcome)| Some((*partition, outcome.err()?)));
    let now = now(&shard.core);
    host.step(&shard.core, |runtime| {
        runtime.update(now, |coordinator, output| {
            coordinator.finish_share_task(now, &task.group_id, failures.collect(), output);
        });
    });
}

type Sending = Task<Result<Vec<StateOutcome>, BrokerCallError>>;

/// Sends calls of one kind and group as one request.
type Sender = fn(&Reactor, Connection, StrBytes, ByTopic<ShareStateCall>) -> Sending;

fn send<R: StateApi>(
    reactor: &Reactor,
    connection: Connection,
    group_id: StrBytes,
    calls: ByTopic<ShareStateCall>,
) -> Sending {
    let request = R::of_calls(group_id, calls);
    reactor.spawn(async move {
        // A node of the previous release has only version 0.
        let version = connection.version_of::<R>(i16::MAX)?;
        let response = connection
            .call_within(version, &request, REQUEST_TIMEOUT)
            .await;
        Ok(R::outcomes(response?))
    })
}

/// Returns a number for the kind of a call, and its sender.
fn kind_of(call: &ShareStateCall) -> (u8, Sender) {
    match call {
        ShareStateCall::Initialize { .. } => (0, send::<InitializeShareGroupStateRequest>),
        ShareStateCall::Read(_) => (1, send::<ReadShareGroupStateRequest>),
        ShareStateCall::Write(_) => (2, send::<WriteShareGroupStateRequest>),
        ShareStateCall::Delete => (3, send::<DeleteShareGroupStateRequest>),
        ShareStateCall::Summarize => (4, send::<ReadShareGroupStateSummaryRequest>),
    }
}

/// The calls that form one request, and their positions among all calls.
struct Part {
    sender: Sender,
    positions: Vec<usize>,
    topics: ByTopic<ShareStateCall>,
}

impl LinkCall for ShareStateRequest {
    type Outcome = StateOutcome;

    /// A request concerns one group, so the requests of several groups are pipelined. The other
    /// broker starts each on arrival, and they share its flush.
    async fn exchange(
        reactor: &Reactor,
        connection: &Connection,
        calls: Vec<Self>,
    ) -> Result<Vec<StateOutcome>, BrokerCallError> {
        let mut outcomes: Vec<StateOutcome> =
            vec![Err(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE.into()); calls.len()];
        let (mut parts, mut batch_count) = (BTreeMap::new(), 0);
        for (position, ShareStateRequest { key, call }) in calls.into_iter().enumerate() {
            let ((kind, sender), round) = (kind_of(&call), batch_count / BATCHES_PER_REQUEST_MAX);
            let part = parts
                .entry((round, kind, key.group_id))
                .or_insert_with(|| Part {
                    sender,
                    positions: Vec::new(),
                    topics: Vec::new(),
                });
            if let ShareStateCall::Write(changes) = &call {
                batch_count += changes.batches.len();
            }
            let TopicIdPartition {
                topic_id,
                partition,
            } = key.partition;
            part.positions.push(position);
            match part.topics.last_mut() {
                Some((last, calls)) if *last == topic_id => calls.push((partition, call)),
                _ => part.topics.push((topic_id, vec![(partition, call)])),
            }
        }
        let mut sent = Vec::with_capacity(parts.len());
        for ((_, _, group_id), part) in parts {
            let sending = (part.sender)(reactor, connection.clone(), group_id, part.topics);
            sent.push((part.positions, sending));
        }
        for (positions, sending) in sent {
            for (position, outcome) in positions.into_iter().zip(sending.await?) {
                outcomes[position] = outcome;
            }
        }
        Ok(outcomes)
    }
}
