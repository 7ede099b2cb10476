//! Moves partitions away from brokers that send heartbeats but cannot replicate.
//!
//! **Invariant:** a broker gives way only if others can commit without it, so a fault that
//! affects all brokers moves nothing.

use ringlog_protocol::types::{DirectoryId, Monotonic, NodeId};
use ringlog_state::metadata::MetadataImage;

use super::draft::{Draft, all_partitions};
use super::partition_change::PartitionChange;
use super::request::BrokerHealth;
use crate::Controller;

/// One follower alone cannot tell whether it or its leader is disconnected.
const CUT_OFF_FOLLOWERS_MIN: usize = 2;

impl Controller {
    pub(super) fn health(&self, node_id: NodeId) -> Option<&BrokerHealth> {
        Some(&self.soft.sessions.get(&node_id)?.health)
    }

    pub(super) fn cannot_reach(&self, from: NodeId, to: NodeId) -> bool {
        self.health(from)
            .is_some_and(|it| it.unreachable.contains(&to))
    }

    /// Returns whether there are other active brokers, and none can connect to this one.
    pub(super) fn is_unreachable(&self, id: NodeId) -> bool {
        let ids = self.image.brokers().map(|it| it.node_id);
        let mut others = ids
            .filter(|it| *it != id && self.image.is_active(*it))
            .peekable();
        others.peek().is_some() && others.all(|it| self.cannot_reach(it, id))
    }

    /// Returns whether min ISR other members of the ISR have recently reported good health.
    pub(super) fn has_substitutes(
        &self,
        now: Monotonic,
        change: &PartitionChange,
        node_id: NodeId,
    ) -> bool {
        let is_healthy = |id: NodeId| {
            let directory = change.state.directory_of(id);
            self.soft.has_heard(id)
                && self
                    .cluster
                    .is_some_and(|it| self.soft.is_live(now, id, it.session_timeout / 2))
                && self
                    .health(id)
                    .is_some_and(|it| !it.is_slow && !it.impaired.contains(&directory))
        };
        let others = change
            .state
            .isr
            .iter()
            .filter(|id| **id != node_id && is_healthy(**id));
        others.count() >= change.min_isr(&self.image)
    }

    /// Returns whether any partition of a stalled broker is better off without it. Once it is
    /// fenced, a slow moment of another broker does not bring it back.
    pub(super) fn can_do_without(&self, now: Monotonic, node_id: NodeId) -> bool {
        let image = &self.image;
        let own = all_partitions(image).filter(|(_, it)| it.replicas.contains(&node_id));
        let mut own = own.filter_map(|(of, _)| PartitionChange::new(image, of));
        if image.is_unfenced(node_id) {
            return own.any(|it| self.has_substitutes(now, &it, node_id));
        }
        own.any(|it| it.state.isr.len() >= it.min_isr(image))
    }

    /// Takes a broker's replicas in these directories out of the ISRs that have substitutes.
    pub(super) fn remove_impaired_replicas(
        &self,
        draft: &mut Draft,
        node_id: NodeId,
        directories: &[DirectoryId],
    ) {
        if directories.is_empty() || !draft.image.is_active(node_id) {
            return;
        }
        let (now, mut count) = (draft.now, 0);
        for (of, state) in all_partitions(&self.image) {
            if state.isr.contains(&node_id) && directories.contains(&state.directory_of(node_id)) {
                draft.change(of, |change, _| {
                    if self.has_substitutes(now, change, node_id) {
                        let others = change.state.isr.iter().filter(|id| **id != node_id);
                        change.set_isr(others.copied().collect());
                        count += 1;
                    }
                });
            }
        }
        if count > 0 {
            draft.notices.push(format!(
                "removed broker {node_id} from the ISR of {count} partitions: its log directory is \
                 full or has stalled"
            ));
        }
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
