//! The state of a consumer group, and the records that change its members.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic};

use super::member::{ConsumerMember, Current, MemberMetadata, MemberState};
use super::partitions::Partition;
use crate::coordinator::groups::assignment::Schedule;
use crate::coordinator::groups::context::Context;
use crate::coordinator::groups::records::{Subject, consumer as record};
use crate::coordinator::groups::request::Subscriber;
use crate::coordinator::groups::subscriptions::{Subscriptions, TopicNames};
use crate::coordinator::machine::Failure;

#[derive(Default, Debug)]
pub(in crate::coordinator::groups) struct ConsumerGroup {
    pub(in crate::coordinator::groups) epoch: i32,
    /// The group epoch for which the members' targets were computed.
    pub(in crate::coordinator::groups) target_epoch: i32,
    pub(in crate::coordinator::groups) members: BTreeMap<StrBytes, ConsumerMember>,
    /// Member IDs by instance ID.
    pub(super) static_members: BTreeMap<StrBytes, StrBytes>,
    /// The partitions that some member holds.
    pub(super) held: BTreeSet<Partition>,
    pub(super) subscriptions: Subscriptions,
    /// The sorted topics that each regular expression of the members matches.
    pub(super) regexes: BTreeMap<StrBytes, TopicNames>,
    /// The expressions that have yet to be matched against the current topics, oldest first.
    pub(super) stale_regexes: VecDeque<StrBytes>,
    /// The latest member to send a regular expression. `regexes` has only topics that it may
    /// describe. After loading, the first heartbeat of a member with an expression sets it.
    pub(super) subscriber: Option<Arc<Subscriber>>,
    /// A hash of the IDs and partition counts of the subscribed topics.
    pub(super) metadata_hash: i64,
    /// The number of partitions of the subscribed topics.
    pub(super) partition_count: usize,
    /// The `topics_version` that the fields above reflect.
    pub(super) topics_version: u64,
    pub(in crate::coordinator::groups) schedule: Schedule,
}

pub(in crate::coordinator::groups) fn not_a_consumer_group(context: &Context<'_>) -> Failure {
    let message = format!("Group {} is not a consumer group.", context.group_id);
    Failure::new(KafkaErrorCode::GROUP_ID_NOT_FOUND, message)
}

impl ConsumerGroup {
    pub(in crate::coordinator::groups) fn check_invariants(&self) {
        self.subscriptions
            .check_invariants(self.members.values().map(|it| &it.metadata.topics));
        let mut held_count = 0;
        for member in self.members.values() {
            assert!(member.current.epoch <= self.target_epoch, "{self:?}");
            for partition in member.current.held() {
                assert!(self.held.contains(&partition), "{self:?}");
                held_count += 1;
            }
        }
        assert_eq!(
            held_count,
            self.held.len(),
            "a partition has no or two owners: {self:?}"
        );
        assert!(self.target_epoch <= self.epoch, "{self:?}");
        assert!(
            self.static_members
                .values()
                .all(|id| self.members.contains_key(id)),
            "{self:?}"
        );
    }

    pub(in crate::coordinator::groups) fn at_epoch(epoch: i32) -> ConsumerGroup {
        ConsumerGroup {
            epoch,
            target_epoch: epoch,
            ..ConsumerGroup::default()
        }
    }

    pub(in crate::coordinator::groups) fn size(&self) -> usize {
        let members = self
            .members
            .iter()
            .map(|(id, member)| id.len() + member.size());
        let matched = self.regexes.values().map(TopicNames::size);
        self.subscriptions.size() + members.chain(matched).sum::<usize>()
    }

    pub(in crate::coordinator::groups) fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if self
            .members
            .values()
            .all(|it| it.is_reconciled_to(self.target_epoch))
        {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(in crate::coordinator::groups) fn subscribed_topics(&self) -> BTreeSet<StrBytes> {
        let matched = self.regexes.values().flat_map(|topics| topics.iter());
        self.subscriptions
            .topics()
            .chain(matched)
            .cloned()
            .collect()
    }

    /// Returns the member, unless it is unknown or another one has taken its instance ID.
    pub(super) fn member(
        &self,
        id: &StrBytes,
        instance_id: Option<&StrBytes>,
    ) -> Result<&ConsumerMember, Failure> {
        let unknown = |message| Failure::new(KafkaErrorCode::UNKNOWN_MEMBER_ID, message);
        if let Some(instance_id) = instance_id {
            let current = self.static_members.get(instance_id);
            let current =
                current.ok_or_else(|| unknown(format!("Instance id {instance_id} is unknown.")))?;
            if current != id {
                let message = format!(
                    "Static member {id} with instance id {instance_id} was fenced by member \
                     {current}."
                );
                return Err(Failure::new(KafkaErrorCode::FENCED_INSTANCE_ID, message));
            }
        }
        let member = self.members.get(id);
        member.ok_or_else(|| unknown(format!("Member {id} is not a member of the group.")))
    }

    pub(super) fn member_mut(&mut self, id: &StrBytes) -> &mut ConsumerMember {
        self.members.get_mut(id).expect("the member was looked up")
    }

    /// Adds a member without writing it.
    pub(in crate::coordinator::groups) fn insert(
        &mut self,
        id: StrBytes,
        mut member: ConsumerMember,
    ) {
        self.subscriptions.add(&mut member.metadata.topics);
        if let Some(instance_id) = &member.metadata.instance_id {
            self.static_members.insert(instance_id.clone(), id.clone());
        }
        self.held.extend(member.current.held());
        self.members.insert(id, member);
    }

    /// Writes all three records of a member.
    pub(in crate::coordinator::groups) fn store_member(
        &self,
        context: &mut Context<'_>,
        id: &StrBytes,
    ) {
        let (group_id, member) = (context.group_id, &self.members[id]);
        context.write(record::metadata(group_id, id, &member.metadata));
        context.write(record::target(group_id, id, &member.target));
        context.write(record::current(group_id, id, &member.current));
    }

    /// Removes a member and releases its partitions. The caller raises the group epoch.
    pub(in crate::coordinator::groups) fn remove(
        &mut self,
        context: &mut Context<'_>,
        id: &StrBytes,
    ) -> Option<ConsumerMember> {
        let member = self.members.remove(id)?;
        self.subscriptions.remove(&member.metadata.topics);
        if let Some(instance_id) = &member.metadata.instance_id {
            self.static_members.remove(instance_id);
        }
        for partition in member.current.held() {
            self.held.remove(&partition);
        }
        write_member_tombstones(context, id);
        Some(member)
    }

    /// Adds a member or changes its metadata. Returns whether the target must be computed again.
    pub(super) fn set_metadata(
        &mut self,
        context: &mut Context<'_>,
        id: &StrBytes,
        mut metadata: MemberMetadata,
    ) -> bool {
        let is_new = !self.members.contains_key(id);
        let member = self.members.entry(id.clone()).or_default();
        if !is_new && member.metadata == metadata {
            return false;
        }
        if let Some(instance_id) = &metadata.instance_id {
            self.static_members.insert(instance_id.clone(), id.clone());
        }
        context.write(record::metadata(context.group_id, id, &metadata));
        self.subscriptions.add(&mut metadata.topics);
        self.subscriptions.remove(&member.metadata.topics);
        let old = std::mem::replace(&mut member.metadata, metadata);
        old.topics != member.metadata.topics || old.regex != member.metadata.regex
    }

    pub(super) fn set_current(
        &mut self,
        context: &mut Context<'_>,
        id: &StrBytes,
        current: Current,
    ) {
        let member = self.members.get_mut(id).expect("the member was looked up");
        if member.current == current {
            return;
        }
        for partition in member.current.held() {
            self.held.remove(&partition);
        }
        self.held.extend(current.held());
        context.write(record::current(context.group_id, id, &current));
        let since = |partition| member.assignment_epoch(&partition).unwrap_or(current.epoch);
        member.assignment_epochs = current.held().map(since).collect();
        member.current = current;
    }

    /// Writes the tombstones in the order that Kafka requires when it loads them.
    pub(in crate::coordinator::groups) fn write_tombstones(&self, context: &mut Context<'_>) {
        for id in self.members.keys() {
            write_member_tombstones(context, id);
        }
        let regexes = self.regexes.keys().map(|regex| Subject::Regex(regex));
        let of_group = [
            Subject::TargetEpoch,
            Subject::PartitionMetadata,
            Subject::GroupEpoch,
        ];
        for subject in regexes.chain(of_group) {
            context.write(subject.tombstone(context.group_id));
        }
    }

    /// Starts or extends a member's session.
    pub(super) fn touch(&mut self, context: &mut Context<'_>, id: &StrBytes) {
        let member = self.member_mut(id);
        let timeout_ms = match &member.metadata.classic {
            Some(classic) => classic.session_timeout_ms,
            None => {
                context
                    .settings()
                    .consumer_timing(context.group_config())
                    .session_timeout_ms
            }
        };
        member.session_deadline = context.deadline(timeout_ms);
    }

    pub(in crate::coordinator::groups) fn resume(&mut self, context: &mut Context<'_>) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.touch(context, &id);
            let member = self.member_mut(&id);
            if member.current.state == MemberState::Revoking && member.current.epoch >= 0 {
                let timeout_ms = member.metadata.rebalance_timeout_ms;
                member.rebalance_deadline = Some(context.deadline(timeout_ms));
            }
        }
    }

    /// Returns the members that missed a deadline, and sets the timer for the others.
    pub(in crate::coordinator::groups) fn expired_members(
        &self,
        context: &mut Context<'_>,
    ) -> Vec<StrBytes> {
        let mut expired = Vec::new();
        for (id, member) in &self.members {
            let rebalance_deadline = member.rebalance_deadline.unwrap_or(Monotonic::MAX);
            let deadline = member.session_deadline.min(rebalance_deadline);
            if context.is_due(deadline) {
                let group = context.group_id;
                logging::info!(?group, member = ?id, "removed a group member that timed out");
                expired.push(id.clone());
            } else {
                context.wake_by(deadline);
            }
        }
        expired
    }
}

fn write_member_tombstones(context: &mut Context<'_>, id: &str) {
    for subject in [
        Subject::CurrentAssignment(id),
        Subject::TargetAssignment(id),
        Subject::MemberMetadata(id),
    ] {
        context.write(subject.tombstone(context.group_id));
    }
}
