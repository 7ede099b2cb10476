//! The requests that can change a group's type, and the conversions between the types.
//!
//! An empty group takes the type of the next member, but a streams group converts only from and
//! to a classic group. With members, a classic group becomes a consumer group when a KIP-848 member
//! joins, and a classic group again when the last one leaves.

use std::collections::BTreeSet;

use ringlog_protocol::StrBytes;
use ringlog_protocol::consumer_protocol::{Assignment, PROTOCOL_TYPE, Subscription};
use ringlog_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, JoinGroupRequest,
    LeaveGroupRequest, LeaveGroupResponse,
};
use ringlog_protocol::types::KafkaErrorCode;

use super::classic::{self, ClassicGroup, ClassicMember, State};
use super::consumer::{
    self, ClassicMetadata, ConsumerGroup, ConsumerMember, Current, MemberMetadata, Partitions,
};
use super::context::Context;
use super::group::Membership;
use super::records;
use super::request::Client;
use crate::coordinator::machine::{Failure, Token};
use crate::metadata::MetadataImage;

impl Membership {
    /// Unless this fails, it responds to `token` now or later.
    pub(super) fn join(
        &mut self,
        context: &mut Context<'_>,
        token: Token,
        client: &Client,
        request: &JoinGroupRequest,
    ) -> Result<(), Failure> {
        match self {
            Membership::Classic(group) => group.join(context, token, client, request),
            Membership::Streams(group) if group.members.is_empty() => {
                if !request.member_id.is_empty() {
                    return Err(KafkaErrorCode::UNKNOWN_MEMBER_ID.into());
                }
                group.write_tombstones(context);
                let mut classic = ClassicGroup::default();
                classic.store(context);
                *self = Membership::Classic(classic);
                self.join(context, token, client, request)
            }
            Membership::Share(_) | Membership::Streams(_) => {
                Err(KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL.into())
            }
            Membership::Consumer(group) if group.members.is_empty() => {
                let mut classic = ClassicGroup::default();
                // The tombstones precede anything that the new group writes.
                if request.member_id.is_empty() {
                    group.write_tombstones(context);
                    classic.store(context);
                }
                let joined = classic.join(context, token, client, request);
                if classic.is_stored {
                    *self = Membership::Classic(classic);
                }
                joined
            }
            Membership::Consumer(group) => {
                let response = group.classic_join(context, client, request)?;
                context.respond(token, response);
                // A static classic member may have replaced the last KIP-848 member.
                self.downgrade_if_possible(context);
                Ok(())
            }
        }
    }

    pub(super) fn leave(
        &mut self,
        context: &mut Context<'_>,
        request: &LeaveGroupRequest,
    ) -> LeaveGroupResponse {
        let group = match self {
            Membership::Classic(group) => return group.leave(context, request),
            Membership::Consumer(group) => group,
            Membership::Streams(_) => {
                return classic::leave_response(request, |_| {
                    Err(KafkaErrorCode::UNKNOWN_MEMBER_ID)
                });
            }
            Membership::Share(_) => {
                return LeaveGroupResponse::default()
                    .with_error_code(KafkaErrorCode::UNKNOWN_MEMBER_ID.code());
            }
        };
        let mut leaving = Vec::new();
        let response = classic::leave_response(request, |member| {
            group.leaving_member(member).map(|id| leaving.push(id))
        });
        self.remove_consumer_members(context, &leaving);
        response
    }

    pub(super) fn consumer_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        client: &Client,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, Failure> {
        if request.member_epoch == 0 {
            self.upgrade(context)?;
        }
        let Membership::Consumer(group) = self else {
            return Err(consumer::not_a_consumer_group(context));
        };
        if request.member_epoch >= 0 {
            let response = group.heartbeat(context, client, request);
            if response.is_err() && request.member_epoch == 0 {
                // The rejected member may be the one for which the group was converted.
                group.update_epoch(context, false);
                self.downgrade_if_possible(context);
            }
            return response;
        }
        let removed = group.leave(context, request)?;
        self.remove_consumer_members(context, removed.as_slice());
        Ok(ConsumerGroupHeartbeatResponse::default()
            .with_member_id(Some(request.member_id.clone()))
            .with_member_epoch(request.member_epoch))
    }

    pub(super) fn remove_consumer_members(&mut self, context: &mut Context<'_>, ids: &[StrBytes]) {
        let Membership::Consumer(group) = self else {
            return;
        };
        if ids.is_empty() {
            return;
        }
        for id in ids {
            group.remove(context, id);
        }
        if !self.downgrade_if_possible(context)
            && let Membership::Consumer(group) = self
        {
            group.update_epoch(context, true);
            if group.members.is_empty() {
                group.update_target(context);
            }
        }
    }

    fn upgrade(&mut self, context: &mut Context<'_>) -> Result<(), Failure> {
        let has_consumers = self.has_consumers();
        let Membership::Classic(classic) = self else {
            return Ok(());
        };
        if classic.state == State::Empty {
            classic.write_tombstone(context);
            *self = Membership::Consumer(ConsumerGroup::default());
            return Ok(());
        }
        let settings = context.settings();
        let converted = if !settings.allows_upgrade {
            Err("online upgrade is disabled")
        } else if !has_consumers {
            Err("the group does not use the consumer embedded protocol")
        } else if classic.members.len() > settings.consumer_group_size_max {
            Err("the group size exceeds the consumer group maximum size")
        } else {
            to_consumer_group(&context.shared.image, classic)
        };
        let group_id = context.group_id;
        let group = converted.map_err(|reason| {
            let message = format!(
                "Cannot upgrade classic group {group_id} to consumer group because {reason}."
            );
            Failure::new(KafkaErrorCode::GROUP_ID_NOT_FOUND, message)
        })?;
        for member in classic.members.values() {
            context.fail(member.join, KafkaErrorCode::REBALANCE_IN_PROGRESS);
            context.fail(member.sync, KafkaErrorCode::REBALANCE_IN_PROGRESS);
        }
        classic.write_tombstone(context);
        context.write(records::consumer::group_epoch(group_id, group.epoch, 0));
        context.write(records::consumer::target_epoch(
            group_id,
            group.target_epoch,
        ));
        for id in group.members.keys() {
            group.store_member(context, id);
        }
        logging::info!(group = ?group_id, "converted a classic group to a consumer group");
        *self = Membership::Consumer(group);
        self.resume(context);
        Ok(())
    }

    /// Converts a consumer group whose members are all classic, and returns whether it did.
    fn downgrade_if_possible(&mut self, context: &mut Context<'_>) -> bool {
        let Membership::Consumer(group) = self else {
            return false;
        };
        let settings = context.settings();
        if !settings.allows_downgrade
            || !(1..=settings.classic_group_size_max).contains(&group.members.len())
            || !group.members.values().all(ConsumerMember::is_classic)
        {
            return false;
        }
        let mut classic = to_classic_group(context, group);
        group.write_tombstones(context);
        classic.store(context);
        classic.resume(context);
        logging::info!(group = ?context.group_id, "converted a consumer group to a classic group");
        *self = Membership::Classic(classic);
        true
    }
}

/// Returns the converted member, and the partitions that it owned when it last joined.
fn to_consumer_member(
    image: &MetadataImage,
    group: &ClassicGroup,
    member: &ClassicMember,
) -> Result<(ConsumerMember, Partitions), &'static str> {
    const MALFORMED: &str = "the embedded consumer protocol is malformed";
    let assignment = if member.assignment.is_empty() {
        Assignment::default()
    } else {
        Assignment::decode(&member.assignment).map_err(|_| MALFORMED)?
    };
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err("an unsupported custom assignor is in use");
    }
    let selected = member
        .protocols
        .iter()
        .find(|it| Some(&it.name) == group.protocol.as_ref());
    let protocol = selected.or(member.protocols.first()).ok_or(MALFORMED)?;
    let subscription = Subscription::decode(&protocol.metadata).map_err(|_| MALFORMED)?;
    let assigned = Partitions::of_names(image, &assignment.partitions);
    let converted = ConsumerMember {
        metadata: MemberMetadata {
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            classic: Some(ClassicMetadata {
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols.clone(),
            }),
            ..MemberMetadata::subscribed_as(&subscription)
        },
        target: assigned,
        current: Current {
            epoch: group.generation,
            previous_epoch: group.generation,
            ..Current::default()
        },
        ..ConsumerMember::default()
    };
    Ok((converted, Partitions::of_names(image, &subscription.owned)))
}

fn to_consumer_group(
    image: &MetadataImage,
    classic: &ClassicGroup,
) -> Result<ConsumerGroup, &'static str> {
    let converted = classic
        .members
        .values()
        .map(|it| to_consumer_member(image, classic, it));
    let mut members = converted.collect::<Result<Vec<_>, _>>()?;
    // A leader's assignment can name a partition twice; the first member keeps it.
    let mut taken = BTreeSet::new();
    for (member, _) in &mut members {
        member.target = member
            .target
            .iter()
            .filter(|it| taken.insert(*it))
            .collect();
    }
    let mut group = ConsumerGroup::at_epoch(classic.generation);
    for (id, (mut member, owned)) in classic.members.keys().zip(members) {
        // Between the two rounds of a cooperative rebalance, an unassigned partition may still be
        // consumed by its last owner.
        let unreleased = owned.iter().filter(|it| taken.insert(*it));
        member.current.assigned = member.target.iter().chain(unreleased).collect();
        group.insert(id.clone(), member);
    }
    Ok(group)
}

fn to_classic_group(context: &Context<'_>, group: &ConsumerGroup) -> ClassicGroup {
    let mut classic = ClassicGroup {
        state: State::Stable,
        state_timestamp: context.now.wall,
        generation: group.epoch,
        protocol_type: PROTOCOL_TYPE.into(),
        ..ClassicGroup::default()
    };
    for (id, member) in &group.members {
        let metadata = &member.metadata;
        let Some(of_join) = &metadata.classic else {
            continue;
        };
        let converted = ClassicMember {
            instance_id: metadata.instance_id.clone(),
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            session_timeout_ms: of_join.session_timeout_ms,
            rebalance_timeout_ms: metadata.rebalance_timeout_ms,
            protocols: of_join.protocols.clone(),
            assignment: of_join.encode(&context.shared.image, &member.current.assigned),
            ..ClassicMember::default()
        };
        classic.insert(id.clone(), converted);
    }
    classic.protocol = classic.select_protocol();
    // Without a leader the group rebalances, also if it is loaded before that completes.
    classic.leader = None;
    classic
}
