//! Broker liveness: heartbeats, session expiry, fencing and controlled shutdown.

use std::time::Duration;

use ringlog_protocol::types::{NodeId, Release};
use ringlog_state::metadata::{BrokerState, ClusterRecord, MetadataRecord};

use super::draft::{Draft, all_partitions};
use super::partition_change::NO_LEADER;
use super::request::{ClusterReply, Heartbeat, Rejection};
use crate::{Controller, DirectorySpace};

/// Twice the interval between ticks. A shorter gap never counts as a pause of the controller.
const PAUSE_MIN: Duration = Duration::from_millis(500);

impl Controller {
    pub(super) fn tick(&mut self, draft: &mut Draft) -> Result<(), Rejection> {
        let settings = self.cluster_settings()?;
        let (now, timeout) = (draft.now, settings.session_timeout);
        // A paused controller received no heartbeats, which says nothing about the brokers.
        if now.since(self.soft.last_tick) > (timeout / 2).max(PAUSE_MIN) {
            for session in self.soft.sessions.values_mut() {
                session.last_contact = session.last_contact.max(now);
            }
        }
        self.soft.last_tick = now;
        let mut expired = Vec::new();
        for id in self.image.brokers().map(|broker| broker.node_id) {
            if !self.image.is_unfenced(id) || self.soft.is_live(now, id, timeout) {
                continue;
            }
            expired.push(id);
            if !self.image.broker_directories(id).is_empty() {
                let millis = timeout.as_millis();
                let notice = format!("fenced broker {id}: no heartbeat for {millis} ms");
                draft.notices.push(notice);
            }
        }
        self.set_broker_state(draft, &expired, BrokerState::Fenced)?;
        self.recover_all(draft);
        self.review_degradations(draft)?;
        if let Some(interval) = settings.rebalance_interval
            && now.since(self.soft.last_rebalance) >= interval
            && self.rebalance_leaders(draft, |_| true)
        {
            self.soft.last_rebalance = now;
        }
        self.balance(draft)
    }

    pub(super) fn fence_unreachable(
        &self,
        draft: &mut Draft,
        node_id: NodeId,
        broker_epoch: i64,
        may_be_starting: bool,
    ) -> Result<(), Rejection> {
        let is_current = self.check_broker_epoch(node_id, broker_epoch).is_ok();
        if is_current && self.image.is_unfenced(node_id) {
            let notice = format!("fenced broker {node_id}: it refuses connections");
            draft.notices.push(notice);
            if may_be_starting {
                // Fencing the members one by one would leave the first out of the ELR.
                for (of, state) in all_partitions(&self.image) {
                    if self.soft.may_all_be_down(&state.isr, node_id) {
                        draft.change(of, |change, _| change.set_isr(Vec::new()));
                    }
                }
            }
            self.set_broker_state(draft, &[node_id], BrokerState::Fenced)?;
        }
        Ok(())
    }

    pub(super) fn heartbeat(
        &mut self,
        draft: &mut Draft,
        heartbeat: Heartbeat,
    ) -> Result<ClusterReply, Rejection> {
        let (node_id, broker_epoch) = (heartbeat.node_id, heartbeat.broker_epoch);
        self.check_broker_epoch(node_id, broker_epoch)?;
        let directories = self.usable_directories(&heartbeat);
        let is_relieved = heartbeat.health.is_stalled && self.can_do_without(draft.now, node_id);
        let session = self.soft.renew(draft.now, node_id, broker_epoch);
        session.directories = Some(directories);
        session.health.clone_from(&heartbeat.health);
        session.credential.clone_from(&heartbeat.credential);
        session.is_min_isr_unset = heartbeat.is_min_isr_unset;
        session.applied_index = session.applied_index.max(heartbeat.applied_index);
        session.is_stopping |= heartbeat.wants_shutdown || heartbeat.is_stopping;

        let status = self.image.broker_status(node_id);
        let is_caught_up = status.is_some_and(|s| heartbeat.applied_index >= s.registered_at);
        session.is_starting &= !is_caught_up;
        let current = self.image.broker_state(node_id);
        let next = match current {
            _ if heartbeat.wants_fence || heartbeat.is_stopping => BrokerState::Fenced,
            BrokerState::Active | BrokerState::Fenced if is_relieved => BrokerState::Fenced,
            BrokerState::Fenced if is_caught_up && !session.is_stopping => BrokerState::Active,
            BrokerState::Active if heartbeat.wants_shutdown => BrokerState::ShuttingDown,
            unchanged => unchanged,
        };
        let shutdown_index = (next == BrokerState::ShuttingDown).then(|| {
            // If an earlier controller began the shutdown, it is in some committed entry.
            let index = draft.index.saturating_sub(u64::from(next == current));
            *session.shutdown_index.get_or_insert(index)
        });
        if next != current {
            self.set_broker_state(draft, &[node_id], next)?;
            if is_relieved {
                draft.notices.push(format!(
                    "fenced broker {node_id}: its disk or a shard has stalled"
                ));
            }
        }
        self.remove_impaired_replicas(draft, node_id, &heartbeat.health.impaired);
        self.replace_unreachable_leaders(draft, &heartbeat.health.unreachable);
        let drain = self.take_speed_reports(draft, node_id, &heartbeat.health)?;
        self.take_reports(draft, &heartbeat);
        self.record_cordon(draft, &heartbeat)?;
        self.record_unset_min_isr(draft, node_id)?;
        let balancer = &mut self.soft.balancer;
        balancer.record_health(node_id, &heartbeat.health);
        let (load_request, directory_moves) =
            balancer.exchange(draft.now, node_id, heartbeat.load.map(|it| *it));
        Ok(ClusterReply::Heartbeat {
            is_fenced: next == BrokerState::Fenced,
            should_shut_down: match shutdown_index {
                Some(index) => self.have_active_brokers_applied(draft, index),
                None => heartbeat.wants_shutdown || heartbeat.is_stopping,
            },
            load_request,
            directory_moves,
            is_auto: self.soft.balancer.settings().is_auto(),
            inflow: self.soft.balancer.inflow(node_id),
            drain,
        })
    }

    /// Returns the directories of a heartbeat that should get new partitions.
    fn usable_directories(&self, heartbeat: &Heartbeat) -> Vec<DirectorySpace> {
        let online = self.image.broker_directories(heartbeat.node_id);
        let spaces = online.iter().filter_map(|id| {
            let mut reported = heartbeat.directories.iter();
            reported.find(|space| space.directory_id == *id).copied()
        });
        let degradation = self.image.degradation(heartbeat.node_id);
        // A stalled directory cannot be measured, so its last report remains.
        let (unwell, healthy): (Vec<_>, Vec<_>) = spaces.partition(|space| {
            heartbeat.health.impaired.contains(&space.directory_id)
                || degradation.is_some_and(|it| it.covers(space.directory_id))
        });
        if healthy.is_empty() { unwell } else { healthy }
    }

    /// Stores a broker's cordoned directories, so that they stay cordoned while it is down.
    fn record_cordon(&self, draft: &mut Draft, heartbeat: &Heartbeat) -> Result<(), Rejection> {
        let node_id = heartbeat.node_id;
        let mut cordoned = self.image.broker_directories(node_id).to_vec();
        cordoned.retain(|id| heartbeat.cordoned.contains(id));
        let session = self.soft.sessions.get(&node_id);
        let is_latest = session.is_some_and(|it| it.applied_index == heartbeat.applied_index);
        // A broker that stops during startup has not applied its dynamic settings.
        if is_latest
            && !heartbeat.is_stopping
            && cordoned != self.image.cordoned_directories(node_id)
            && self.image.finalized_release() >= Release::V0_3
        {
            draft.apply(MetadataRecord::Cluster(ClusterRecord::Cordon(
                node_id, cordoned,
            )))?;
        }
        Ok(())
    }

    fn have_active_brokers_applied(&self, draft: &Draft, index: u64) -> bool {
        let ids = draft.image.brokers().map(|broker| broker.node_id);
        ids.filter(|id| draft.image.is_active(*id)).all(|id| {
            let session = self.soft.sessions.get(&id);
            session.is_some_and(|session| session.applied_index >= index)
        })
    }

    /// Changes the state of brokers, together with the ISRs and leaders that depend on it.
    fn set_broker_state(
        &self,
        draft: &mut Draft,
        ids: &[NodeId],
        state: BrokerState,
    ) -> Result<(), Rejection> {
        if ids.is_empty() {
            return Ok(());
        }
        for broker in ids.iter().filter_map(|id| self.image.broker(*id)) {
            draft.apply(MetadataRecord::Cluster(ClusterRecord::BrokerState {
                node_id: broker.node_id,
                broker_epoch: broker.broker_epoch,
                state,
            }))?;
        }
        let has_any = |list: &[NodeId]| list.iter().any(|id| ids.contains(id));
        for (of, partition) in all_partitions(&self.image) {
            let is_affected = match state {
                BrokerState::Active => {
                    partition.leader == NO_LEADER && has_any(&partition.replicas)
                }
                BrokerState::Fenced | BrokerState::ShuttingDown => has_any(&partition.isr),
            };
            if is_affected {
                draft.change(of, |_, _| ());
            }
        }
        Ok(())
    }
}
