//! Runs the transactional clients against the single broker, in place of its other clients.

use std::net::SocketAddr;
use std::rc::Rc;

use ringlog_io::Reactor;
use ringlog_protocol::types::{LeaderEpoch, NodeId};

use crate::Violation;
use crate::ledger::Ledger;
use crate::tiering::Store;
use crate::transactions::{Host, Partition, World, run_workload};

pub(super) async fn run_clients(reactor: Reactor, ledger: Rc<Ledger>, world: Rc<World>) {
    const NAME: &str = "transactional clients";
    ledger.client_begins(NAME);
    run_workload(reactor, world).await;
    ledger.client_ends(NAME);
}

impl Host for Ledger {
    fn brokers(&self) -> Vec<NodeId> {
        vec![self.scenario.config.node_id]
    }

    fn address(&self, _: NodeId) -> SocketAddr {
        self.scenario.address
    }

    fn is_healed(&self) -> bool {
        self.is_over.get()
    }

    fn may_lose(&self, (topic, _): Partition) -> bool {
        let is_kill_safe = self.scenario.transactions.as_ref().is_some_and(|plan| {
            !(plan.topic(topic)).map_or(plan.is_internal_power_safe, |it| it.is_power_safe)
        });
        is_kill_safe && self.power_cut_count.get() > 0
    }

    fn epoch_led_by(&self, _: NodeId, _: Partition) -> Option<LeaderEpoch> {
        Some(0)
    }

    fn store(&self) -> Option<&Store> {
        self.store.as_ref()
    }

    fn step(&self) {
        Ledger::step(self);
    }

    fn fail(&self, violation: Violation) {
        self.violated(violation);
    }
}
