//! The classic group protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use std::cell::Cell;
use std::time::Duration;

use futures_lite::future::{or, pending};
use ringlog_protocol::StrBytes;
use ringlog_protocol::consumer_protocol::PROTOCOL_TYPE;
use ringlog_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ringlog_protocol::messages::leave_group_request::MemberIdentity;
use ringlog_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ringlog_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use ringlog_protocol::types::KafkaErrorCode;

use super::assignment::{self, Candidate, Claim};
use super::error::ConsumerError;
use super::membership::{Exit, Protocol, send_heartbeat};
use super::options::Assignor;
use super::state::{Member, Partitions, Proposal, Shared, State};
use super::topics::{self, INTERVAL_MIN, PartitionCounts};
use crate::admin::millis;
use crate::coordinator::Coordinator;

/// The first version of LeaveGroup that takes a list of members.
const BATCHED_LEAVE_FROM: i16 = 3;

/// A member of a classic group.
pub(super) struct Classic<'a> {
    shared: &'a Shared,
    /// Empty until the coordinator has assigned one.
    member_id: StrBytes,
    /// The last assignment, which the sticky assignors try to preserve.
    previous: Option<Claim>,
}

/// The outcome of a rebalance.
struct Generation {
    id: i32,
    /// The topics that this member joined with.
    topics: Vec<String>,
    partitions: Partitions,
    /// For the leader, the metadata that the group's assignment is based on.
    partition_counts: Option<PartitionCounts>,
}

impl Protocol for Classic<'_> {
    async fn participate(&mut self, coordinator: &Coordinator) -> Exit {
        let error = loop {
            let result = match self.join(coordinator).await {
                Ok(generation) => self.stay(coordinator, &generation).await,
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                break error;
            }
        };
        match error.response_error() {
            Some(KafkaErrorCode::ILLEGAL_GENERATION) => Exit::Fenced,
            Some(KafkaErrorCode::UNKNOWN_MEMBER_ID) => {
                self.member_id = StrBytes::default();
                Exit::Fenced
            }
            _ => Exit::Failed(error),
        }
    }

    async fn leave(&mut self, coordinator: &Coordinator) -> Result<(), ConsumerError> {
        let member_id = std::mem::take(&mut self.member_id);
        // A static member keeps its partitions until its session expires.
        if member_id.is_empty() || self.shared.options.group_instance_id.is_some() {
            return Ok(());
        }
        let request = |version| {
            let request = LeaveGroupRequest::default().with_group_id(coordinator.group_id());
            let member = MemberIdentity::default().with_member_id(member_id.clone());
            if version >= BATCHED_LEAVE_FROM {
                request.with_members(vec![member])
            } else {
                request.with_member_id(member.member_id)
            }
        };
        let response = coordinator.call(request).await?;
        ConsumerError::check(response.error_code, || coordinator.subject(), None)
    }
}

impl<'a> Classic<'a> {
    pub(super) fn new(shared: &'a Shared) -> Classic<'a> {
        Classic {
            shared,
            member_id: StrBytes::default(),
            previous: None,
        }
    }

    /// Takes part in rebalances until one completes.
    async fn join(&mut self, coordinator: &Coordinator) -> Result<Generation, ConsumerError> {
        let shared = self.shared;
        let mut backoff = shared.client.retry_backoff();
        loop {
            let topics = shared.wait_for(|state| state.topics.clone()).await;
            let had_no_id = self.member_id.is_empty();
            let error = match self.rebalance(coordinator, topics).await {
                Ok(generation) => return Ok(generation),
                Err(error) => error,
            };
            match error.response_error() {
                Some(KafkaErrorCode::MEMBER_ID_REQUIRED)
                    if had_no_id && !self.member_id.is_empty() =>
                {
                    continue;
                }
                Some(
                    KafkaErrorCode::MEMBER_ID_REQUIRED | KafkaErrorCode::REBALANCE_IN_PROGRESS,
                ) => {}
                _ if error.is_retriable() => {}
                _ => return Err(error),
            }
            shared.reactor.sleep(backoff.next(&shared.reactor)).await;
        }
    }

    async fn rebalance(
        &mut self,
        coordinator: &Coordinator,
        topics: Vec<String>,
    ) -> Result<Generation, ConsumerError> {
        let joined = self.send_join(coordinator, &topics).await?;
        let member = Member {
            id: joined.member_id.clone(),
            epoch: joined.generation_id,
        };
        self.shared.update(|state| state.member = Some(member));
        let mut request = SyncGroupRequest::default()
            .with_group_id(coordinator.group_id())
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone())
            .with_group_instance_id(self.shared.instance_id())
            .with_protocol_type(Some(StrBytes::from_static_str(PROTOCOL_TYPE)))
            .with_protocol_name(joined.protocol_name.clone());
        let mut partition_counts = None;
        if joined.leader == joined.member_id {
            let (assignments, counts) = self.lead(&joined).await?;
            (request.assignments, partition_counts) = (assignments, Some(counts));
        }
        let synced = coordinator.call_once(self.rebalance_timeout(), |_| request);
        let synced = synced.await?;
        ConsumerError::check(synced.error_code, || coordinator.subject(), None)?;
        let partitions = assignment::decode(&synced.assignment).map_err(|error| {
            let group = coordinator.subject();
            ConsumerError::invalid(format!("{group}: the leader sent a {error}"))
        })?;
        self.previous = Some(Claim {
            partitions: partitions.clone(),
            generation: joined.generation_id,
        });
        Ok(Generation {
            id: joined.generation_id,
            topics,
            partitions,
            partition_counts,
        })
    }

    async fn send_join(
        &mut self,
        coordinator: &Coordinator,
        topics: &[String],
    ) -> Result<JoinGroupResponse, ConsumerError> {
        let options = &self.shared.options;
        let owned = self.shared.state.borrow().assignment();
        let protocols = options.assignors.iter().map(|&assignor| {
            let metadata = assignment::metadata(assignor, topics, &owned, self.previous.as_ref());
            JoinGroupRequestProtocol::default()
                .with_name(StrBytes::from_static_str(assignor.name()))
                .with_metadata(metadata)
        });
        let request = JoinGroupRequest::default()
            .with_group_id(coordinator.group_id())
            .with_session_timeout_ms(millis(options.session_timeout))
            .with_rebalance_timeout_ms(millis(options.max_poll_interval))
            .with_member_id(self.member_id.clone())
            .with_group_instance_id(self.shared.instance_id())
            .with_protocol_type(StrBytes::from_static_str(PROTOCOL_TYPE))
            .with_protocols(protocols.collect());
        let response = coordinator.call_once(self.rebalance_timeout(), |_| request);
        let response = response.await?;
        if [0, KafkaErrorCode::MEMBER_ID_REQUIRED.code()].contains(&response.error_code) {
            self.member_id = response.member_id.clone();
        }
        ConsumerError::check(response.error_code, || coordinator.subject(), None)?;
        Ok(response)
    }

    /// Returns how long the coordinator may delay a JoinGroup or SyncGroup response.
    fn rebalance_timeout(&self) -> Duration {
        let request_timeout = self.shared.client.options().request_timeout;
        request_timeout.saturating_add(self.shared.options.max_poll_interval)
    }

    /// Computes the group's assignment.
    async fn lead(
        &self,
        joined: &JoinGroupResponse,
    ) -> Result<(Vec<SyncGroupRequestAssignment>, PartitionCounts), ConsumerError> {
        let name = joined.protocol_name.as_deref().unwrap_or_default();
        let assignor = Assignor::from_name(name).ok_or_else(|| {
            ConsumerError::invalid(format!(
                "the coordinator chose the unknown assignor {name:?}"
            ))
        })?;
        let members = joined.members.iter();
        let members: Vec<_> = members.map(|it| Candidate::new(assignor, it)).collect();
        let names = assignment::subscribed_topics(&members);
        let counts = topics::partition_counts(self.shared, &names).await?;
        // A static leader that has restarted only resumes watching the metadata (KIP-814).
        let assignments = if joined.skip_assignment {
            Vec::new()
        } else {
            assignment::assign(assignor, &counts, members)
        };
        Ok((assignments, counts))
    }

    /// Applies a generation's assignment and sends heartbeats until the member is ready to rejoin.
    async fn stay(
        &self,
        coordinator: &Coordinator,
        generation: &Generation,
    ) -> Result<(), ConsumerError> {
        let shared = self.shared;
        let is_rebalancing = Cell::new(false);
        let is_outdated = |state: &State| {
            let topics = state.topics.as_ref();
            is_rebalancing.get() || topics.is_some_and(|topics| *topics != generation.topics)
        };
        let metadata_change = async {
            match &generation.partition_counts {
                Some(counts) => topics::partition_counts_change(shared, counts).await,
                None => pending().await,
            }
        };
        let consume = async {
            let owned = shared.state.borrow().assignment();
            let partitions = generation.partitions.clone();
            shared.propose(Proposal::Assign(partitions)).await;
            // Revoked partitions reach their new owners only in a second rebalance (KIP-429).
            if owned.is_subset(&generation.partitions) {
                or(shared.wait_until(is_outdated), metadata_change).await;
            }
            let assignors = &shared.options.assignors;
            if assignors
                .iter()
                .any(|it| *it != Assignor::CooperativeSticky)
            {
                shared.propose(Proposal::RevokeAll).await;
            }
            Ok(())
        };
        let heartbeats = self.heartbeats(coordinator, generation.id, &is_rebalancing);
        or(consume, heartbeats).await
    }

    /// Sends heartbeats until the coordinator rejects this member.
    async fn heartbeats(
        &self,
        coordinator: &Coordinator,
        generation_id: i32,
        is_rebalancing: &Cell<bool>,
    ) -> Result<(), ConsumerError> {
        let (shared, options) = (self.shared, &self.shared.options);
        let interval = options.heartbeat_interval.max(INTERVAL_MIN);
        let request_timeout = shared.client.options().request_timeout;
        let timeout = request_timeout.min(options.session_timeout);
        let request = HeartbeatRequest::default()
            .with_group_id(coordinator.group_id())
            .with_generation_id(generation_id)
            .with_member_id(self.member_id.clone())
            .with_group_instance_id(shared.instance_id());
        let mut backoff = shared.client.retry_backoff();
        let mut pause = interval;
        loop {
            let requested = shared.wait_until(|state| state.needs_heartbeat);
            shared.reactor.timeout(pause, requested).await;
            let sent = send_heartbeat(shared, coordinator, timeout, |_| request.clone());
            let Some(response) = sent.await.transpose()? else {
                pause = backoff.next(&shared.reactor).min(interval);
                continue;
            };
            backoff.reset();
            pause = interval;
            if response.error_code == KafkaErrorCode::REBALANCE_IN_PROGRESS.code() {
                is_rebalancing.set(true);
                shared.changed.notify_all();
            } else {
                ConsumerError::check(response.error_code, || coordinator.subject(), None)?;
            }
        }
    }
}
