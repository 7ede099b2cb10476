//! The sessions of classic members: heartbeats, commits, leaving and timeouts.

use ringlog_protocol::messages::leave_group_request::MemberIdentity;
use ringlog_protocol::messages::leave_group_response::MemberResponse;
use ringlog_protocol::messages::{
    HeartbeatRequest, LeaveGroupRequest, LeaveGroupResponse, OffsetCommitRequest,
};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic};

use super::group::{ClassicGroup, State};
use crate::coordinator::groups::context::Context;

/// Builds the response from the outcome of each member.
pub(in crate::coordinator::groups) fn leave_response(
    request: &LeaveGroupRequest,
    mut leave: impl FnMut(&MemberIdentity) -> Result<(), KafkaErrorCode>,
) -> LeaveGroupResponse {
    let members = request.members.iter().map(|member| {
        MemberResponse::default()
            .with_member_id(member.member_id.clone())
            .with_group_instance_id(member.group_instance_id.clone())
            .with_error_code(leave(member).err().map_or(0, |error| error.code()))
    });
    LeaveGroupResponse::default().with_members(members.collect())
}

impl ClassicGroup {
    pub(in crate::coordinator::groups) fn heartbeat(
        &mut self,
        context: &mut Context<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), KafkaErrorCode> {
        let generation = self.generation;
        let member = self.member(&request.member_id, request.group_instance_id.as_ref())?;
        if request.generation_id != generation {
            return Err(KafkaErrorCode::ILLEGAL_GENERATION);
        }
        member.session_deadline = context.deadline(member.session_timeout_ms);
        match self.state {
            State::PreparingRebalance => Err(KafkaErrorCode::REBALANCE_IN_PROGRESS),
            _ => Ok(()),
        }
    }

    /// Checks that a commit comes from a member of this generation. It counts as a heartbeat.
    pub(in crate::coordinator::groups) fn check_commit(
        &mut self,
        context: &mut Context<'_>,
        request: &OffsetCommitRequest,
    ) -> Result<(), KafkaErrorCode> {
        let (generation, state) = (self.generation, self.state);
        let member = self.member(&request.member_id, request.group_instance_id.as_ref())?;
        if request.generation_id_or_member_epoch != generation {
            return Err(KafkaErrorCode::ILLEGAL_GENERATION);
        }
        if state == State::CompletingRebalance {
            return Err(KafkaErrorCode::REBALANCE_IN_PROGRESS);
        }
        member.session_deadline = context.deadline(member.session_timeout_ms);
        Ok(())
    }

    /// Returns the generation, if the request comes from a member.
    pub(in crate::coordinator::groups) fn generation_of(
        &mut self,
        request: &OffsetCommitRequest,
    ) -> Result<i32, KafkaErrorCode> {
        self.member(&request.member_id, request.group_instance_id.as_ref())?;
        Ok(self.generation)
    }

    pub(in crate::coordinator::groups) fn leave(
        &mut self,
        context: &mut Context<'_>,
        request: &LeaveGroupRequest,
    ) -> LeaveGroupResponse {
        let member_count = self.members.len();
        let response = leave_response(request, |member| self.remove_leaving(context, member));
        if self.members.len() < member_count {
            self.rebalance(context)
        } else {
            self.complete_join_if_ready(context)
        }
        response
    }

    /// An administrator removes a static member by its instance ID alone.
    fn remove_leaving(
        &mut self,
        context: &mut Context<'_>,
        leaving: &MemberIdentity,
    ) -> Result<(), KafkaErrorCode> {
        let instance_id = leaving.group_instance_id.as_ref();
        let id = if leaving.member_id.is_empty() {
            instance_id.and_then(|id| self.static_members.get(id))
        } else {
            Some(&leaving.member_id)
        };
        let id = id.cloned().ok_or(KafkaErrorCode::UNKNOWN_MEMBER_ID)?;
        context.is_resized = true;
        if self.pending.remove(&id).is_none() {
            self.member(&id, instance_id)?;
            self.remove(context, &id, KafkaErrorCode::UNKNOWN_MEMBER_ID);
        }
        Ok(())
    }

    pub(in crate::coordinator::groups) fn resume(&mut self, context: &mut Context<'_>) {
        for member in self.members.values_mut() {
            member.session_deadline = context.deadline(member.session_timeout_ms);
        }
        let has_no_leader = self.leader.is_none() && !self.members.is_empty();
        if has_no_leader || self.members.len() > context.settings().classic_group_size_max {
            self.rebalance(context);
        }
    }

    pub(in crate::coordinator::groups) fn on_timer(&mut self, context: &mut Context<'_>) {
        let (now, pending_count) = (context.now.monotonic, self.pending.len());
        self.pending.retain(|_, deadline| *deadline > now);
        context.is_resized |= self.pending.len() < pending_count;
        for member in self.members.values_mut() {
            // A member that waits for a response cannot send heartbeats.
            if member.session_deadline <= now && member.join.or(member.sync).is_some() {
                member.session_deadline = context.deadline(member.session_timeout_ms.max(1));
            }
        }
        if self.remove_where(context, |member| member.session_deadline <= now) {
            self.rebalance(context)
        } else {
            self.complete_join_if_ready(context)
        }
        if self
            .phase_deadline
            .is_some_and(|deadline| context.is_due(deadline))
        {
            self.end_phase(context);
        }
        let sessions = self.members.values().map(|member| member.session_deadline);
        let deadlines = sessions
            .chain(self.pending.values().copied())
            .chain(self.phase_deadline);
        context.wake_by(deadlines.min().unwrap_or(Monotonic::MAX));
    }
}
