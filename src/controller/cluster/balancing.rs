//! Starts the balancer's moves, and ends those that are no longer wanted.
//!
//! A move is a reassignment with a reason. It adds as many replicas as it removes, and removes them
//! only when the new ones are in sync.
//!
//! **Invariant:** a reassignment without a reason is an operator's, and is never touched here.

use ringlog_config::BalanceSettings;
use ringlog_protocol::balance::BalanceView;
use ringlog_protocol::types::{
    DirectoryId, Monotonic, MoveReason, NodeId, Release, TopicIdPartition, Withdrawal,
};
use ringlog_state::metadata::MetadataImage;

use super::draft::{Draft, partition_name};
use super::partition_change::PartitionChange;
use super::reassignment::without;
use super::request::{ClusterReply, Rejection};
use crate::Controller;
use crate::balance::racks::Racks;
use crate::balance::{BrokerCondition, Conditions, Revision, Start, Verdict};

impl Controller {
    /// Does one short step of planning. Returns whether more are pending.
    pub fn step_balancer(&mut self, now: Monotonic) -> bool {
        self.soft.balancer.step(now)
    }

    /// Returns only the totals of the balancer's latest plan.
    pub fn balance_totals(&self) -> BalanceView {
        self.soft.balancer.totals()
    }

    pub(super) fn describe_balance(&mut self, draft: &Draft) -> Result<ClusterReply, Rejection> {
        self.observe_conditions(draft)?;
        let mut view = self.soft.balancer.describe(draft.now, &self.image);
        self.describe_lags(&mut view);
        Ok(ClusterReply::Balance(Box::new(view)))
    }

    /// Runs at the end of every tick.
    pub(super) fn balance(&mut self, draft: &mut Draft) -> Result<(), Rejection> {
        self.observe_conditions(draft)?;
        self.move_leaders_for_maintenance(draft);
        let (now, mut count) = (draft.now, 0);
        let (racks, revisions) = (
            Racks::of(&draft.image),
            self.soft.balancer.take_revisions(now),
        );
        for revision in &revisions {
            self.revise_move(draft, &racks, revision);
        }
        for (of, extra) in self.image.partition_extras() {
            count += usize::from(extra.is_reassigning());
            if extra.move_reason.is_some()
                && let Some(Some(cause)) =
                    draft.change(of, |it, image| self.objection(now, it, image, &racks))
            {
                self.end_move(draft, &racks, of, cause);
            }
        }
        let starts = self.soft.balancer.take_starts(now);
        if starts.is_empty() && revisions.is_empty() {
            self.soft.balancer.plan_if_due(now, &self.image, count);
        }
        for start in starts {
            self.start_move(draft, &start);
        }
        draft.notices.extend(self.soft.balancer.take_notice());
        Ok(())
    }

    fn observe_conditions(&mut self, draft: &Draft) -> Result<(), Rejection> {
        let (image, timeout) = (&draft.image, self.cluster_settings()?.session_timeout);
        let brokers = image.brokers().map(|broker| BrokerCondition {
            id: broker.node_id,
            broker_epoch: broker.broker_epoch,
            rack: broker.rack.clone(),
            is_active: image.is_active(broker.node_id),
            withdrawal: image.withdrawal(broker.node_id),
            is_degraded: image.degradation(broker.node_id).is_some(),
            working: self.working_directories(broker.node_id),
            open: self.open_directories(broker.node_id),
        });
        let conditions = Conditions {
            settings: BalanceSettings::of(self.dynamic().settings()),
            is_finalized: image.finalized_release() >= Release::V0_4,
            brokers: brokers.collect(),
        };
        self.soft.balancer.observe(draft.now, conditions, timeout);
        Ok(())
    }

    fn working_directories(&self, id: NodeId) -> Vec<DirectoryId> {
        let mut working = self.image.broker_directories(id).to_vec();
        working.retain(|it| {
            self.health(id)
                .is_none_or(|health| !health.failed.contains(it))
        });
        working
    }

    fn open_directories(&self, id: NodeId) -> Vec<DirectoryId> {
        let mut open = self.uncordoned_directories(id);
        if let Some(health) = self.health(id) {
            open.retain(|it| {
                !health.is_stalled && !health.impaired.contains(it) && !health.failed.contains(it)
            });
        }
        if let Some(degradation) = self.image.degradation(id) {
            open.retain(|it| !degradation.covers(*it));
        }
        open
    }

    fn start_move(&mut self, draft: &mut Draft, start: &Start) {
        let state = self.image.partition(start.of);
        let Some(state) = state.filter(|it| it.partition_epoch == start.partition_epoch) else {
            return;
        };
        if draft.has_touched(start.of) {
            return;
        }
        assert_eq!(start.target.len(), state.replicas.len());
        draft.change(start.of, |change, image| {
            assert!(!change.extra.is_reassigning());
            change.start_reassignment(start.target.clone(), |id| {
                let added = start.added.iter().find(|it| it.0 == id);
                added.expect("each new replica has a directory").1
            });
            if start.added.is_empty() {
                change.elect_preferred(image);
            } else {
                change.extra.move_reason = Some(start.reason);
            }
        });
        draft.notices.push(format!(
            "moving {} from {:?} to {:?} (reason: {})",
            partition_name(&self.image, start.of),
            state.replicas,
            start.target,
            start.reason.name()
        ));
        self.soft.balancer.record_start(draft.now, start);
    }

    fn revise_move(&self, draft: &mut Draft, racks: &Racks, revision: &Revision) {
        let of = revision.of;
        let epoch = self.image.partition(of).map(|it| it.partition_epoch);
        if epoch != Some(revision.partition_epoch) || draft.has_touched(of) {
            return;
        }
        assert!(self.image.partition_extra(of).move_reason.is_some());
        match &revision.verdict {
            Verdict::Cancel(cause) => self.end_move(draft, racks, of, cause),
            Verdict::Retarget { target, reason } => {
                draft.change(of, |change, _| {
                    change
                        .start_reassignment(target.clone(), |_| unreachable!("it adds no replica"));
                    change.extra.move_reason = Some(*reason);
                });
                let name = partition_name(&self.image, of);
                draft.notices.push(format!(
                    "changed the move of {name} to {target:?}, to replace a lost replica"
                ));
            }
        }
    }

    /// Ends a move, unless that would do harm.
    fn end_move(&self, draft: &mut Draft, racks: &Racks, of: TopicIdPartition, cause: &str) {
        let ended = draft.change(of, |change, image| {
            let kept = self.replicas_to_keep(change, image, racks);
            kept.map(|it| change.end_reassignment(it))
        });
        if ended.flatten().is_some() {
            let name = partition_name(&self.image, of);
            draft
                .notices
                .push(format!("ended the move of {name}: {cause}"));
        }
    }

    fn breaks_rack_rule(&self, change: &PartitionChange, racks: &Racks, target: &[NodeId]) -> bool {
        let original = without(&change.state.replicas, &change.extra.adding);
        !self.soft.balancer.settings().may_share_racks && racks.is_worse(&original, target)
    }

    /// Returns the replicas after a move that ends early, or `None` if it must go on. The partition
    /// keeps its replication factor and its racks, and as many in-sync replicas as those allow.
    fn replicas_to_keep(
        &self,
        change: &PartitionChange,
        image: &MetadataImage,
        racks: &Racks,
    ) -> Option<Vec<NodeId>> {
        change.extra.move_reason?;
        // Without a leader, any replica may have the only complete log.
        if change.state.leader < 0 {
            return None;
        }
        let (state, extra) = (&change.state, &change.extra);
        let mut kept = state.replicas.clone();
        kept.sort_by_key(|id| {
            let has_records = change.candidates().any(|it| it == *id);
            (
                !state.isr.contains(id),
                !has_records,
                extra.adding.contains(id),
                *id != state.leader,
            )
        });
        kept.truncate(state.replicas.len() - extra.adding.len());
        if !self.breaks_rack_rule(change, racks, &kept) {
            return Some(kept);
        }
        let original = without(&state.replicas, &extra.adding);
        let is_harmless = change.harm_of_reverting(image, &original).is_none()
            && extra.elr.iter().all(|id| original.contains(id));
        is_harmless.then_some(original)
    }

    /// Returns why a move is unwanted or cannot complete.
    fn objection(
        &self,
        now: Monotonic,
        change: &PartitionChange,
        image: &MetadataImage,
        racks: &Racks,
    ) -> Option<&'static str> {
        let (balancer, state, extra) = (&self.soft.balancer, &change.state, &change.extra);
        let settings = balancer.settings();
        let is_draining = |id: &NodeId| image.withdrawal(*id) == Some(Withdrawal::Drain);
        let is_gone = |id: &NodeId| {
            let patience = settings.window.min(settings.dead_after);
            balancer.down_for(now, *id).is_none_or(|it| it >= patience)
        };
        let is_closed = |id: &NodeId| {
            is_draining(id)
                || !self
                    .open_directories(*id)
                    .contains(&state.directory_of(*id))
        };
        let copying = without(&extra.adding, &state.isr);
        let target = without(&state.replicas, &extra.removing);
        // Unregistering a broker ends its drain, but its replicas must still move.
        let is_leaving = |id: &NodeId| is_draining(id) || image.broker(*id).is_none();
        let is_drain = extra.move_reason? == MoveReason::Drain;
        if is_drain && !state.replicas.iter().any(is_leaving) {
            Some("the drain was cancelled")
        } else if !is_drain && !settings.is_auto() {
            Some("the mode is no longer auto")
        } else if copying.iter().any(is_gone) {
            Some("its destination is down")
        } else if copying.iter().any(is_closed) {
            Some("its destination is draining, cordoned, full or offline")
        } else if copying
            .iter()
            .any(|id| self.cannot_reach(state.leader, *id))
        {
            Some("its leader cannot connect to its destination")
        } else if self.breaks_rack_rule(change, racks, &target) {
            Some("it would put replicas into one rack")
        } else if copying.is_empty() && target.iter().any(is_gone) {
            Some("a replica that it would keep is down")
        } else {
            None
        }
    }
}
