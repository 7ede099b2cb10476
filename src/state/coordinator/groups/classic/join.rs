//! JoinGroup for a classic group.

use ringlog_config::GroupSettings;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::join_group_response::JoinGroupResponseMember;
use ringlog_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use ringlog_protocol::types::KafkaErrorCode;

use super::group::{ClassicGroup, State};
use super::member::ClassicMember;
use crate::coordinator::groups::context::{Context, own};
use crate::coordinator::groups::limits::{PROTOCOLS_MAX, STRING_SIZE};
use crate::coordinator::groups::request::Client;
use crate::coordinator::machine::{Failure, Token};

/// From this version, a static leader that rejoins is told to skip the assignment (KIP-814).
const SKIP_ASSIGNMENT_VERSION_MIN: i16 = 9;

pub(in crate::coordinator::groups) fn validate_join(
    settings: &GroupSettings,
    request: &JoinGroupRequest,
) -> Result<(), Failure> {
    if !settings
        .classic_session_timeouts_ms
        .contains(&request.session_timeout_ms)
    {
        return Err(KafkaErrorCode::INVALID_SESSION_TIMEOUT.into());
    }
    if request.protocols.len() <= PROTOCOLS_MAX {
        Ok(())
    } else {
        Err(KafkaErrorCode::INVALID_REQUEST.into())
    }
}

/// Returns the response that makes a new member join again with `member_id`, unless the member is
/// static or older than JoinGroup v4 (KIP-394).
pub(in crate::coordinator::groups) fn member_id_required(
    client: &Client,
    request: &JoinGroupRequest,
    member_id: &StrBytes,
) -> Option<JoinGroupResponse> {
    (client.api_version >= 4 && request.group_instance_id.is_none()).then(|| {
        JoinGroupResponse::default()
            .with_error_code(KafkaErrorCode::MEMBER_ID_REQUIRED.code())
            .with_member_id(member_id.clone())
    })
}

impl ClassicGroup {
    /// Unless this fails, it responds to `token` now or when the rebalance completes.
    pub(in crate::coordinator::groups) fn join(
        &mut self,
        context: &mut Context<'_>,
        token: Token,
        client: &Client,
        request: &JoinGroupRequest,
    ) -> Result<(), Failure> {
        let instance_id = request.group_instance_id.as_ref();
        let known_id = if request.member_id.is_empty() {
            instance_id
                .and_then(|id| self.static_members.get(id))
                .cloned()
        } else {
            Some(own(&request.member_id))
        };
        self.check_capacity(context, known_id.as_ref())?;
        if !self.supports(request) {
            return Err(KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL.into());
        }
        let mut joining = ClassicMember::new(client, request);
        joining.join = Some(token);
        let Some(id) = known_id else {
            let id = context.classic_member_id(instance_id.unwrap_or(&client.id));
            let Some(response) = member_id_required(client, request, &id) else {
                return self.add(context, id, joining, request);
            };
            context.reserve(0, STRING_SIZE + id.len())?;
            self.pending
                .insert(id, context.deadline(request.session_timeout_ms));
            context.respond(token, response);
            return Ok(());
        };
        if request.member_id.is_empty() {
            return self.replace_static(context, client, &id, joining);
        }
        if instance_id.is_none() && self.pending.contains_key(&id) {
            return self.add(context, id, joining, request);
        }
        self.member(&id, instance_id)?;
        self.rejoin(context, &id, joining)
    }

    /// Enforces `group.max.size`. In a rebalance, the members that join first stay.
    fn check_capacity(
        &mut self,
        context: &mut Context<'_>,
        id: Option<&StrBytes>,
    ) -> Result<(), Failure> {
        let size_max = context.settings().classic_group_size_max;
        let member = id.and_then(|id| self.members.get(id));
        let fits = self.members.len() < size_max
            || match self.state {
                State::PreparingRebalance => {
                    let joined = self.members.values().filter(|member| member.join.is_some());
                    member.is_some_and(|it| it.join.is_some()) || joined.count() < size_max
                }
                _ => member.is_some(),
            };
        if fits {
            return Ok(());
        }
        if let Some(id) = id {
            self.pending.remove(id);
            self.remove(context, id, KafkaErrorCode::GROUP_MAX_SIZE_REACHED);
            self.complete_join_if_ready(context);
        }
        Err(KafkaErrorCode::GROUP_MAX_SIZE_REACHED.into())
    }

    fn supports(&self, request: &JoinGroupRequest) -> bool {
        let mut names = request.protocols.iter().map(|protocol| &protocol.name);
        let is_same_type = match self.state {
            State::Empty => !request.protocol_type.is_empty(),
            _ => request.protocol_type == self.protocol_type,
        };
        is_same_type && names.any(|name| self.members.values().all(|member| member.supports(name)))
    }

    fn add(
        &mut self,
        context: &mut Context<'_>,
        id: StrBytes,
        mut member: ClassicMember,
        request: &JoinGroupRequest,
    ) -> Result<(), Failure> {
        context.reserve(0, id.len() + member.size())?;
        self.pending.remove(&id);
        if self.members.is_empty() {
            self.protocol_type = own(&request.protocol_type);
        }
        if let Some(delay) = &mut self.initial_delay {
            delay.has_new_member = true;
        }
        member.session_deadline = context.deadline(member.session_timeout_ms);
        self.insert(id, member);
        self.rebalance(context);
        Ok(())
    }

    fn rejoin(
        &mut self,
        context: &mut Context<'_>,
        id: &StrBytes,
        mut joining: ClassicMember,
    ) -> Result<(), Failure> {
        let is_leader = self.is_leader(id);
        let member = self.members.get_mut(id).expect("the member was looked up");
        let is_unchanged = member.protocols == joining.protocols;
        // The member has missed the response. A stable group's leader rejoins to reassign.
        let is_retry = match self.state {
            State::CompletingRebalance => is_unchanged,
            State::Stable => is_unchanged && !is_leader,
            State::Empty | State::PreparingRebalance => false,
        };
        if is_retry {
            let token = joining.join.expect("a joining member waits");
            context.respond(token, self.join_response(id));
            return Ok(());
        }
        joining.instance_id = member.instance_id.clone();
        context.reserve(member.size(), joining.size())?;
        context.fail(member.join, KafkaErrorCode::REBALANCE_IN_PROGRESS);
        context.fail(member.sync, KafkaErrorCode::REBALANCE_IN_PROGRESS);
        joining.assignment = std::mem::take(&mut member.assignment);
        joining.session_deadline = context.deadline(joining.session_timeout_ms);
        *member = joining;
        self.rebalance(context);
        Ok(())
    }

    /// Gives a restarted static member a new ID, which fences the old one. A stable group keeps its
    /// assignment if the selected protocol stays the same.
    fn replace_static(
        &mut self,
        context: &mut Context<'_>,
        client: &Client,
        old_id: &StrBytes,
        mut joining: ClassicMember,
    ) -> Result<(), Failure> {
        context.reserve(self.members[old_id].size(), joining.size())?;
        let id = context.classic_member_id(joining.instance_id.as_deref().unwrap_or_default());
        let leader = self.leader.clone();
        let was_leader = self.is_leader(old_id);
        let old = self.remove(context, old_id, KafkaErrorCode::FENCED_INSTANCE_ID);
        joining.assignment = old.expect("a static member is a member").assignment;
        joining.session_deadline = context.deadline(joining.session_timeout_ms);
        if was_leader {
            self.leader = Some(id.clone());
        }
        self.insert(id.clone(), joining);
        if self.state != State::Stable || self.select_protocol() != self.protocol {
            self.rebalance(context);
            return Ok(());
        }
        self.store(context);
        let mut response = self.join_response(&id);
        if client.api_version >= SKIP_ASSIGNMENT_VERSION_MIN {
            response.skip_assignment = was_leader;
        } else {
            // The old leader's ID keeps the member from computing an assignment.
            response.leader = leader.unwrap_or_default();
            response.members.clear();
        }
        let token = self
            .members
            .get_mut(&id)
            .and_then(|member| member.join.take());
        context.respond(token.expect("a joining member waits"), response);
        Ok(())
    }

    /// Only the leader's response lists the members.
    pub(super) fn join_response(&self, id: &StrBytes) -> JoinGroupResponse {
        let members = self
            .is_leader(id)
            .then_some(&self.members)
            .into_iter()
            .flatten();
        let members = members.map(|(id, member)| {
            JoinGroupResponseMember::default()
                .with_member_id(id.clone())
                .with_group_instance_id(member.instance_id.clone())
                .with_metadata(member.metadata(self.protocol.as_ref()))
        });
        JoinGroupResponse::default()
            .with_generation_id(self.generation)
            .with_protocol_type(Some(self.protocol_type.clone()))
            .with_protocol_name(self.protocol.clone())
            .with_leader(self.leader.clone().unwrap_or_default())
            .with_member_id(id.clone())
            .with_members(members.collect())
    }
}
