//! Which replicas of a degraded broker stay out of their ISRs. Leaders and the controller apply the
//! same rule, so a replica may return as soon as its leader sees that the ISR needs it.

use ringlog_protocol::types::{NodeId, TopicIdPartition};

use super::MetadataImage;
use crate::metadata::{Degradation, PartitionImage};

/// No ISR gives up a slow replica for a single copy, whatever its min ISR.
const REMAINING_COUNT_MIN: usize = 2;

impl MetadataImage {
    pub fn degradation(&self, id: NodeId) -> Option<&Degradation> {
        self.degradations.get(&id)
    }

    pub fn degradations(&self) -> impl Iterator<Item = (NodeId, &Degradation)> {
        self.degradations.iter().map(|(id, it)| (*id, it))
    }

    /// Returns whether a broker's replica of this partition is in a degraded log directory.
    pub fn is_degraded(&self, state: &PartitionImage, id: NodeId) -> bool {
        let degradation = self.degradation(id);
        degradation.is_some_and(|it| it.covers(state.directory_of(id)))
    }

    /// Returns whether a replica is degraded and running. Outside the ISR, it is then neither new
    /// nor lost.
    pub fn copies_while_degraded(&self, state: &PartitionImage, id: NodeId) -> bool {
        self.is_degraded(state, id)
            && self.is_active(id)
            && !self.is_directory_offline(id, state.directory_of(id))
    }

    /// Returns whether a partition can do without this broker in its ISR, both now and when its
    /// reassignment has ended.
    pub fn can_spare(&self, of: TopicIdPartition, id: NodeId) -> bool {
        let (Some(state), extra) = (self.partition(of), self.partition_extra(of)) else {
            return false;
        };
        // A reassignment ends only when its new replicas have joined.
        if !state.replicas.contains(&id) || extra.adding.contains(&id) {
            return false;
        }
        let factor = self.replication_factor(of);
        if !self.suffice_without(of, id, state.isr.clone(), factor) {
            return false;
        }
        if !extra.is_reassigning() || extra.removing.contains(&id) {
            return true;
        }
        let mut target = state.replicas.clone();
        target.retain(|it| !extra.removing.contains(it));
        let factor = target.len();
        target.retain(|it| state.isr.contains(it) || extra.adding.contains(it));
        self.suffice_without(of, id, target, factor)
    }

    /// Returns whether an ISR of `members` keeps enough healthy ones, and more than one rack,
    /// without broker `id`. A broker in maintenance does not count, because it is about to stop.
    pub fn suffice_without(
        &self,
        of: TopicIdPartition,
        id: NodeId,
        members: Vec<NodeId>,
        replication_factor: usize,
    ) -> bool {
        let Some(state) = self.partition(of) else {
            return false;
        };
        let mut others = members;
        others
            .retain(|&it| it != id && !self.is_degraded(state, it) && !self.is_in_maintenance(it));
        // Each of them may lead, and then applies its own setting.
        let min_isr = self.highest_min_isr(&others, of.topic_id, replication_factor);
        if others.len() < min_isr.max(REMAINING_COUNT_MIN) {
            return false;
        }
        let rack = |id: NodeId| self.broker(id).and_then(|it| it.rack.as_deref());
        let has_one_rack = others.iter().all(|&it| rack(it) == rack(others[0]));
        !has_one_rack || rack(id) == rack(others[0])
    }

    /// Returns whether a replica outside the ISR copies without a throttle. Throttles are sized for
    /// new copies, so they would keep a degraded replica behind. Nor may they prolong an outage.
    pub fn is_exempt_from_throttles(&self, of: TopicIdPartition, id: NodeId) -> bool {
        let (Some(state), extra) = (self.partition(of), self.partition_extra(of)) else {
            return false;
        };
        if !extra.adding.contains(&id) {
            return self.is_degraded(state, id) || self.is_under_min_isr(of);
        }
        // A new copy would compete with the replicas that lack less.
        let can_serve = |it: &&NodeId| {
            state.isr.contains(it) || (!extra.adding.contains(it) && self.is_active(**it))
        };
        let factor = self.replication_factor(of);
        let min_isr = self.highest_min_isr(&state.replicas, of.topic_id, factor);
        state.replicas.iter().filter(can_serve).count() < min_isr
    }

    /// Returns whether a replica leaves the ISR, or may not join it, because it is degraded.
    pub fn is_left_out(&self, of: TopicIdPartition, id: NodeId) -> bool {
        !self.degradations.is_empty()
            && self
                .partition(of)
                .is_some_and(|it| self.is_degraded(it, id))
            && self.can_spare(of, id)
    }
}
