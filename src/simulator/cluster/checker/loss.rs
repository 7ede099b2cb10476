//! Decides when a partition may lose committed records.
//!
//! The simulation destroys one disk or replica at a time, and only while every replica is in sync.
//! Between two moments at which that holds:
//!
//! - a power-safe partition must survive that and any number of kills and power losses;
//! - a kill-safe partition must survive any number of kills, and the loss of data on fewer replicas
//!   than its minimum ISR.
//!
//! A partition that allows unclean elections may always lose records.

use std::collections::BTreeSet;

use ringlog_protocol::types::NodeId;

use crate::cluster::plan::TopicPlan;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::cluster) enum DataLoss {
    /// A power loss.
    Unflushed,
    /// The replica is destroyed at a moment when all replicas are in sync.
    Immediate,
    /// The replica is destroyed or found corrupt later, when it may be the only ISR member.
    Delayed,
}

#[derive(Debug)]
pub(in crate::cluster) struct LossRules {
    /// Once set, this stays set for the rest of the seed.
    pub(in crate::cluster) is_permitted: bool,
    /// The last eligible replica may be gone, so that only an unclean election restores a leader.
    pub(in crate::cluster) may_need_unclean_election: bool,
    is_power_safe: bool,
    // The following cover the time since all replicas were last in sync.
    holders: BTreeSet<NodeId>,
    incomplete: BTreeSet<NodeId>,
    smallest_min_isr: usize,
}

impl LossRules {
    pub(super) fn new(topic: &TopicPlan) -> LossRules {
        LossRules {
            is_permitted: topic.allows_unclean_election,
            may_need_unclean_election: false,
            is_power_safe: topic.is_power_safe,
            holders: BTreeSet::new(),
            incomplete: BTreeSet::new(),
            smallest_min_isr: usize::MAX,
        }
    }

    pub(super) fn assigned(&mut self, replicas: &[NodeId], min_isr: usize) {
        self.holders.extend(replicas);
        self.smallest_min_isr = self.smallest_min_isr.min(min_isr);
    }

    pub(super) fn in_sync(&mut self, replicas: &[NodeId], min_isr: usize) {
        self.holders = replicas.iter().copied().collect();
        self.incomplete.clear();
        self.smallest_min_isr = min_isr;
    }

    pub(in crate::cluster) fn lost(&mut self, node: NodeId, loss: DataLoss) {
        if !self.holders.contains(&node) || (self.is_power_safe && loss == DataLoss::Unflushed) {
            return;
        }
        self.incomplete.insert(node);
        if self.incomplete.len() >= self.smallest_min_isr {
            self.may_need_unclean_election = true;
            self.is_permitted |= !self.is_power_safe || loss == DataLoss::Delayed;
        }
    }

    /// Whether the node must have every committed record while it is in the ISR or the ELR.
    pub(in crate::cluster) fn must_be_complete(&self, node: NodeId) -> bool {
        !self.is_permitted && !self.incomplete.contains(&node)
    }
}
