//! A member of a consumer group. Its three parts are stored as three records.

use ringlog_protocol::StrBytes;
use ringlog_protocol::types::Monotonic;

use super::partitions::{Partition, Partitions};
use crate::coordinator::groups::classic::Protocol;
use crate::coordinator::groups::limits::{MEMBER_SIZE, PARTITION_SIZE, STRING_SIZE};
use crate::coordinator::groups::subscriptions::TopicNames;

/// The epoch with which a member leaves its group.
pub(super) const LEAVE_EPOCH: i32 = -1;

/// The epoch of a static member that has left and keeps its assignment until its session ends.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// The JoinGroup fields of a member that uses the classic protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::coordinator::groups) struct ClassicMetadata {
    pub(in crate::coordinator::groups) session_timeout_ms: i32,
    pub(in crate::coordinator::groups) protocols: Vec<Protocol>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(in crate::coordinator::groups) struct MemberMetadata {
    pub(in crate::coordinator::groups) instance_id: Option<StrBytes>,
    pub(in crate::coordinator::groups) rack_id: Option<StrBytes>,
    pub(in crate::coordinator::groups) client_id: StrBytes,
    pub(in crate::coordinator::groups) client_host: StrBytes,
    pub(in crate::coordinator::groups) topics: TopicNames,
    /// Empty without a regular expression.
    pub(in crate::coordinator::groups) regex: StrBytes,
    pub(in crate::coordinator::groups) rebalance_timeout_ms: i32,
    pub(in crate::coordinator::groups) assignor: Option<StrBytes>,
    pub(in crate::coordinator::groups) classic: Option<ClassicMetadata>,
}

impl MemberMetadata {
    /// The estimated memory of a member with this metadata, without its ID, partitions and list
    /// of topics.
    pub(super) fn size(&self) -> usize {
        let optional = [&self.instance_id, &self.rack_id, &self.assignor]
            .into_iter()
            .flatten();
        let strings = optional.chain([&self.client_id, &self.regex]);
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        let sizes = strings.map(|text| STRING_SIZE + text.len());
        MEMBER_SIZE
            + self.topics.size_per_member()
            + sizes.chain(protocols.map(Protocol::size)).sum::<usize>()
    }
}

/// With Kafka's codes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(in crate::coordinator::groups) enum MemberState {
    #[default]
    Stable = 0,
    /// It must revoke partitions before it gets the next epoch.
    Revoking = 1,
    /// It waits for partitions that other members still have.
    Unreleased = 2,
}

/// How far a member has come towards its target assignment.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(in crate::coordinator::groups) struct Current {
    pub(in crate::coordinator::groups) epoch: i32,
    pub(in crate::coordinator::groups) previous_epoch: i32,
    pub(in crate::coordinator::groups) state: MemberState,
    pub(in crate::coordinator::groups) assigned: Partitions,
    pub(in crate::coordinator::groups) revoking: Partitions,
}

impl Current {
    /// The partitions that no other member may get.
    pub(super) fn held(&self) -> impl Iterator<Item = Partition> {
        self.assigned.iter().chain(self.revoking.iter())
    }
}

#[derive(Clone, Default, Debug)]
pub(in crate::coordinator::groups) struct ConsumerMember {
    pub(in crate::coordinator::groups) metadata: MemberMetadata,
    pub(in crate::coordinator::groups) target: Partitions,
    pub(in crate::coordinator::groups) current: Current,
    /// The epoch in which it got each partition of [`Current::held`]. This is not stored, so after
    /// loading it is empty and the current epoch applies.
    pub(in crate::coordinator::groups) assignment_epochs: Vec<i32>,
    pub(in crate::coordinator::groups) session_deadline: Monotonic,
    /// When it must have revoked its partitions or, if it is classic, sent JoinGroup or SyncGroup.
    pub(in crate::coordinator::groups) rebalance_deadline: Option<Monotonic>,
    /// From when responses repeat the assignment, until the member reports that it has it.
    pub(in crate::coordinator::groups) repeat_assignment_at: Option<Monotonic>,
}

impl ConsumerMember {
    pub(super) fn size(&self) -> usize {
        let count = self.target.len() + self.current.assigned.len() + self.current.revoking.len();
        self.metadata.size() + count * PARTITION_SIZE
    }

    pub(in crate::coordinator::groups) fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }

    /// Returns the epoch since which it holds a partition.
    pub(super) fn assignment_epoch(&self, partition: &Partition) -> Option<i32> {
        let Current {
            assigned,
            revoking,
            epoch,
            ..
        } = &self.current;
        let index = assigned.index_of(partition);
        let index = index.or_else(|| Some(assigned.len() + revoking.index_of(partition)?))?;
        Some(*self.assignment_epochs.get(index).unwrap_or(epoch))
    }

    pub(super) fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.current.state == MemberState::Stable && self.current.epoch == target_epoch
            // A target loses unsubscribed topics without a new epoch.
            && self.current.assigned.len() == self.target.len()
    }
}
