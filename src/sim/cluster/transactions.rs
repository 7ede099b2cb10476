//! Runs the transactional clients in the cluster simulation.

use std::net::SocketAddr;
use std::rc::Rc;

use super::nodes::Cluster;
use super::recovery::RECOVERY_TIME_MAX;
use super::shared::Shared;
use crate::io::sim::ProcessId;
use crate::sim::transactions::{Host, Partition, World, inspect, run_workload};
use crate::sim::{Tally, Violation};
use crate::types::{LeaderEpoch, NodeId, TopicIdPartition};

pub(super) struct Transactions {
    world: Rc<World>,
    clients: ProcessId,
}

impl Transactions {
    /// The counters of a seed. Most topics of the other clients do not exist in it.
    pub(super) fn tally(&self, cluster: &Tally) -> Tally {
        let mut tally = self.world.tally();
        for (name, count) in cluster.iter() {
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

    /// Call after the fault phase.
    pub(super) fn finish_transactions(&mut self, transactions: &Transactions) {
        self.eventually(|it| match it.sim.is_running(transactions.clients) {
            true => Err("a transactional producer cannot commit".to_owned()),
            false => Ok(()),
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
        match self.is_clustered.get() {
            true => self.plan.brokers(),
            false => vec![1],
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

    fn fail(&self, violation: Violation) {
        Shared::fail(self, violation.to_string());
    }
}
