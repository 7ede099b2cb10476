//! A shard's part in the node's health checks: it reports on its replicas, and follows what shard 0
//! concludes from all reports.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ringlog_config::DegradationSettings;
use ringlog_controller::BrokerLag;
use ringlog_protocol::types::{DirectoryId, NodeId, Release, TopicIdPartition};
use ringlog_state::metadata::Degradation;
use ringlog_state::partition::Delay;

use super::brokers::SilentBroker;
use super::lag::replica_lags;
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
    /// The log directories whose leaders are about to move, because they are degraded.
    pub(in crate::shard) draining: Option<Degradation>,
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
    /// The degraded brokers that do not keep up with its leaders.
    pub(in crate::shard) lagging: BTreeSet<NodeId>,
    /// The sums over the followers outside its leaders' ISRs.
    pub(in crate::shard) lags: BTreeMap<NodeId, BrokerLag>,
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

    /// Returns whether a leader rejects new batches because it is degraded and about to move.
    pub(in crate::shard) fn is_handing_over(&self, of: TopicIdPartition) -> bool {
        let Some(scope) = &self.replication.condition.borrow().draining else {
            return false;
        };
        let (image, node_id) = (self.image(), self.config.node_id);
        let state = image.partition(of);
        state.is_some_and(|it| scope.covers(it.directory_of(node_id)))
            && image.can_spare(of, node_id)
    }

    pub(in crate::shard) fn detects_slow_brokers(&self) -> bool {
        self.image().finalized_release() >= Release::V0_8
            && DegradationSettings::of(self.dynamic().settings()).is_enabled
    }

    /// Has the replicas of one delayed partition examined. A random choice reaches all in time.
    pub(super) fn report_delays(self: &Rc<Core>, delayed: &[(TopicIdPartition, Delay)]) {
        if delayed.is_empty() || !self.detects_slow_brokers() {
            return;
        }
        let (of, delay) = delayed[self.reactor.random() as usize % delayed.len()];
        if let Some(state) = self.image().partition(of) {
            let ids = [self.config.node_id, delay.first, delay.last];
            let members = ids.map(|id| (id, state.directory_of(id)));
            self.features.notify(|it| it.commit_delayed(self, members));
        }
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
                && !image.is_under_min_isr(of)
        })
    }

    /// Takes the node's condition, and returns this shard's report.
    pub(in crate::shard) fn check_health(&self, condition: NodeCondition) -> ShardReport {
        let (replication, replicas) = (&self.replication, self.replicas.all());
        replication.pulse.beat();
        let is_isolated = condition.is_isolated;
        if replication.condition.replace(condition).is_isolated != is_isolated {
            replicas.iter().for_each(|it| it.isolation_changed(self));
            self.features.notify(|it| it.redirect_clients(self));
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
        let mut lagging = BTreeSet::new();
        let mut lags: BTreeMap<NodeId, BrokerLag> = BTreeMap::new();
        for lag in replicas.iter().flat_map(|it| replica_lags(&image, it)) {
            if lag.is_degraded_and_behind {
                lagging.insert(lag.node_id);
            }
            if let Some(measured) = lag.measured {
                *lags.entry(lag.node_id).or_default() += measured;
            }
        }
        ShardReport {
            lagging,
            lags,
            can_commit: can_commit.max(),
            silent_brokers: replication.brokers.silent(self),
            is_verified: replicas
                .iter()
                .all(|it| it.state.role.was_in_sync() || !is_eligible(it.partition())),
        }
    }
}
