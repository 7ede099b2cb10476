//! Runs the transactional clients in the cluster simulation.

use std::net::SocketAddr;
use std::rc::Rc;

use ringlog_io::sim::ProcessId;
use ringlog_protocol::types::{LeaderEpoch, NodeId, TopicIdPartition};
use ringlog_state::metadata::SHARE_GROUP_STATE_TOPIC;

use super::nodes::Cluster;
use super::recovery::RECOVERY_TIME_MAX;
use super::shared::{Activity, Shared};
use crate::tiering::Store;
use crate::transactions::{Host, Partition, World, inspect, run_workload};
use crate::{Tally, Violation};

pub(super) struct Transactions {
    world: Rc<World>,
    clients: ProcessId,
}

impl Transactions {
    /// The counters of a seed. Most topics of the other clients do not exist in it.
    pub(super) fn tally(&self, cluster: &Cluster) -> Tally {
        let mut tally = self.world.tally();
        tally.add(
            "queue: replica with pruned share state",
            cluster.pruned_replica_count(),
        );
        for (name, count) in cluster.shared.tally().iter() {
            if count > 0 || name.starts_with("fault:") {
                tally.add(name, count);
            }
        }
        tally
    }
}

impl Cluster {
    /// Returns `None` if the seed has no transactions.
    pub(super) fn start_transactions(&self) -> Option<Transactions> {
        let plan = self.shared.plan.transactions.clone()?;
        let random = self.sim.random("transactions");
        let world = World::new(plan, self.shared.clone(), random);
        let clients = self.sim.start(self.client_machine, 1, |reactor| {
            run_workload(reactor, Rc::clone(&world))
        });
        Some(Transactions { world, clients })
    }

    /// Counts the replicas of the share coordinator's topic that have dropped pruned segments.
    fn pruned_replica_count(&self) -> u64 {
        let metadata = self.shared.metadata();
        let partitions = metadata
            .live()
            .filter(|(_, it)| it.topic.name == SHARE_GROUP_STATE_TOPIC);
        let replicas = partitions.flat_map(|(_, history)| {
            let ids = history.latest.replicas.iter();
            ids.map(move |id| self.replica(*id, history, usize::MAX))
        });
        replicas.filter(|it| it.start_offset() > 0).count() as u64
    }

    /// Call after the fault phase.
    pub(super) fn finish_transactions(&mut self, transactions: &Transactions) {
        self.eventually(|it| {
            if it.sim.is_running(transactions.clients) {
                Err("a transactional producer cannot commit".to_owned())
            } else {
                Ok(())
            }
        });
        let inspection = self.sim.start(self.client_machine, 1, |reactor| {
            inspect(reactor, Rc::clone(&transactions.world))
        });
        if !self.run_until(RECOVERY_TIME_MAX, |it| !it.sim.is_running(inspection)) {
            let text = "the healed cluster did not serve all transactions";
            self.shared.fail(text.to_owned());
        }
    }
}

impl Shared {
    fn find(&self, (topic, index): Partition) -> Option<TopicIdPartition> {
        let metadata = self.metadata();
        let mut partitions = metadata.live();
        let found = partitions.find(|(of, it)| it.topic.name == topic && of.partition == index);
        found.map(|(of, _)| of)
    }
}

impl Host for Shared {
    fn brokers(&self) -> Vec<NodeId> {
        if self.is_clustered.get() {
            self.plan.brokers()
        } else {
            vec![1]
        }
    }

    fn address(&self, node: NodeId) -> SocketAddr {
        self.plan.address(node)
    }

    fn is_healed(&self) -> bool {
        self.is_healed.get()
    }

    fn may_lose(&self, partition: Partition) -> bool {
        (self.find(partition)).is_some_and(|of| Shared::may_lose(self, of))
    }

    fn epoch_led_by(&self, node: NodeId, partition: Partition) -> Option<LeaderEpoch> {
        let of = self.find(partition)?;
        self.metadata().epoch_led_by(node, of)
    }

    fn store(&self) -> Option<&Store> {
        self.store.as_ref()
    }

    fn committed(&self, id: usize) {
        self.succeeded(Activity::Transactions(id));
    }

    fn fail(&self, violation: Violation) {
        Shared::fail(self, violation.to_string());
    }
}
