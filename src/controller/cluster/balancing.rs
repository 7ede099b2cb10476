//! Starts the balancer's moves, and ends those that are no longer wanted.
//!
//! A move is a reassignment with a reason. It adds as many replicas as it removes, and removes them
//! only when the new ones are in sync.
//!
//! **Invariant:** a reassignment without a reason is an operator's, and is never touched here.

use super::draft::{Draft, partition_name};
use super::partition_change::PartitionChange;
use super::reassignment::without;
use super::request::{ClusterReply, Rejection};
use crate::config::BalanceSettings;
use crate::controller::Controller;
use crate::controller::balance::{BrokerCondition, Conditions, Start};
use crate::metadata::MetadataImage;
use crate::types::{DirectoryId, Monotonic, MoveReason, NodeId, Release, Withdrawal};

impl Controller {
    /// Does one short step of planning. Returns whether more are pending.
    pub(crate) fn step_balancer(&mut self, now: Monotonic) -> bool {
        self.soft.balancer.step(now)
    }

    pub(super) fn describe_balance(&mut self, draft: &Draft) -> Result<ClusterReply, Rejection> {
        self.observe_conditions(draft)?;
        let view = self.soft.balancer.describe(draft.now, &self.image);
        Ok(ClusterReply::Balance(Box::new(view)))
    }

    /// Runs at the end of every tick.
    pub(super) fn balance(&mut self, draft: &mut Draft) -> Result<(), Rejection> {
        self.observe_conditions(draft)?;
        self.move_leaders_for_maintenance(draft);
        let (now, mut count) = (draft.now, 0);
        for (of, extra) in self.image.partition_extras() {
            count += usize::from(extra.is_reassigning());
            if extra.move_reason.is_some()
                && let Some(cause) = draft
                    .change(of, |it, image| self.review(now, it, image))
                    .flatten()
            {
                let name = partition_name(&self.image, of);
                draft
                    .notices
                    .push(format!("ended the move of {name}: {cause}"));
            }
        }
        let starts = self.soft.balancer.take_starts(now);
        if starts.is_empty() {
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

    fn open_directories(&self, id: NodeId) -> Vec<DirectoryId> {
        let mut open = self.uncordoned_directories(id);
        if let Some(health) = self.health(id) {
            open.retain(|it| !health.is_stalled && !health.impaired.contains(it));
        }
        open
    }

    fn start_move(&mut self, draft: &mut Draft, start: &Start) {
        let state = self.image.partition(start.of);
        let Some(state) = state.filter(|it| it.partition_epoch == start.partition_epoch) else {
            return;
        };
        let cannot_connect = |id: &NodeId| {
            self.cannot_reach(*id, state.leader) || self.cannot_reach(*id, start.target[0])
        };
        let mut active = start.target.iter().filter(|id| self.image.is_active(**id));
        if draft.has_touched(start.of) || active.any(cannot_connect) {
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

    /// Ends a move that is unwanted or cannot complete, and returns why. The partition keeps its
    /// replication factor, and as many in-sync replicas as that allows.
    fn review(
        &self,
        now: Monotonic,
        change: &mut PartitionChange,
        image: &MetadataImage,
    ) -> Option<&'static str> {
        let cause = self.objection(now, change, image)?;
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
        change.end_reassignment(kept);
        Some(cause)
    }

    fn objection(
        &self,
        now: Monotonic,
        change: &PartitionChange,
        image: &MetadataImage,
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
        } else if copying.is_empty()
            && without(&state.replicas, &extra.removing)
                .iter()
                .any(is_gone)
        {
            Some("a replica that it needs for min.insync.replicas is down")
        } else {
            None
        }
    }
}
