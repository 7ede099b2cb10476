//! A shard's part in the node's health checks: it reports on its replicas, and follows what shard 0
//! concludes from all reports.

use ringlog_base::types::{DirectoryId, NodeId, TopicIdPartition};

use super::brokers::SilentBroker;
use crate::shard::kernel::core::{Core, Shard};

/// What shard 0 has concluded about the node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::shard) struct NodeCondition {
    /// Other brokers may have taken over its partitions without its knowledge.
    pub(in crate::shard) is_isolated: bool,
    /// The log directories that are full or have stalled.
    pub(in crate::shard) impaired: Vec<DirectoryId>,
    /// The brokers that are silent, and take no new connection.
    pub(in crate::shard) unreachable: Vec<NodeId>,
}

/// What one shard sees of the other brokers.
#[derive(Default)]
pub(in crate::shard) struct ShardReport {
    /// Whether any partition that it leads hears from all of its in-sync followers. `None` if none
    /// has such followers.
    pub(in crate::shard) can_commit: Option<bool>,
    pub(in crate::shard) silent_brokers: Vec<SilentBroker>,
    /// Each of its replicas in an ELR has been in the ISR since it was opened.
    pub(in crate::shard) is_verified: bool,
}

impl Shard {
    /// Returns whether a log directory of this cluster member is full or has stalled.
    pub(crate) fn has_impaired_directory(&self) -> bool {
        !self.core.replication.condition.borrow().impaired.is_empty()
    }

    /// Returns whether this node sends the clients of replicated partitions to other brokers.
    pub(crate) fn is_isolated(&self) -> bool {
        self.core.replication.condition.borrow().is_isolated
    }
}

impl Core {
    /// Returns whether this node is isolated, and another broker may lead the partition.
    pub(in crate::shard) fn redirects_clients(&self, of: &TopicIdPartition) -> bool {
        self.replication.condition.borrow().is_isolated
            && self
                .image()
                .partition(*of)
                .is_some_and(|it| it.replicas.len() > 1)
    }

    /// Returns whether a follower must not rejoin an ISR that works without it, because its
    /// directory is impaired. It would look caught up until the next write.
    pub(super) fn stays_out_of_isr(&self, of: TopicIdPartition) -> bool {
        let impaired = &self.replication.condition.borrow().impaired;
        if impaired.is_empty() {
            return false;
        }
        let (image, node_id) = (self.image(), self.config.node_id);
        image.partition(of).is_some_and(|state| {
            impaired.contains(&state.directory_of(node_id))
                && !state.isr.contains(&node_id)
                && state.isr.len() >= image.configured_min_isr(of.topic_id, &state.replicas)
        })
    }

    /// Takes the node's condition, and returns this shard's report.
    pub(in crate::shard) fn check_health(&self, condition: NodeCondition) -> ShardReport {
        let (replication, replicas) = (&self.replication, self.replicas.all());
        replication.pulse.beat();
        let is_isolated = condition.is_isolated;
        if replication.condition.replace(condition).is_isolated != is_isolated {
            replicas.iter().for_each(|it| it.isolation_changed(self));
            self.features.tell(|it| it.redirect_clients(self));
        }
        let (now, image) = (self.reactor.now(), self.image());
        let silence_max = replication.silence_max();
        let can_commit = replicas
            .iter()
            .filter(|it| it.is_leader())
            .filter_map(|replica| {
                let leader = replica.leader();
                let in_sync = leader.followers().iter().filter(|it| it.is_in_sync);
                let heard_at = in_sync.map(|it| it.heard_at()).min()?;
                Some(now.since(heard_at) <= silence_max)
            });
        let is_eligible = |of| image.partition_extra(of).elr.contains(&self.config.node_id);
        ShardReport {
            can_commit: can_commit.max(),
            silent_brokers: replication.brokers.silent(self),
            is_verified: replicas
                .iter()
                .all(|it| it.state.role.was_in_sync() || !is_eligible(it.partition())),
        }
    }
}
