//! The state of a streams group, its members' records and its timers.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_config::StreamsSettings;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::streams_group_heartbeat_request::Topology;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic};

use super::layout::Layout;
use super::member::{Current, MemberState, StreamsMember};
use super::topology;
use crate::coordinator::groups::assignment::Schedule;
use crate::coordinator::groups::context::Context;
use crate::coordinator::groups::records::{Subject, streams as record};
use crate::coordinator::machine::Failure;

/// The group epoch and the target epoch before the first member joins.
pub(super) const INITIAL_EPOCH: i32 = 1;

/// The group epoch, and the inputs whose change raises it.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(in crate::coordinator::groups) struct GroupEpoch {
    pub(in crate::coordinator::groups) number: i32,
    /// A hash of the IDs and partition counts of the topology's topics.
    pub(in crate::coordinator::groups) metadata_hash: i64,
    /// The topology's epoch, if its topics exist with the right partition counts.
    pub(in crate::coordinator::groups) validated_topology: Option<i32>,
    pub(in crate::coordinator::groups) configs: BTreeMap<StrBytes, StrBytes>,
}

#[derive(Default, Debug)]
pub(in crate::coordinator::groups) struct StreamsGroup {
    pub(in crate::coordinator::groups) epoch: GroupEpoch,
    /// The group epoch for which the members' targets were computed.
    pub(in crate::coordinator::groups) target_epoch: i32,
    pub(in crate::coordinator::groups) members: BTreeMap<StrBytes, StreamsMember>,
    /// Member IDs by instance ID.
    pub(super) static_members: BTreeMap<StrBytes, StrBytes>,
    pub(in crate::coordinator::groups) topology: Topology,
    pub(super) topology_size: usize,
    pub(super) layout: Layout,
    /// The metadata hash and the `topics_version` that `layout` reflects.
    pub(super) layout_hash: Option<i64>,
    pub(super) topics_version: u64,
    /// The end of the initial rebalance delay.
    pub(super) delayed_until: Option<Monotonic>,
    pub(in crate::coordinator::groups) schedule: Schedule,
    /// Changes with the members' endpoints and the tasks at them.
    pub(super) endpoint_epoch: i32,
    /// The first member that requested a shutdown since the group was last empty.
    pub(super) shutdown_by: Option<StrBytes>,
}

pub(in crate::coordinator::groups) fn not_a_streams_group(context: &Context<'_>) -> Failure {
    Failure::new(
        KafkaErrorCode::GROUP_ID_NOT_FOUND,
        format!("Group {} is not a streams group.", context.group_id),
    )
}

pub(super) fn settings(context: &Context<'_>) -> StreamsSettings {
    context.settings().streams.of_group(context.group_config())
}

impl StreamsGroup {
    pub(super) fn new(topology: Topology) -> StreamsGroup {
        StreamsGroup {
            epoch: GroupEpoch {
                number: INITIAL_EPOCH,
                ..GroupEpoch::default()
            },
            target_epoch: INITIAL_EPOCH,
            topology_size: topology::size(&topology),
            topology,
            ..StreamsGroup::default()
        }
    }

    pub(in crate::coordinator::groups) fn check_invariants(&self) {
        let mut active = BTreeSet::new();
        for (id, member) in &self.members {
            let current = &member.current;
            assert!(current.epoch <= self.target_epoch, "{self:?}");
            assert!(
                current.active().all(|it| active.insert(it)),
                "two owners: {self:?}"
            );
            assert_eq!(
                current.active().count(),
                current.active_since.len(),
                "{self:?}"
            );
            let instance_id = member.metadata.instance_id.as_ref();
            assert!(
                instance_id.is_none_or(|it| self.static_members[it] == *id),
                "{self:?}"
            );
        }
        assert!(self.target_epoch <= self.epoch.number, "{self:?}");
    }

    pub(in crate::coordinator::groups) fn size(&self) -> usize {
        self.topology_size
            + self
                .members
                .values()
                .map(StreamsMember::size)
                .sum::<usize>()
    }

    pub(in crate::coordinator::groups) fn state_name(&self) -> &'static str {
        let mut members = self.members.values();
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch.validated_topology != Some(self.topology.epoch) {
            "NotReady"
        } else if self.epoch.number > self.target_epoch {
            "Assigning"
        } else if members.all(|it| it.current.is_reconciled_to(self.target_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(in crate::coordinator::groups) fn subscribed_topics(&self) -> BTreeSet<StrBytes> {
        self.topology
            .subtopologies
            .iter()
            .flat_map(topology::inputs)
            .cloned()
            .collect()
    }

    /// Returns the member, unless it is unknown or another one has taken its instance ID.
    pub(super) fn member(
        &self,
        group_id: &str,
        id: &StrBytes,
        instance_id: Option<&StrBytes>,
    ) -> Result<&StreamsMember, Failure> {
        let unknown = |message: String| Failure::new(KafkaErrorCode::UNKNOWN_MEMBER_ID, message);
        match instance_id.map(|it| (it, self.static_members.get(it))) {
            Some((instance, None)) => Err(unknown(format!("Instance id {instance} is unknown."))),
            Some((instance, Some(owner))) if owner != id => {
                let message = format!(
                    "Static member {id} with instance id {instance} was fenced by member {owner}."
                );
                Err(Failure::new(KafkaErrorCode::FENCED_INSTANCE_ID, message))
            }
            _ => self.members.get(id).ok_or_else(|| {
                unknown(format!("Member {id} is not a member of group {group_id}."))
            }),
        }
    }

    pub(super) fn member_mut(&mut self, id: &StrBytes) -> &mut StreamsMember {
        self.members.get_mut(id).expect("the member was looked up")
    }

    /// Adds a member without writing it.
    pub(super) fn insert(&mut self, id: StrBytes, member: StreamsMember) {
        if let Some(instance_id) = &member.metadata.instance_id {
            self.static_members.insert(instance_id.clone(), id.clone());
        }
        self.members.insert(id, member);
    }

    /// Deletes a member and its records, without a rebalance.
    pub(super) fn take(&mut self, context: &mut Context<'_>, id: &StrBytes) -> StreamsMember {
        let member = self.members.remove(id).expect("the member was looked up");
        if let Some(instance_id) = &member.metadata.instance_id {
            self.static_members.remove(instance_id);
        }
        for subject in [
            Subject::StreamsAssignment(id),
            Subject::StreamsTarget(id),
            Subject::StreamsMember(id),
        ] {
            context.write(subject.tombstone(context.group_id));
        }
        member
    }

    pub(super) fn remove(&mut self, context: &mut Context<'_>, id: &StrBytes) {
        if self.take(context, id).metadata.endpoint.is_some() {
            self.endpoint_epoch = self.endpoint_epoch.wrapping_add(1);
        }
        self.raise_epoch(context);
        if self.members.is_empty() {
            (self.shutdown_by, self.delayed_until) = (None, None);
            self.schedule = Schedule::default();
            self.target_epoch = self.epoch.number;
            context.write(record::target_epoch(context.group_id, self.target_epoch, 0));
        }
    }

    pub(super) fn raise_epoch(&mut self, context: &mut Context<'_>) {
        self.epoch.number = self.epoch.number.saturating_add(1);
        context.rebalance_count += 1;
        context.write(record::group_epoch(context.group_id, &self.epoch));
    }

    pub(super) fn set_current(&mut self, context: &mut Context<'_>, id: &StrBytes, next: Current) {
        let member = self.member_mut(id);
        if member.current != next {
            context.write(record::current(context.group_id, id, &next));
            member.current = next;
            set_rebalance_deadline(context, member);
        }
    }

    /// Writes the tombstones of an empty group, in Kafka's order.
    pub(in crate::coordinator::groups) fn write_tombstones(&self, context: &mut Context<'_>) {
        assert!(self.members.is_empty(), "only an empty group is deleted");
        for subject in [
            Subject::StreamsTargetEpoch,
            Subject::StreamsGroupEpoch,
            Subject::StreamsTopology,
        ] {
            context.write(subject.tombstone(context.group_id));
        }
    }

    pub(in crate::coordinator::groups) fn resume(&mut self, context: &mut Context<'_>) {
        // If the topology is invalid, the next heartbeat fails with the reason.
        let _ = self.update_layout(context);
        let timeout_ms = settings(context).session_timeout_ms;
        for member in self.members.values_mut() {
            member.session_deadline = context.deadline(timeout_ms);
            // The previous coordinator may have stopped before its last response.
            member.repeat_assignment_at = Some(context.now.monotonic);
            member.has_stale_endpoints = true;
            set_rebalance_deadline(context, member);
        }
    }

    pub(in crate::coordinator::groups) fn on_timer(&mut self, context: &mut Context<'_>) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            let member = &self.members[&id];
            let rebalance_deadline = member.rebalance_deadline.unwrap_or(Monotonic::MAX);
            let deadline = member.session_deadline.min(rebalance_deadline);
            if context.is_due(deadline) {
                let group = context.group_id;
                logging::info!(?group, member = ?id, "removed a group member that timed out");
                self.remove(context, &id);
            } else {
                context.wake_by(deadline);
            }
        }
        match self.delayed_until {
            Some(end) if context.is_due(end) => {
                self.delayed_until = None;
                self.update_target(context);
            }
            Some(end) => context.wake_by(end),
            None if self.schedule.is_waiting() => {
                self.update_target(context);
            }
            None => {}
        }
    }
}

fn set_rebalance_deadline(context: &mut Context<'_>, member: &mut StreamsMember) {
    let is_revoking = member.current.state == MemberState::Revoking && member.current.epoch >= 0;
    let timeout_ms = member.metadata.rebalance_timeout_ms;
    member.rebalance_deadline = is_revoking.then(|| context.deadline(timeout_ms));
}
