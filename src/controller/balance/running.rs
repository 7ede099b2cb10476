//! Checks the reassignments in progress in every round: their space, their purpose, their claim
//! to a slot, and their progress. An operator's reassignment is only reported.

use std::cmp::Reverse;

use ringlog_protocol::types::{MoveReason, NodeId, TopicIdPartition};

use super::history::History;
use super::progress::Sizes;
use super::round::Round;
use crate::cluster::without;

/// A move takes the slot of one that comes later in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Urgency {
    /// It replaces a lost replica.
    Repair,
    Needed,
    Optional,
}

/// A change to one of the balancer's moves, which applies if its partition has not changed.
#[derive(Debug)]
pub(crate) struct Revision {
    pub(crate) of: TopicIdPartition,
    pub(crate) partition_epoch: i32,
    pub(crate) verdict: Verdict,
}

#[derive(Debug)]
pub(crate) enum Verdict {
    Cancel(&'static str),
    /// The copies continue, but replace other replicas.
    Retarget {
        target: Vec<NodeId>,
        reason: MoveReason,
    },
}

#[derive(Clone, Debug)]
pub(super) struct Running {
    pub(super) of: TopicIdPartition,
    /// The partition's size in bytes, if it was reported.
    pub(super) size: Option<u64>,
    /// The new replicas, with their sizes in bytes.
    pub(super) copies: Vec<(NodeId, u64)>,
    /// `None` if it must not be cancelled.
    pub(super) urgency: Option<Urgency>,
    /// A broker for each slot that it holds.
    pub(super) slots: Vec<NodeId>,
}

impl Running {
    fn copied(&self) -> u64 {
        self.copies
            .iter()
            .fold(0, |sum, it| sum.saturating_add(it.1))
    }

    fn sizes(&self, copy: u64) -> Option<Sizes> {
        self.size.map(|source| Sizes { source, copy })
    }
}

impl Round {
    pub(super) fn urgency(
        &self,
        of: TopicIdPartition,
        reason: MoveReason,
        removed: &[NodeId],
    ) -> Urgency {
        let state = self.state(of);
        if removed.iter().any(|id| self.loss(state, *id).is_some()) {
            Urgency::Repair
        } else if reason.is_optional() {
            Urgency::Optional
        } else {
            Urgency::Needed
        }
    }

    /// Sorts the moves so that the first is the cheapest to cancel.
    pub(super) fn rank_running(&mut self) {
        let mut all = std::mem::take(&mut self.running);
        for one in &mut all {
            let extra = self.image.partition_extra(one.of);
            one.urgency = extra
                .move_reason
                .map(|it| self.urgency(one.of, it, &extra.removing));
        }
        all.sort_by_key(|it| (Reverse(it.urgency), it.copied()));
        self.running = all;
    }

    /// Revises the move at this position if necessary, lists it, and counts it against the limits.
    pub(super) fn review(&mut self, position: usize, history: &mut History) {
        self.list_running(position, history);
        let one = &self.running[position];
        let Some(urgency) = one.urgency else { return };
        let state = self.state(one.of);
        let unfinished = one
            .copies
            .iter()
            .filter(|it| Some(it.1) < one.size && !state.isr.contains(&it.0));
        let mut directories = unfinished.map(|it| state.directory_of(it.0));
        if let Some(directory) = directories.find(|it| self.exceeds_limit(*it)) {
            history.overflows.insert((one.of, directory), self.now);
            let cause = "its destination would exceed cluster.balance.disk.max.percent";
            self.revise(position, Verdict::Cancel(cause), history);
        } else if let Some(verdict) = self.turn_into_repair(one.of, urgency) {
            self.revise(position, verdict, history);
        }
    }

    /// Handles a move that would remove a replica that is in sync, and keep one that is lost. A
    /// move that already removes a lost replica only gets the repair's reason.
    fn turn_into_repair(&self, of: TopicIdPartition, urgency: Urgency) -> Option<Verdict> {
        let (state, extra) = (self.state(of), self.image.partition_extra(of));
        let original = without(&state.replicas, &extra.adding);
        let target = without(&state.replicas, &extra.removing);
        if extra.move_reason > Some(MoveReason::DeadBroker)
            && let Some(reason) = extra.removing.iter().find_map(|id| self.loss(state, *id))
        {
            return Some(Verdict::Retarget { target, reason });
        }
        let mut kept = target.iter().filter(|id| original.contains(id));
        let (lost, reason) = kept.find_map(|id| Some((id, self.loss(state, *id)?)))?;
        let live = extra.removing.iter().filter(|id| state.isr.contains(id));
        let mut targets = live.map(|live| {
            Vec::from_iter(target.iter().map(|id| if id == lost { *live } else { *id }))
        });
        match targets.find(|it| !self.racks.is_worse(&original, it)) {
            Some(target) => Some(Verdict::Retarget { target, reason }),
            None => (urgency == Urgency::Optional)
                .then_some(Verdict::Cancel("a lost replica must be rebuilt first")),
        }
    }

    /// Cancels less urgent moves so that each of `brokers` has a free slot. If that is impossible,
    /// it cancels none.
    pub(super) fn preempt(&mut self, brokers: &[NodeId], urgency: Urgency, history: &mut History) {
        let mut victims: Vec<usize> = Vec::new();
        for id in brokers {
            let held = |position: &usize| {
                self.running[*position]
                    .slots
                    .iter()
                    .filter(|it| *it == id)
                    .count()
            };
            let mut others = (0..self.running.len())
                .filter(|it| self.running[*it].urgency > Some(urgency) && held(it) > 0);
            while victims.iter().map(held).sum::<usize>() < self.missing_slots(*id) {
                let Some(victim) = others.find(|it| !victims.contains(it)) else {
                    return;
                };
                victims.push(victim);
            }
        }
        for position in victims {
            self.revise(
                position,
                Verdict::Cancel("a more urgent move needs its slot"),
                history,
            );
        }
    }

    fn revise(&mut self, position: usize, verdict: Verdict, history: &mut History) {
        let urgency = self.running[position].urgency.take();
        assert!(
            urgency.is_some(),
            "only the balancer's moves are revised, and only once"
        );
        let one = self.running[position].clone();
        let (of, state) = (one.of, self.state(one.of).clone());
        for directory in &state.directories {
            history.departures.remove(&(of, *directory));
        }
        if matches!(verdict, Verdict::Cancel(_)) {
            one.slots.iter().for_each(|id| self.schedule.free_slot(*id));
            for &(id, copied) in &one.copies {
                let directory = state.directory_of(id);
                self.discard_copy(directory, one.sizes(copied).unwrap_or_default());
                history
                    .departures
                    .insert((of, directory), (copied as f64, self.now));
            }
        }
        self.schedule.revisions.push(Revision {
            of,
            partition_epoch: state.partition_epoch,
            verdict,
        });
    }

    fn list_running(&mut self, position: usize, history: &mut History) {
        let one = self.running[position].clone();
        let (of, state) = (one.of, self.state(one.of).clone());
        let extra = self.image.partition_extra(of);
        let mut view = self.view(of, extra.move_reason);
        view.to = without(&state.replicas, &extra.removing);
        view.from = without(&state.replicas, &extra.adding);
        view.is_running = true;
        view.total_bytes = one
            .size
            .unwrap_or(0)
            .saturating_mul(one.copies.len() as u64);
        view.copied_bytes = one.copied().min(view.total_bytes);
        let copying = Vec::from_iter(one.copies.iter().filter(|it| !state.isr.contains(&it.0)));
        view.blocked_by = if state.leader < 0 {
            Some("it has no leader to copy from".to_owned())
        } else if let Some((id, _)) = copying.iter().find(|it| !self.image.is_active(it.0)) {
            Some(format!("broker {id} is down"))
        } else {
            copying
                .is_empty()
                .then(|| "too few of its replicas are in sync".to_owned())
        };
        let rates = extra
            .move_reason
            .map(|_| history.rates[&of.topic_id][of.partition as usize]);
        for &(id, copied) in copying {
            let member = &self.members[self.indexes[&id]];
            let sizes = one.sizes(copied).filter(|_| member.report.is_some());
            let stall = history.track_copy(self.now, of, id, sizes);
            let fault = stall.and_then(|_| {
                if member.has_failed(state.directory_of(id)) {
                    return Some(format!("its log directory on broker {id} has failed"));
                }
                self.disconnection(id, state.leader).or_else(|| {
                    let error = member.report.as_ref()?.copy_error(of)?;
                    Some(format!("broker {id} cannot copy it: {error}"))
                })
            });
            // A copy that keeps failing transfers nothing, so it must not hold up the others.
            if fault.is_none() {
                self.schedule.count_copy(state.leader, id, rates);
                self.running[position].slots.extend([state.leader, id]);
            }
            view.blocked_by = view
                .blocked_by
                .or(fault)
                .or(stall.map(|it| it.cause().to_owned()));
        }
        view.is_stalled = view.blocked_by.is_some();
        self.schedule.has_load_moves |= extra.move_reason == Some(MoveReason::Load);
        self.schedule.list(view);
    }
}
