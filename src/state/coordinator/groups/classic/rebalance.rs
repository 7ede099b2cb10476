//! The two phases of a classic rebalance.

use bytes::Bytes;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use ringlog_protocol::types::KafkaErrorCode;

use super::group::{ClassicGroup, InitialDelay, State};
use super::member::ClassicMember;
use crate::coordinator::groups::context::Context;
use crate::coordinator::machine::{Failure, Token};

impl ClassicGroup {
    /// Starts a rebalance, or completes the current one if it waits for no more members.
    pub(in crate::coordinator::groups) fn rebalance(&mut self, context: &mut Context<'_>) {
        if self.state != State::PreparingRebalance {
            for member in self.members.values_mut() {
                member.must_sync = false;
                if member.sync.is_some() {
                    context.fail(member.sync.take(), KafkaErrorCode::REBALANCE_IN_PROGRESS);
                    member.session_deadline = context.deadline(member.session_timeout_ms);
                }
            }
            let mut timeout_ms = self.rebalance_timeout_ms();
            let delay_ms = context.settings().initial_rebalance_delay_ms;
            if self.state == State::Empty && delay_ms > 0 {
                self.initial_delay = Some(InitialDelay {
                    remaining_ms: timeout_ms.saturating_sub(delay_ms).max(0),
                    has_new_member: false,
                });
                timeout_ms = delay_ms;
            } else if self.state == State::Empty {
                timeout_ms = 0;
            }
            self.phase_deadline = Some(context.deadline(timeout_ms));
            self.enter(context, State::PreparingRebalance);
        }
        self.complete_join_if_ready(context);
    }

    pub(super) fn complete_join_if_ready(&mut self, context: &mut Context<'_>) {
        if self.state == State::PreparingRebalance
            && self.initial_delay.is_none()
            && self.pending.is_empty()
            && self.members.values().all(|member| member.join.is_some())
        {
            self.complete_join(context);
        }
    }

    /// Ends the wait for JoinGroup or SyncGroup requests.
    pub(super) fn end_phase(&mut self, context: &mut Context<'_>) {
        self.phase_deadline = None;
        if self.state != State::PreparingRebalance {
            if self.remove_where(context, |member| member.must_sync) {
                self.rebalance(context);
            }
            return;
        }
        match &mut self.initial_delay {
            Some(delay) if delay.has_new_member && delay.remaining_ms > 0 => {
                let delay_ms = context
                    .settings()
                    .initial_rebalance_delay_ms
                    .min(delay.remaining_ms);
                delay.remaining_ms -= delay_ms;
                delay.has_new_member = false;
                self.phase_deadline = Some(context.deadline(delay_ms));
            }
            _ => self.complete_join(context),
        }
    }

    /// Removes members that missed a deadline, and returns whether there were any.
    pub(super) fn remove_where(
        &mut self,
        context: &mut Context<'_>,
        is_late: impl Fn(&ClassicMember) -> bool,
    ) -> bool {
        let late = self.members.iter().filter(|(_, member)| is_late(member));
        let late: Vec<StrBytes> = late.map(|(id, _)| id.clone()).collect();
        for id in &late {
            let group = context.group_id;
            logging::info!(?group, member = ?id, "removed a group member that timed out");
            self.remove(context, id, KafkaErrorCode::UNKNOWN_MEMBER_ID);
        }
        !late.is_empty()
    }

    /// Starts the next generation with the members that have joined, and all static members.
    fn complete_join(&mut self, context: &mut Context<'_>) {
        self.initial_delay = None;
        self.remove_where(context, |member| {
            member.join.is_none() && member.instance_id.is_none()
        });
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id));
        if leader.is_none_or(|leader| leader.join.is_none()) {
            let joined = self
                .members
                .iter()
                .find(|(_, member)| member.join.is_some());
            if joined.is_none() && !self.members.is_empty() {
                // Only absent static members are left: wait until one returns or all expire.
                self.phase_deadline = Some(context.deadline(self.rebalance_timeout_ms().max(1000)));
                return;
            }
            self.leader = joined.map(|(id, _)| id.clone());
        }
        self.generation = self.generation.saturating_add(1);
        self.protocol = self.select_protocol();
        context.rebalance_count += 1;
        if self.members.is_empty() {
            self.phase_deadline = None;
            self.enter(context, State::Empty);
            return self.store(context);
        }
        self.enter(context, State::CompletingRebalance);
        self.phase_deadline = Some(context.deadline(self.rebalance_timeout_ms()));
        let mut joined = Vec::new();
        for (id, member) in &mut self.members {
            member.must_sync = true;
            if let Some(token) = member.join.take() {
                member.session_deadline = context.deadline(member.session_timeout_ms);
                joined.push((token, id.clone()));
            }
        }
        for (token, id) in joined {
            context.respond(token, self.join_response(&id));
        }
    }

    /// Unless this fails, it responds to `token` now or when the leader's request arrives.
    pub(in crate::coordinator::groups) fn sync(
        &mut self,
        context: &mut Context<'_>,
        token: Token,
        request: &SyncGroupRequest,
    ) -> Result<(), Failure> {
        let id = &request.member_id;
        self.member(id, request.group_instance_id.as_ref())?;
        if request.generation_id != self.generation {
            return Err(KafkaErrorCode::ILLEGAL_GENERATION.into());
        }
        if request
            .protocol_type
            .as_ref()
            .is_some_and(|it| *it != self.protocol_type)
            || (request.protocol_name.is_some() && request.protocol_name != self.protocol)
        {
            return Err(KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL.into());
        }
        if self.state == State::PreparingRebalance {
            return Err(KafkaErrorCode::REBALANCE_IN_PROGRESS.into());
        }
        if self.state == State::CompletingRebalance && self.is_leader(id) {
            self.assign(context, request)?;
        }
        let member = self.member(id, None)?;
        member.must_sync = false;
        context.fail(
            member.sync.replace(token),
            KafkaErrorCode::REBALANCE_IN_PROGRESS,
        );
        if self.state == State::Stable {
            self.respond_to_syncs(context);
        }
        Ok(())
    }

    /// Stores the leader's assignment. Members that it omits get an empty one.
    fn assign(
        &mut self,
        context: &mut Context<'_>,
        request: &SyncGroupRequest,
    ) -> Result<(), Failure> {
        let before = self.members.values().map(|member| member.assignment.len());
        let after = request
            .assignments
            .iter()
            .map(|entry| entry.assignment.len());
        context.reserve(before.sum(), after.sum())?;
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
        }
        for entry in &request.assignments {
            if let Some(member) = self.members.get_mut(&entry.member_id) {
                member.assignment = Bytes::copy_from_slice(&entry.assignment);
            }
        }
        self.enter(context, State::Stable);
        self.store(context);
        let (group, members) = (context.group_id, self.members.len());
        logging::info!(
            ?group,
            generation = self.generation,
            members,
            "the group has rebalanced"
        );
        Ok(())
    }

    fn respond_to_syncs(&mut self, context: &mut Context<'_>) {
        for member in self.members.values_mut() {
            if let Some(token) = member.sync.take() {
                member.session_deadline = context.deadline(member.session_timeout_ms);
                let response = SyncGroupResponse::default()
                    .with_protocol_type(Some(self.protocol_type.clone()))
                    .with_protocol_name(self.protocol.clone())
                    .with_assignment(member.assignment.clone());
                context.respond(token, response);
            }
        }
    }
}
