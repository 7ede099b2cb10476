//! Takes a broker that is much slower than the others out of its ISRs, until it has recovered.
//!
//! **Invariant:** only the membership of ISRs changes. A wrong verdict costs a copy, never a
//! committed record.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_config::DegradationSettings;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, NodeId, Release};
use ringlog_state::metadata::{ClusterRecord, Degradation, MetadataRecord};

use super::draft::{Draft, all_partitions};
use super::partition_change::PartitionChange;
use super::request::{BrokerHealth, ClusterRequest, Rejection, SlowBroker};
use crate::Controller;

/// How long a degraded broker's leaders wait for it to drain them.
const DRAIN_WAIT_MAX: Duration = Duration::from_secs(1);

/// A probation doubles at most this often.
const DOUBLING_COUNT_MAX: u8 = 5;

/// A degradation within this time after the last one counts as a relapse.
const RELAPSE_TIME: Duration = Duration::from_secs(3600);

/// Soft state, by broker. A new controller starts each probation again.
#[derive(Debug, Default)]
pub(super) struct Probations {
    /// Since when a degraded broker has not been reported as slow.
    well_since: BTreeMap<NodeId, Monotonic>,
    /// Since when a degraded broker has led partitions that can do without it.
    leading_since: BTreeMap<NodeId, Monotonic>,
    /// When the last degradation ended, and its number of relapses.
    ended: BTreeMap<NodeId, (Monotonic, u8)>,
}

impl Controller {
    fn degradation_settings(&self) -> DegradationSettings {
        let mut settings = DegradationSettings::of(self.dynamic().settings());
        settings.is_enabled &= self.image.finalized_release() >= Release::V0_8;
        settings
    }

    /// Returns the reports of the active brokers.
    fn witnesses(&self) -> impl Iterator<Item = (NodeId, &BrokerHealth)> {
        let sessions = self.soft.sessions.iter();
        let active = sessions.filter(|(id, _)| self.image.is_active(**id));
        active.map(|(id, session)| (*id, &session.health))
    }

    /// Returns whether this node should give up its role before it decides on `request`, because
    /// each decision would wait for its disk or its link.
    pub fn is_too_slow_for(&self, request: &ClusterRequest) -> bool {
        let own_id = self.config.node_id;
        // Two degraded voters would hand the role back and forth.
        if self.image.degradations().any(|(id, _)| id != own_id) {
            return false;
        }
        let Some(&directory) = self.image.broker_directories(own_id).first() else {
            return false;
        };
        let is_about_self = |it: &SlowBroker| {
            it.node_id == own_id && it.directory.is_none_or(|slow| slow == directory)
        };
        // So would the two ends of a bad link.
        let is_mutual = |witness: NodeId| {
            let own = self.health(own_id).map_or(&[][..], |it| &it.slow);
            witness != own_id && own.iter().any(|it| it.node_id == witness)
        };
        let is_accused = matches!(request, ClusterRequest::Heartbeat(heartbeat)
            if heartbeat.health.slow.iter().any(is_about_self) && !is_mutual(heartbeat.node_id));
        let degradation = self.image.degradation(own_id);
        degradation.is_some_and(|it| it.covers(directory))
            || (is_accused && self.degradation_settings().is_enabled)
    }

    /// Runs at every tick: ends and begins degradations, and applies them to the ISRs.
    pub(super) fn review_degradations(&mut self, draft: &mut Draft) -> Result<(), Rejection> {
        for (id, degradation) in self.image.clone().degradations() {
            if let Some(reason) = self.reason_to_end(draft.now, id, degradation) {
                self.end_degradation(draft, id, reason)?;
            }
        }
        self.confirm_slow_brokers(draft)?;
        for id in Vec::from_iter(draft.image.degradations().map(|it| it.0)) {
            self.leave_out(draft, id, false);
            // A reassignment may have stopped needing it without any change of the partition.
            for (of, extra) in self.image.partition_extras() {
                if extra.is_reassigning() && draft.image.is_left_out(of, id) {
                    draft.change(of, |_, _| ());
                }
            }
        }
        Ok(())
    }

    /// Runs at a heartbeat. Returns the degradation whose leaders the sender must drain.
    pub(super) fn take_speed_reports(
        &mut self,
        draft: &mut Draft,
        node_id: NodeId,
        health: &BrokerHealth,
    ) -> Result<Option<Degradation>, Rejection> {
        for id in health.complaints() {
            self.soft.probations.well_since.remove(&id);
        }
        if !health.slow.is_empty() {
            self.confirm_slow_brokers(draft)?;
        }
        let Some(degradation) = draft.image.degradation(node_id).cloned() else {
            return Ok(None);
        };
        let has_leaders = self.leave_out(draft, node_id, health.has_drained);
        Ok(has_leaders.then_some(degradation))
    }

    /// Records the slow brokers that others can replace.
    fn confirm_slow_brokers(&mut self, draft: &mut Draft) -> Result<(), Rejection> {
        if !self.degradation_settings().is_enabled {
            return Ok(());
        }
        let reports = self.witnesses();
        let reports = reports.flat_map(|(id, it)| it.slow.iter().map(move |slow| (id, *slow)));
        for (witness, slow) in Vec::from_iter(reports) {
            let id = slow.node_id;
            // The two ends of a bad link blame each other.
            let is_credible = witness == id || draft.image.degradation(witness).is_none();
            let Some(degradation) = self.widened(draft, slow).filter(|_| is_credible) else {
                continue;
            };
            if !self.can_be_replaced(draft, id, &degradation) || self.is_needed(draft.now, id) {
                continue;
            }
            let record = ClusterRecord::Degradation(id, Some(degradation));
            draft.apply(MetadataRecord::Cluster(record))?;
            draft.notices.push(format!(
                "broker {id} is degraded, and leaves the ISRs that can do without it: broker \
                 {witness} waited for commits, and found that {slow}"
            ));
            self.leave_out(draft, id, false);
        }
        Ok(())
    }

    /// Returns a broker's degradation with this report, unless it already covers that.
    fn widened(&self, draft: &Draft, slow: SlowBroker) -> Option<Degradation> {
        let id = slow.node_id;
        let online = draft.image.broker_directories(id);
        if !draft.image.is_active(id) || slow.directory.is_some_and(|it| !online.contains(&it)) {
            return None;
        }
        let mut degradation = match draft.image.degradation(id) {
            Some(known) if known.directories.is_empty() => return None,
            Some(known) if slow.directory.is_some_and(|it| known.covers(it)) => return None,
            Some(known) => known.clone(),
            None => {
                let ended = self.soft.probations.ended.get(&id);
                let recent = ended.filter(|(at, _)| draft.now.since(*at) < RELAPSE_TIME);
                Degradation {
                    relapse_count: recent.map_or(0, |it| it.1.saturating_add(1)),
                    ..Degradation::default()
                }
            }
        };
        degradation.directories.extend(slow.directory);
        if slow.directory.is_none() || online.iter().all(|it| degradation.covers(*it)) {
            degradation.directories.clear();
        }
        Some(degradation)
    }

    fn can_be_replaced(&self, draft: &Draft, id: NodeId, degradation: &Degradation) -> bool {
        all_partitions(&self.image).any(|(of, state)| {
            state.isr.contains(&id)
                && degradation.covers(state.directory_of(id))
                && draft.image.can_spare(of, id)
                && PartitionChange::new(&self.image, of)
                    .is_some_and(|it| self.has_substitutes(draft.now, &it, id))
        })
    }

    /// Returns whether an impaired member of an ISR cannot be replaced without this broker.
    fn is_needed(&self, now: Monotonic, id: NodeId) -> bool {
        let impaired = self
            .witnesses()
            .filter(|it| it.0 != id && it.1.is_impaired());
        let mut impaired = impaired.map(|(other, health)| {
            let shared = all_partitions(&self.image).filter(move |(_, state)| {
                state.replicas.contains(&id)
                    && state.isr.contains(&other)
                    && (health.is_stalled || health.impaired.contains(&state.directory_of(other)))
            });
            (other, shared)
        });
        impaired.any(|(other, shared)| {
            let mut changes = shared.filter_map(|(of, _)| PartitionChange::new(&self.image, of));
            changes.any(|mut change| {
                change.state.isr.retain(|it| *it != id);
                !self.has_substitutes(now, &change, other)
            })
        })
    }

    fn reason_to_end(
        &mut self,
        now: Monotonic,
        id: NodeId,
        degradation: &Degradation,
    ) -> Option<&'static str> {
        if degradation.is_manual {
            return None;
        }
        let settings = self.degradation_settings();
        if !settings.is_enabled {
            return Some("cluster.degradation.enable is off");
        }
        if self.is_needed(now, id) {
            return Some("it must replace an impaired broker");
        }
        let is_blamed = |it: &BrokerHealth| it.complaints().any(|other| other == id);
        if !self.image.is_active(id) || self.witnesses().any(|it| is_blamed(it.1)) {
            self.soft.probations.well_since.remove(&id);
            return None;
        }
        let well_since = *self.soft.probations.well_since.entry(id).or_insert(now);
        let factor = 1 << degradation.relapse_count.min(DOUBLING_COUNT_MAX);
        (now.since(well_since) >= settings.probation * factor).then_some("it has kept up")
    }

    pub(super) fn end_degradation(
        &mut self,
        draft: &mut Draft,
        id: NodeId,
        reason: &str,
    ) -> Result<(), Rejection> {
        let Some(degradation) = draft.image.degradation(id) else {
            return Ok(());
        };
        let probations = &mut self.soft.probations;
        probations.well_since.remove(&id);
        probations.leading_since.remove(&id);
        if !degradation.is_manual {
            let ended = (draft.now, degradation.relapse_count);
            probations.ended.insert(id, ended);
        }
        let notice = format!("broker {id} is no longer degraded: {reason}");
        draft.notices.push(notice);
        draft.apply(MetadataRecord::Cluster(ClusterRecord::Degradation(
            id, None,
        )))
    }

    /// Takes an operator's order.
    pub(super) fn degrade(
        &mut self,
        draft: &mut Draft,
        id: NodeId,
        is_cancelled: bool,
    ) -> Result<(), Rejection> {
        self.cluster_settings()?;
        if self.image.broker(id).is_none() {
            return Err(Rejection::not_registered(id));
        }
        let finalized = self.image.check_finalized(Release::V0_8, "A degradation");
        finalized.map_err(|message| Rejection(KafkaErrorCode::UNSUPPORTED_VERSION, message))?;
        if is_cancelled {
            return self.end_degradation(draft, id, "an operator has cancelled that");
        }
        if self.image.degradation(id).is_some_and(|it| it.is_manual) {
            return Ok(());
        }
        let degradation = Degradation {
            is_manual: true,
            ..Degradation::default()
        };
        let record = ClusterRecord::Degradation(id, Some(degradation));
        draft.apply(MetadataRecord::Cluster(record))?;
        let notice = format!("broker {id} is degraded by an operator's order");
        draft.notices.push(notice);
        self.leave_out(draft, id, false);
        Ok(())
    }

    /// Removes a degraded broker from the ISRs that can do without it. Its leaders move once it has
    /// drained them, or has had the time for it. Returns whether any still wait for that.
    fn leave_out(&mut self, draft: &mut Draft, id: NodeId, has_drained: bool) -> bool {
        let now = draft.now;
        let since = self.soft.probations.leading_since.remove(&id);
        let since = since.unwrap_or(now);
        let may_move_leaders = has_drained || now.since(since) >= DRAIN_WAIT_MAX;
        let mut has_leaders = false;
        for (of, state) in all_partitions(&self.image) {
            // The rule reads the ISR from the image, which lacks the draft's changes.
            if !state.isr.contains(&id) || draft.has_touched(of) || !draft.image.is_left_out(of, id)
            {
                continue;
            }
            let change = PartitionChange::new(&self.image, of);
            if !change.is_some_and(|it| self.has_substitutes(now, &it, id)) {
                continue;
            }
            if state.leader == id && !may_move_leaders {
                has_leaders = true;
                continue;
            }
            let others = state.isr.iter().copied().filter(|it| *it != id);
            draft.change(of, |change, _| change.set_isr(others.collect()));
        }
        if has_leaders {
            self.soft.probations.leading_since.insert(id, since);
        }
        has_leaders
    }
}
