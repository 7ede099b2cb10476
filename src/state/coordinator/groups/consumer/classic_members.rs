//! Members of a consumer group that use the classic protocol, during a migration.
//!
//! Their generation is their member epoch. None is ever the leader. A heartbeat that fails with
//! REBALANCE_IN_PROGRESS makes one rejoin, and its JoinGroup request reports what it still owns.

use bytes::Bytes;
use ringlog_protocol::StrBytes;
use ringlog_protocol::consumer_protocol::{Assignment, PROTOCOL_TYPE, Subscription};
use ringlog_protocol::messages::leave_group_request::MemberIdentity;
use ringlog_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use ringlog_protocol::types::KafkaErrorCode;

use super::group::ConsumerGroup;
use super::member::{ClassicMetadata, ConsumerMember, MemberMetadata, MemberState};
use super::partitions::Partitions;
use crate::coordinator::groups::classic::{self, Protocol};
use crate::coordinator::groups::context::{Context, own};
use crate::coordinator::groups::request::Client;
use crate::coordinator::machine::Failure;
use crate::metadata::MetadataImage;

impl ClassicMetadata {
    /// Encodes an assignment in the version of the member's subscription.
    pub(in crate::coordinator::groups) fn encode(
        &self,
        image: &MetadataImage,
        partitions: &Partitions,
    ) -> Bytes {
        let subscription = self
            .protocols
            .first()
            .map(|it| Subscription::decode(&it.metadata));
        let assignment = Assignment {
            version: subscription.and_then(Result::ok).map_or(0, |it| it.version),
            partitions: partitions.by_name(image),
            user_data: None,
        };
        assignment.encode()
    }
}

impl MemberMetadata {
    /// Takes the topics and the rack of a classic member's subscription.
    pub(in crate::coordinator::groups) fn subscribed_as(subscription: &Subscription) -> Self {
        MemberMetadata {
            rack_id: subscription
                .rack
                .as_deref()
                .filter(|rack| !rack.is_empty())
                .map(own),
            topics: subscription.topics.iter().map(|topic| own(topic)).collect(),
            ..MemberMetadata::default()
        }
    }
}

impl ConsumerGroup {
    pub(in crate::coordinator::groups) fn classic_join(
        &mut self,
        context: &mut Context<'_>,
        client: &Client,
        request: &JoinGroupRequest,
    ) -> Result<JoinGroupResponse, Failure> {
        let first = request.protocols.first().filter(|_| self.supports(request));
        let first = first.ok_or(KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;
        let instance_id = request.group_instance_id.as_ref();
        let mut id = own(&request.member_id);
        if id.is_empty() {
            id = context.consumer_member_id();
            if let Some(response) = classic::member_id_required(client, request, &id) {
                return Ok(response);
            }
        } else if instance_id.is_some() {
            self.member(&id, instance_id)?;
        }
        let subscription = Subscription::decode(&first.metadata);
        let subscription = subscription.map_err(|_| KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;
        let before_id = self.predecessor(&id, instance_id, true)?;
        let before = before_id.as_ref().map(|id| &self.members[id].metadata);
        let metadata = MemberMetadata {
            instance_id: instance_id
                .or(before.and_then(|it| it.instance_id.as_ref()))
                .map(|it| own(it)),
            client_id: own(&client.id),
            client_host: client.host(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            classic: Some(ClassicMetadata {
                session_timeout_ms: request.session_timeout_ms,
                protocols: Protocol::all_of(request),
            }),
            ..MemberMetadata::subscribed_as(&subscription)
        };
        self.admit(context, &id, before_id.as_ref(), metadata)?;
        let owned = Partitions::of_names(&context.shared.image, &subscription.owned);
        self.reconcile(context, &id, Some(&owned));
        self.touch(context, &id);
        let member = self.member_mut(&id);
        member.rebalance_deadline = Some(context.deadline(request.rebalance_timeout_ms));
        Ok(JoinGroupResponse::default()
            .with_generation_id(member.current.epoch)
            .with_protocol_type(Some(PROTOCOL_TYPE.into()))
            .with_protocol_name(Some(own(&first.name)))
            .with_member_id(id))
    }

    /// The classic members need a common protocol, for a later conversion to a classic group.
    fn supports(&self, request: &JoinGroupRequest) -> bool {
        let is_common = |name: &StrBytes| {
            let mut classic = self
                .members
                .values()
                .filter_map(|it| it.metadata.classic.as_ref());
            classic.all(|it| it.protocols.iter().any(|protocol| protocol.name == *name))
        };
        &*request.protocol_type == PROTOCOL_TYPE
            && request
                .protocols
                .iter()
                .any(|protocol| is_common(&protocol.name))
    }

    fn classic_member(
        &self,
        id: &StrBytes,
        instance_id: Option<&StrBytes>,
        generation: i32,
    ) -> Result<(&ConsumerMember, &ClassicMetadata), Failure> {
        let member = self.member(id, instance_id)?;
        let classic = member
            .metadata
            .classic
            .as_ref()
            .ok_or(KafkaErrorCode::UNKNOWN_MEMBER_ID)?;
        if generation == member.current.epoch {
            Ok((member, classic))
        } else {
            Err(KafkaErrorCode::ILLEGAL_GENERATION.into())
        }
    }

    /// Gives a member the rebalance timeout to send JoinGroup.
    fn demand_rejoin(&mut self, context: &mut Context<'_>, id: &StrBytes) -> Failure {
        let member = self.member_mut(id);
        let timeout_ms = member.metadata.rebalance_timeout_ms;
        member
            .rebalance_deadline
            .get_or_insert_with(|| context.deadline(timeout_ms));
        KafkaErrorCode::REBALANCE_IN_PROGRESS.into()
    }

    pub(in crate::coordinator::groups) fn classic_sync(
        &mut self,
        context: &mut Context<'_>,
        request: &SyncGroupRequest,
    ) -> Result<SyncGroupResponse, Failure> {
        let (id, instance_id) = (&request.member_id, request.group_instance_id.as_ref());
        let (member, classic) = self.classic_member(id, instance_id, request.generation_id)?;
        let protocol = classic.protocols.first().map(|protocol| &protocol.name);
        if request
            .protocol_type
            .as_deref()
            .is_some_and(|it| it != PROTOCOL_TYPE)
            || request
                .protocol_name
                .as_ref()
                .is_some_and(|name| Some(name) != protocol)
        {
            return Err(KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL.into());
        }
        let current = &member.current;
        if self.target_epoch > current.epoch && current.state != MemberState::Revoking {
            return Err(self.demand_rejoin(context, id));
        }
        let response = SyncGroupResponse::default()
            .with_protocol_type(request.protocol_type.clone())
            .with_protocol_name(request.protocol_name.clone())
            .with_assignment(classic.encode(&context.shared.image, &current.assigned));
        self.member_mut(id).rebalance_deadline = None;
        self.touch(context, id);
        Ok(response)
    }

    pub(in crate::coordinator::groups) fn classic_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), Failure> {
        let id = &request.member_id;
        self.classic_member(
            id,
            request.group_instance_id.as_ref(),
            request.generation_id,
        )?;
        self.touch(context, id);
        self.update_epoch(context, false);
        let mut epoch = self.epoch;
        if self.target_epoch < epoch && context.is_large(self.assignment_size()) {
            // Rejoining is of no use before the assignment is ready (KAFKA-20272).
            self.update_target(context);
            epoch = self.target_epoch;
        }
        let member = &self.members[id];
        let must_rejoin = member.current.epoch < epoch
            || match member.current.state {
                MemberState::Stable => false,
                MemberState::Revoking => true,
                MemberState::Unreleased => !self.waits_for_others(member),
            };
        if must_rejoin {
            Err(self.demand_rejoin(context, id))
        } else {
            Ok(())
        }
    }

    /// Returns the member that an entry of LeaveGroup names. It may use either protocol.
    pub(in crate::coordinator::groups) fn leaving_member(
        &self,
        leaving: &MemberIdentity,
    ) -> Result<StrBytes, KafkaErrorCode> {
        let instance_id = leaving.group_instance_id.as_ref();
        let by_instance = instance_id.and_then(|id| self.static_members.get(id));
        let id = by_instance
            .filter(|_| leaving.member_id.is_empty())
            .unwrap_or(&leaving.member_id);
        self.member(id, instance_id)
            .map_err(|failure| failure.error)?;
        Ok(id.clone())
    }
}
