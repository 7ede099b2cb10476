//! Connects a shard to every other broker before it needs to.
//!
//! New connections fail in ordinary situations that leave the open ones working: a full listener,
//! failed DNS, an expired certificate. A new topic, a new leader or a fallback must not need one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use futures_lite::future;
use ringlog_client::client::Connection;
use ringlog_io::Notify;
use ringlog_protocol::types::{NodeId, ShardId};

use super::fetcher::{self, backoff};
use super::push::sender;
use super::standing::StandingConnection;
use crate::shard::kernel::core::{Core, Shard};

/// Pings also keep the state of firewalls and address translators alive.
const PING_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The number of other brokers at each address; 0 where only controllers are. Shard 0 writes it.
pub(in crate::shard) type PeerAddresses = Arc<RwLock<Arc<BTreeMap<IpAddr, usize>>>>;

/// The other registered brokers, as one shard sees them.
#[derive(Default)]
pub(in crate::shard) struct Brokers {
    known: RefCell<BTreeMap<NodeId, Rc<Broker>>>,
    /// The shard has a new image, or is stopping.
    pub(in crate::shard) changed: Notify,
}

/// One process of another broker.
pub(super) struct Broker {
    pub(super) node_id: NodeId,
    pub(super) broker_epoch: i64,
    pub(super) for_fetches: StandingConnection,
    /// For calls that get no connection of their own. They may wait for replication, so fetches
    /// must not queue behind them.
    spare: StandingConnection,
    /// The shortest ping, which leaves out the queues of a busy link.
    round_trip: Cell<Option<Duration>>,
}

/// A broker that does not respond on a shard's connection for fetches.
#[derive(Clone, Copy)]
pub(in crate::shard) struct SilentBroker {
    pub(in crate::shard) node_id: NodeId,
    /// The connection watches the broker for the whole node, or partitions depend on it.
    pub(in crate::shard) is_suspect: bool,
}

/// One shard's frequent pings are enough to notice a blocked port.
fn is_watching(core: &Core) -> bool {
    core.reactor.shard() == ShardId(0)
}

impl Shard {
    /// Returns the canonical addresses of the other nodes, each with its number of brokers.
    pub(crate) fn peer_addresses(&self) -> Arc<BTreeMap<IpAddr, usize>> {
        let addresses = self.core.replication.peer_addresses.read();
        Arc::clone(&addresses.expect("no panic under this lock"))
    }

    /// Returns whether another registered broker or a voter has this canonical address.
    pub(crate) fn is_peer_address(&self, ip: IpAddr) -> bool {
        self.peer_addresses().contains_key(&ip)
    }
}

impl Core {
    /// Returns the brokers that respond on this shard's connections for fetches.
    pub(in crate::shard) fn connected_brokers(&self) -> Vec<NodeId> {
        let known = self.replication.brokers.known.borrow();
        let open = known
            .values()
            .filter(|it| it.for_fetches.current().is_some());
        open.filter(|it| !it.for_fetches.is_silent(self))
            .map(|it| it.node_id)
            .collect()
    }

    pub(in crate::shard) fn set_peer_addresses(&self, addresses: BTreeMap<IpAddr, usize>) {
        let shared = self.replication.peer_addresses.write();
        *shared.expect("no panic under this lock") = Arc::new(addresses);
    }

    /// Completes at the next image or pulse.
    pub(in crate::shard) fn brokers_may_have_changed(&self) -> impl Future<Output = ()> {
        let replication = &self.replication;
        future::or(
            replication.brokers.changed.notified(),
            replication.pulse.next(),
        )
    }
}

impl Brokers {
    pub(super) fn silent(&self, core: &Core) -> Vec<SilentBroker> {
        let known = self.known.borrow();
        let silent = known.values().filter(|it| it.for_fetches.is_silent(core));
        let report = |it: &Rc<Broker>| SilentBroker {
            node_id: it.node_id,
            is_suspect: is_watching(core) || core.replication.fetchers.has_partitions(it.node_id),
        };
        silent.map(report).collect()
    }

    /// Records the time of a ping. While either end is degraded, the latest one counts instead of
    /// the shortest, because a longer route may be the cause.
    pub(super) fn record_ping(&self, core: &Core, node_id: NodeId, time: Duration) {
        let image = core.image();
        let ends = [node_id, core.config.node_id];
        let is_degraded = ends.iter().any(|id| image.degradation(*id).is_some());
        if let Some(broker) = self.known.borrow().get(&node_id) {
            let earlier = broker.round_trip.get().filter(|_| !is_degraded);
            let shortest = earlier.map_or(time, |it| it.min(time));
            broker.round_trip.set(Some(shortest));
        }
    }

    /// Returns `None` until the broker has responded to a ping.
    pub(super) fn round_trip(&self, node_id: NodeId) -> Option<Duration> {
        self.known.borrow().get(&node_id)?.round_trip.get()
    }

    pub(in crate::shard) fn spare_connection(&self, node_id: NodeId) -> Option<Connection> {
        self.known.borrow().get(&node_id)?.spare.current()
    }
}

impl Broker {
    fn start(core: &Rc<Core>, node_id: NodeId, broker_epoch: i64) -> Rc<Broker> {
        let silence_max = core.replication.silence_max();
        let rarely = (silence_max * 12).min(PING_INTERVAL_MAX);
        let often = silence_max.min(PING_INTERVAL_MAX) / 3;
        let interval = if is_watching(core) { often } else { rarely };
        let broker = Rc::new(Broker {
            node_id,
            broker_epoch,
            for_fetches: StandingConnection::new(core, node_id, interval),
            spare: StandingConnection::new(core, node_id, rarely),
            round_trip: Cell::new(None),
        });
        sender::start(core, &broker);
        let (reactor, core, own) = (&core.reactor, Rc::clone(core), Rc::clone(&broker));
        let running = async move {
            let work = future::or(fetcher::run(&core, &own), own.keep_spare(&core));
            future::or(own.obsolete(&core), work).await;
        };
        reactor.spawn(running).detach();
        broker
    }

    pub(super) fn is_obsolete(&self, core: &Core) -> bool {
        core.replication.is_stopping()
            || core.broker_epoch_of(self.node_id) != Some(self.broker_epoch)
    }

    /// Waits until the process has been replaced or unregistered, or this node stops.
    pub(super) async fn obsolete(&self, core: &Core) {
        while !self.is_obsolete(core) {
            core.replication.brokers.changed.notified().await;
        }
    }

    async fn keep_spare(&self, core: &Core) {
        let mut failure_count = 0_u32;
        loop {
            if let Ok(connection) = self.spare.open(core).await
                && self
                    .spare
                    .idle(core, &connection, future::pending())
                    .await
                    .is_ok()
            {
                failure_count = 0;
            } else {
                failure_count = failure_count.saturating_add(1);
                core.reactor.sleep(backoff(core, failure_count)).await;
            }
        }
    }
}

pub(super) async fn unfenced(core: &Core, node_id: NodeId) {
    while !core.image().is_unfenced(node_id) {
        core.replication.brokers.changed.notified().await;
    }
}

/// Follows the brokers' registrations until the shard stops.
pub(super) async fn run(core: Rc<Core>) {
    let brokers = &core.replication.brokers;
    while !core.replication.is_stopping() {
        review(&core);
        brokers.changed.notified().await;
    }
    brokers.known.take();
}

fn review(core: &Rc<Core>) {
    let mut known = core.replication.brokers.known.borrow_mut();
    known.retain(|_, broker| !broker.is_obsolete(core));
    for other in core
        .image()
        .brokers()
        .filter(|it| it.node_id != core.config.node_id)
    {
        let start = || Broker::start(core, other.node_id, other.broker_epoch);
        known.entry(other.node_id).or_insert_with(start);
    }
}
