//! Moves partitions away from brokers that send heartbeats but cannot replicate.
//!
//! **Invariant:** a replica loses its place only to enough others to commit without it.

use super::draft::{Draft, all_partitions};
use super::partition_change::PartitionChange;
use super::request::BrokerHealth;
use crate::controller::Controller;
use crate::metadata::MetadataImage;
use crate::types::NodeId;

/// One follower alone cannot tell whether it or its leader is cut off.
const CUT_OFF_FOLLOWERS_MIN: usize = 2;

impl Controller {
    fn health(&self, node_id: NodeId) -> Option<&BrokerHealth> {
        Some(&self.soft.sessions.get(&node_id)?.health)
    }

    pub(super) fn cannot_reach(&self, from: NodeId, to: NodeId) -> bool {
        self.health(from)
            .is_some_and(|it| it.unreachable.contains(&to))
    }

    /// Gives the partitions of `leaders` to their followers, where none of those can connect.
    pub(super) fn replace_unreachable_leaders(&self, draft: &mut Draft, leaders: &[NodeId]) {
        for &leader in leaders {
            let mut count = 0;
            for (of, _) in all_partitions(&self.image).filter(|(_, it)| it.leader == leader) {
                draft.change(of, |change, image| {
                    if let Some(isr) = self.cut_off_successors(change, image) {
                        change.set_isr(isr);
                        count += 1;
                    }
                });
            }
            if count > 0 {
                draft.notices.push(format!(
                    "moved the leadership of {count} partitions away from broker {leader}: its \
                     followers cannot connect to it"
                ));
            }
        }
    }

    /// Returns the ISR that replaces an unreachable leader.
    fn cut_off_successors(
        &self,
        change: &PartitionChange,
        image: &MetadataImage,
    ) -> Option<Vec<NodeId>> {
        let state = &change.state;
        let mut side = state.replicas.clone();
        side.retain(|id| image.is_active(*id) && self.cannot_reach(*id, state.leader));
        let is_connected = |from: &NodeId| !side.iter().any(|to| self.cannot_reach(*from, *to));
        if side.len() < change.min_isr(image).max(CUT_OFF_FOLLOWERS_MIN)
            || !side.iter().all(is_connected)
            || state
                .isr
                .iter()
                .any(|id| *id != state.leader && !side.contains(id))
        {
            return None;
        }
        // The leader may already have removed them for lagging.
        let is_eligible = |id: &NodeId| {
            change.extra.elr.contains(id) && self.health(*id).is_some_and(|it| it.is_verified)
        };
        side.retain(|id| state.isr.contains(id) || is_eligible(id));
        (!side.is_empty()).then_some(side)
    }
}
