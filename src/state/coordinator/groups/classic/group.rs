//! The state of a classic group.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::StrBytes;
use ringlog_protocol::consumer_protocol::Subscription;
use ringlog_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, Timestamp};

use super::member::ClassicMember;
use crate::coordinator::groups::context::Context;
use crate::coordinator::groups::limits::STRING_SIZE;
use crate::coordinator::groups::records::{self, Subject};

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::coordinator::groups) enum State {
    #[default]
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl State {
    pub(in crate::coordinator::groups) fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::PreparingRebalance => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }
}

/// The wait for more members in the first rebalance of an empty group (KIP-134).
#[derive(Clone, Copy, Debug)]
pub(in crate::coordinator::groups) struct InitialDelay {
    /// How much of the rebalance timeout is left for extending the wait.
    pub(super) remaining_ms: i32,
    pub(super) has_new_member: bool,
}

#[derive(Default, Debug)]
pub(in crate::coordinator::groups) struct ClassicGroup {
    pub(in crate::coordinator::groups) state: State,
    /// When the state was entered.
    pub(in crate::coordinator::groups) state_timestamp: Timestamp,
    pub(in crate::coordinator::groups) generation: i32,
    /// Empty until the first member joins.
    pub(in crate::coordinator::groups) protocol_type: StrBytes,
    pub(in crate::coordinator::groups) protocol: Option<StrBytes>,
    pub(in crate::coordinator::groups) leader: Option<StrBytes>,
    pub(in crate::coordinator::groups) members: BTreeMap<StrBytes, ClassicMember>,
    /// Member IDs by instance ID.
    pub(in crate::coordinator::groups) static_members: BTreeMap<StrBytes, StrBytes>,
    /// Member IDs that were handed out and not used yet (KIP-394), with their deadlines.
    pub(in crate::coordinator::groups) pending: BTreeMap<StrBytes, Monotonic>,
    /// When the wait for JoinGroup or SyncGroup requests ends.
    pub(in crate::coordinator::groups) phase_deadline: Option<Monotonic>,
    pub(in crate::coordinator::groups) initial_delay: Option<InitialDelay>,
    /// Whether the log has a record of this group.
    pub(in crate::coordinator::groups) is_stored: bool,
}

impl ClassicGroup {
    pub(in crate::coordinator::groups) fn check_invariants(&self) {
        let is_member = |id| self.members.contains_key(id);
        let is_valid = match self.state {
            State::Empty => self.members.is_empty(),
            State::PreparingRebalance => self.phase_deadline.is_some(),
            State::CompletingRebalance | State::Stable => {
                self.protocol.is_some() && self.leader.as_ref().is_some_and(is_member)
            }
        };
        assert!(
            is_valid && self.static_members.values().all(is_member),
            "{self:?}"
        );
    }

    pub(in crate::coordinator::groups) fn size(&self) -> usize {
        let members = self.members.iter();
        let members =
            members.map(|(id, member)| id.len() + member.size() + member.assignment.len());
        let pending = self.pending.keys().map(|id| STRING_SIZE + id.len());
        self.protocol_type.len() + members.chain(pending).sum::<usize>()
    }

    pub(in crate::coordinator::groups) fn insert(&mut self, id: StrBytes, member: ClassicMember) {
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), id.clone());
        }
        self.leader.get_or_insert_with(|| id.clone());
        self.members.insert(id, member);
    }

    /// Removes a member and fails its waiting requests with `error`.
    pub(super) fn remove(
        &mut self,
        context: &mut Context<'_>,
        id: &StrBytes,
        error: KafkaErrorCode,
    ) -> Option<ClassicMember> {
        let mut member = self.members.remove(id)?;
        context.is_resized = true;
        context.fail(member.join.take(), error);
        context.fail(member.sync.take(), error);
        if let Some(instance_id) = &member.instance_id {
            self.static_members.remove(instance_id);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    pub(super) fn is_leader(&self, id: &StrBytes) -> bool {
        self.leader.as_ref() == Some(id)
    }

    /// Returns the member, unless it is unknown or another one has taken its instance ID.
    pub(super) fn member(
        &mut self,
        id: &StrBytes,
        instance_id: Option<&StrBytes>,
    ) -> Result<&mut ClassicMember, KafkaErrorCode> {
        match instance_id.map(|instance_id| self.static_members.get(instance_id)) {
            Some(None) => Err(KafkaErrorCode::UNKNOWN_MEMBER_ID),
            Some(Some(current)) if current != id => Err(KafkaErrorCode::FENCED_INSTANCE_ID),
            _ => self
                .members
                .get_mut(id)
                .ok_or(KafkaErrorCode::UNKNOWN_MEMBER_ID),
        }
    }

    /// Returns the protocol that most members prefer among those that all support.
    pub(in crate::coordinator::groups) fn select_protocol(&self) -> Option<StrBytes> {
        let first = self.members.values().next()?;
        let names = first.protocols.iter().map(|protocol| &protocol.name);
        let common = names.filter(|name| self.members.values().all(|other| other.supports(name)));
        let mut votes: Vec<(&StrBytes, usize)> = common.map(|name| (name, 0)).collect();
        for member in self.members.values() {
            let mut preferences = member.protocols.iter();
            let vote =
                preferences.find_map(|it| votes.iter().position(|(name, _)| **name == it.name));
            if let Some(index) = vote {
                votes[index].1 += 1;
            }
        }
        let winner = votes.into_iter().rev().max_by_key(|(_, count)| *count);
        winner.map(|(name, _)| name.clone())
    }

    /// The longest rebalance timeout of any member.
    pub(super) fn rebalance_timeout_ms(&self) -> i32 {
        let timeouts = self
            .members
            .values()
            .map(|member| member.rebalance_timeout_ms);
        timeouts.max().unwrap_or(0)
    }

    /// Returns `None` if a member's metadata is not a consumer's subscription.
    pub(in crate::coordinator::groups) fn subscribed_topics(&self) -> Option<BTreeSet<StrBytes>> {
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            let subscription =
                Subscription::decode(&member.metadata(self.protocol.as_ref())).ok()?;
            topics.extend(subscription.topics.into_iter().map(StrBytes::from_string));
        }
        Some(topics)
    }

    pub(super) fn enter(&mut self, context: &Context<'_>, state: State) {
        self.state = state;
        self.state_timestamp = context.now.wall;
    }

    pub(in crate::coordinator::groups) fn store(&mut self, context: &mut Context<'_>) {
        self.is_stored = true;
        context.write(records::classic::encode(context.group_id, self));
    }

    pub(in crate::coordinator::groups) fn write_tombstone(&self, context: &mut Context<'_>) {
        if self.is_stored {
            context.write(Subject::ClassicGroup.tombstone(context.group_id));
        }
    }

    /// Only a stable group shows its protocol and subscriptions.
    pub(in crate::coordinator::groups) fn describe(&self) -> DescribedGroup {
        let protocol = self
            .protocol
            .as_ref()
            .filter(|_| self.state == State::Stable);
        let members = self.members.iter().map(|(id, member)| {
            DescribedGroupMember::default()
                .with_member_id(id.clone())
                .with_group_instance_id(member.instance_id.clone())
                .with_client_id(member.client_id.clone())
                .with_client_host(member.client_host.clone())
                .with_member_metadata(member.metadata(protocol))
                .with_member_assignment(member.assignment.clone())
        });
        DescribedGroup::default()
            .with_group_state(self.state.name().into())
            .with_protocol_type(self.protocol_type.clone())
            .with_protocol_data(protocol.cloned().unwrap_or_default())
            .with_members(members.collect())
    }
}
