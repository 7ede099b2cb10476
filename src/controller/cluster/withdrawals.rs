//! Starts and ends drains and maintenance, and keeps leaders off brokers in maintenance.

use ringlog_protocol::balance::WithdrawalChange;
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Release, Withdrawal};
use ringlog_state::metadata::{ClusterRecord, MetadataImage, MetadataRecord, PartitionImage};

use super::draft::{Draft, all_partitions};
use super::elections::REBALANCE_ELECTIONS_MAX;
use super::request::Rejection;
use crate::Controller;

impl Controller {
    pub(super) fn withdraw(
        &mut self,
        draft: &mut Draft,
        change: WithdrawalChange,
    ) -> Result<(), Rejection> {
        self.cluster_settings()?;
        let (node_id, withdrawal) = (change.node_id, change.withdrawal);
        if self.image.broker(node_id).is_none() {
            return Err(Rejection::not_registered(node_id));
        }
        let finalized = self
            .image
            .check_finalized(Release::V0_4, "A drain or maintenance");
        finalized.map_err(|message| Rejection(KafkaErrorCode::UNSUPPORTED_VERSION, message))?;
        let current = self.image.withdrawal(node_id);
        if let Some(other) = current.filter(|it| *it != withdrawal).map(Withdrawal::name) {
            return Err(Rejection::invalid(format!(
                "The {other} of broker {node_id} is in effect. End it with `ringlog cluster \
                 {other} {node_id} --cancel`."
            )));
        }
        let wanted = (!change.is_cancelled).then_some(withdrawal);
        if wanted == current {
            return Ok(());
        }
        draft.apply(MetadataRecord::Cluster(ClusterRecord::Withdrawal(
            node_id, wanted,
        )))?;
        let verb = if change.is_cancelled {
            "ended"
        } else {
            "started"
        };
        draft.notices.push(format!(
            "{verb} the {} of broker {node_id}",
            withdrawal.name()
        ));
        if current == Some(Withdrawal::Maintenance) {
            self.soft.returning.insert(node_id);
        }
        self.move_leaders_for_maintenance(draft);
        Ok(())
    }

    /// Returns whether a replica may take over from a leader that works.
    pub(super) fn can_lead(
        &self,
        image: &MetadataImage,
        state: &PartitionImage,
        id: NodeId,
    ) -> bool {
        state.isr.contains(&id)
            && !image.is_in_maintenance(id)
            && !state.isr.iter().any(|from| self.cannot_reach(*from, id))
    }

    /// Returns leaders to brokers whose maintenance has ended, and takes them from brokers in
    /// maintenance. Those keep the partitions that no other broker can lead.
    pub(super) fn move_leaders_for_maintenance(&mut self, draft: &mut Draft) {
        let returning = &self.soft.returning;
        if !returning.is_empty() && self.rebalance_leaders(draft, |id| returning.contains(&id)) {
            self.soft.returning.clear();
        }
        let ids = draft.image.brokers().map(|broker| broker.node_id);
        let ids = ids.filter(|id| draft.image.is_in_maintenance(*id) && draft.image.is_active(*id));
        let ids: Vec<NodeId> = ids.collect();
        if ids.is_empty() {
            return;
        }
        let led = all_partitions(&self.image);
        let led = led.filter(|(of, state)| ids.contains(&state.leader) && !draft.has_touched(*of));
        let elections = led.filter_map(|(of, state)| {
            let replicas = state.replicas.iter().copied();
            let able = replicas.filter(|id| self.can_lead(&draft.image, state, *id));
            Some((
                of,
                able.min_by_key(|id| draft.image.is_degraded(state, *id))?,
            ))
        });
        for (of, leader) in Vec::from_iter(elections.take(REBALANCE_ELECTIONS_MAX)) {
            draft.change(of, |change, _| change.state.leader = leader);
        }
    }
}
