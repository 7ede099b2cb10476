//! Moves one member towards its target assignment.

use ringlog_protocol::StrBytes;

use super::group::ConsumerGroup;
use super::member::{ConsumerMember, Current, MemberState};
use super::partitions::Partitions;
use crate::coordinator::groups::context::Context;

/// Whether a member may still consume any of these partitions. `owned` is what it has reported in
/// this request, if anything.
fn owns_any(owned: Option<&Partitions>, partitions: &Partitions) -> bool {
    match owned {
        None => !partitions.is_empty(),
        Some(owned) => partitions
            .iter()
            .any(|partition| owned.contains(&partition)),
    }
}

impl ConsumerGroup {
    pub(super) fn reconcile(
        &mut self,
        context: &mut Context<'_>,
        id: &StrBytes,
        owned: Option<&Partitions>,
    ) {
        let member = &self.members[id];
        if member.is_reconciled_to(self.target_epoch) || owns_any(owned, &member.current.revoking) {
            return;
        }
        context
            .output
            .add_work(member.target.len() + member.current.assigned.len());
        let next = self.next_assignment(member, owned);
        let timeout_ms = member.metadata.rebalance_timeout_ms;
        let is_revoking = next.state == MemberState::Revoking;
        self.set_current(context, id, next);
        self.member_mut(id).rebalance_deadline = is_revoking.then(|| context.deadline(timeout_ms));
    }

    fn next_assignment(&self, member: &ConsumerMember, owned: Option<&Partitions>) -> Current {
        let current = &member.current;
        let revoking = current.assigned.without(&member.target);
        let kept = current.assigned.without(&revoking);
        if owns_any(owned, &revoking) {
            // A second revocation in a row gets a new epoch, which fences requests of the first.
            let has_revoked = current.state == MemberState::Revoking;
            return Current {
                epoch: (current.epoch + i32::from(has_revoked)).min(self.target_epoch),
                previous_epoch: current.epoch,
                state: MemberState::Revoking,
                assigned: kept,
                revoking,
            };
        }
        let missing = member.target.without(&kept);
        let free = missing
            .iter()
            .filter(|partition| !self.held.contains(partition));
        let assigned: Partitions = kept.iter().chain(free).collect();
        Current {
            epoch: self.target_epoch,
            previous_epoch: current.epoch,
            state: if assigned.len() == member.target.len() {
                MemberState::Stable
            } else {
                MemberState::Unreleased
            },
            assigned,
            revoking: Partitions::default(),
        }
    }

    /// Whether another member still holds a partition of this member's target.
    pub(super) fn waits_for_others(&self, member: &ConsumerMember) -> bool {
        let missing = member.target.without(&member.current.assigned);
        missing
            .iter()
            .any(|partition| self.held.contains(&partition))
    }
}
