//! Which replicas of a degraded broker stay out of their ISRs. Leaders and the controller apply the
//! same rule, so a replica may return as soon as its leader sees that the ISR needs it.

use ringlog_base::types::{NodeId, TopicIdPartition};

use super::MetadataImage;
use crate::metadata::{Degradation, PartitionImage};

/// No ISR gives up a slow replica for a single copy, whatever its min ISR.
const REMAINING_COUNT_MIN: usize = 2;

impl MetadataImage {
    #[doc(hidden)]
    pub fn degradation(&self, id: NodeId) -> Option<&Degradation> {
        self.degradations.get(&id)
    }

    #[doc(hidden)]
    pub fn degradations(&self) -> impl Iterator<Item = (NodeId, &Degradation)> {
        self.degradations.iter().map(|(id, it)| (*id, it))
    }

    /// Returns whether a broker's replica of this partition is in a degraded log directory.
    #[doc(hidden)]
    pub fn is_degraded(&self, state: &PartitionImage, id: NodeId) -> bool {
        let degradation = self.degradation(id);
        degradation.is_some_and(|it| it.covers(state.directory_of(id)))
    }

    /// Returns whether the ISR keeps enough healthy members, and more than one rack, without this
    /// broker. A broker in maintenance does not count, because it is about to stop.
    #[doc(hidden)]
    pub fn can_spare(&self, of: TopicIdPartition, id: NodeId) -> bool {
        let Some(state) = self.partition(of) else {
            return false;
        };
        // A reassignment ends only when its new replicas have joined.
        if !state.replicas.contains(&id) || self.partition_extra(of).adding.contains(&id) {
            return false;
        }
        let mut others = state.isr.clone();
        others
            .retain(|&it| it != id && !self.is_degraded(state, it) && !self.is_in_maintenance(it));
        // Each of them may lead, and then applies its own default.
        let min_isrs = others
            .iter()
            .map(|&it| self.configured_min_isr(of.topic_id, &[it]));
        if others.len() < min_isrs.fold(REMAINING_COUNT_MIN, usize::max) {
            return false;
        }
        let rack = |id: NodeId| self.broker(id).and_then(|it| it.rack.as_deref());
        let has_one_rack = others.iter().all(|&it| rack(it) == rack(others[0]));
        !has_one_rack || rack(id) == rack(others[0])
    }

    /// Returns whether a replica leaves the ISR, or may not join it, because it is degraded.
    #[doc(hidden)]
    pub fn is_left_out(&self, of: TopicIdPartition, id: NodeId) -> bool {
        !self.degradations.is_empty()
            && self
                .partition(of)
                .is_some_and(|it| self.is_degraded(it, id))
            && self.can_spare(of, id)
    }
}
