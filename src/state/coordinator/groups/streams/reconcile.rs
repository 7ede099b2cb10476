//! Moves a member towards its target: it revokes tasks first, then gets those that are released.
//!
//! A task that only changes its role stays with the member, which therefore keeps its state open.

use ringlog_protocol::StrBytes;

use super::group::StreamsGroup;
use super::member::{Current, MemberState, Role, Tasks};
use crate::coordinator::groups::context::Context;

/// Whether a member may still run a task that it must revoke. `owned` is what it reported, if
/// anything. After a lost response, it can have the task in an earlier role.
fn must_revoke(current: &Current, owned: Option<&Tasks>) -> bool {
    current.revoking.keys().any(|task| {
        owned.is_none_or(|it| it.contains_key(task) && it.get(task) != current.assigned.get(task))
    })
}

impl StreamsGroup {
    pub(super) fn reconcile(
        &mut self,
        context: &mut Context<'_>,
        id: &StrBytes,
        owned: Option<&Tasks>,
    ) {
        let member = &self.members[id];
        let current = &member.current;
        if current.is_reconciled_to(self.target_epoch) || must_revoke(current, owned) {
            return;
        }
        context.output.add_work(self.held_count());
        let available = self.available_tasks(id);
        let mut next = Current {
            previous_epoch: current.epoch,
            ..Current::default()
        };
        for (task, &role) in &current.assigned {
            let kept = match member.target.get(task) {
                // A standby keeps running until it can be promoted.
                Some(Role::Active) => Some(role),
                _ => available.get(task).copied(),
            };
            next.assigned.extend(kept.map(|it| (task.clone(), it)));
            if kept.is_none() || (role == Role::Active && kept != Some(role)) {
                next.revoking.insert(task.clone(), role);
            }
        }
        if must_revoke(&next, owned) {
            let has_revoked = current.state == MemberState::Revoking;
            next.epoch = current
                .epoch
                .saturating_add(has_revoked.into())
                .min(self.target_epoch);
            next.state = MemberState::Revoking;
        } else {
            next.epoch = self.target_epoch;
            if available.len() < member.target.len() {
                next.state = MemberState::Waiting;
            }
            next.revoking.clear();
            next.assigned.extend(available);
        }
        let since = next.active().map(|task| {
            let was_active = current.assigned.get(task) == Some(&Role::Active);
            (
                task.clone(),
                if was_active {
                    current.active_since[task]
                } else {
                    next.epoch
                },
            )
        });
        next.active_since = since.collect();
        self.set_current(context, id, next);
    }

    /// Returns the number of tasks that all members hold, in any role.
    pub(super) fn held_count(&self) -> usize {
        let currents = self.members.values().map(|member| &member.current);
        currents
            .map(|it| it.assigned.len() + it.revoking.len())
            .sum()
    }

    /// Returns the part of a member's target that it has already, or that no other member blocks.
    fn available_tasks(&self, id: &StrBytes) -> Tasks {
        let member = &self.members[id];
        let (mut available, mut wanted): (Tasks, Tasks) = (member.target.clone().into_iter())
            .partition(|(task, role)| member.current.assigned.get(task) == Some(role));
        for (_, other) in self.members.iter().filter(|(other, _)| *other != id) {
            if wanted.is_empty() {
                break;
            }
            let is_same_process = other.metadata.process_id == member.metadata.process_id;
            for (task, role) in other.current.held() {
                if is_same_process || (*role == Role::Active && wanted.get(task) == Some(role)) {
                    wanted.remove(task);
                }
            }
        }
        available.append(&mut wanted);
        available
    }
}
