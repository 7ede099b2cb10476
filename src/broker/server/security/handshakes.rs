//! The incomplete TLS and SASL handshakes of one shard: their order and their limit.
//!
//! # Non-obvious
//! - A handshake is in the queue only while the broker has bytes of it to process. A client that
//!   stalls therefore delays no other, and is the first to be closed at the limit.
//! - The first step has the signature, which is most of the cost. Later steps overtake all first
//!   ones, and no first step runs without enough time left for the rest.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::io::{ErrorKind, Result};
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_lite::future;
use ringlog_config::BrokerConfig;
use ringlog_io::{Closer, CpuShare, Notify, Priority, Reactor};
use ringlog_protocol::metrics::{Counter, Gauge, ShardMetrics};
use ringlog_protocol::types::Monotonic;

use crate::server::creators::{Attribute, Creation, Creators};
use crate::server::listeners::origin::Origin;

/// Further steps count as new work, so that a client gains nothing by sending single bytes.
const STARTED_STEPS_MAX: u32 = 32;

/// For this long after a step, new connections are dropped instead of its handshake.
const RESPONSE_TIME: Duration = Duration::from_secs(1);

/// The shortest time between two warnings about dropped handshakes.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Since when a handshake counts as stalled, and a number that orders equal times.
type Position = (Monotonic, u64);

pub(in crate::server) struct Handshakes {
    reactor: Reactor,
    metrics: ShardMetrics,
    creators: Creators,
    pub(in crate::server) cpu: CpuShare,
    /// `authentication.timeout.ms`
    pub(in crate::server) timeout: Duration,
    /// `shard.handshakes.max`
    count_max: usize,
    /// The first one is dropped at the limit.
    incomplete: RefCell<BTreeMap<Position, Weak<Handshake>>>,
    next_number: Cell<u64>,
    next_warning_at: Cell<Monotonic>,
}

impl Handshakes {
    pub(in crate::server) fn new(
        reactor: &Reactor,
        config: &BrokerConfig,
        metrics: &ShardMetrics,
        creators: &Creators,
    ) -> Rc<Handshakes> {
        let timeout_ms = config.settings.number("authentication.timeout.ms");
        let count_max = config.settings.number("shard.handshakes.max");
        metrics.set_gauge(Gauge::HandshakesLimit, count_max);
        Rc::new(Handshakes {
            reactor: reactor.clone(),
            metrics: metrics.clone(),
            creators: creators.clone(),
            cpu: CpuShare::new(),
            timeout: Duration::from_millis(timeout_ms.unsigned_abs()),
            count_max: usize::try_from(count_max).expect("the setting is positive"),
            incomplete: RefCell::default(),
            next_number: Cell::new(0),
            next_warning_at: Cell::default(),
        })
    }

    /// Adds a handshake. At the limit, it drops one, which can be the new one.
    pub(in crate::server) fn begin(self: &Rc<Self>, ip: IpAddr, origin: Origin) -> Rc<Handshake> {
        let now = self.reactor.now();
        self.creators.add(
            now,
            Creation::Handshake,
            Attribute::Address,
            &ip.to_string(),
        );
        let number = self.next_number.replace(self.next_number.get() + 1);
        let handshake = Rc::new(Handshake {
            all: Rc::clone(self),
            origin,
            began_at: now,
            position: Cell::new((now, number)),
            step_count: Cell::new(0),
            closer: OnceCell::new(),
            is_dropped: Cell::new(false),
            was_dropped: Notify::new(),
        });
        handshake.enter(now);
        if self.incomplete.borrow().len() > self.count_max {
            let first = self
                .incomplete
                .borrow()
                .values()
                .next()
                .and_then(Weak::upgrade);
            first
                .expect("a handshake leaves the map when it ends")
                .drop_connection();
        }
        assert!(self.incomplete.borrow().len() <= self.count_max);
        handshake
    }
}

/// One connection's handshake, from its arrival until it has a principal. Its session owns it.
pub(in crate::server) struct Handshake {
    all: Rc<Handshakes>,
    origin: Origin,
    began_at: Monotonic,
    position: Cell<Position>,
    step_count: Cell<u32>,
    closer: OnceCell<Closer>,
    is_dropped: Cell<bool>,
    was_dropped: Notify,
}

impl Handshake {
    fn enter(self: &Rc<Self>, stalled_at: Monotonic) {
        let grace_time = match self.origin {
            Origin::Node => RESPONSE_TIME * 4,
            Origin::InterBrokerListener => RESPONSE_TIME * 2,
            Origin::Client => Duration::ZERO,
        };
        let position = (stalled_at + grace_time, self.position.get().1);
        self.position.set(position);
        self.all
            .incomplete
            .borrow_mut()
            .insert(position, Rc::downgrade(self));
        self.all.metrics.adjust_gauge(Gauge::Handshakes, 1);
    }

    /// Returns whether the handshake was still incomplete.
    fn leave(&self) -> bool {
        let was_there = self
            .all
            .incomplete
            .borrow_mut()
            .remove(&self.position.get())
            .is_some();
        self.all
            .metrics
            .adjust_gauge(Gauge::Handshakes, -i64::from(was_there));
        was_there
    }

    fn drop_connection(&self) {
        if !self.leave() {
            return;
        }
        self.is_dropped.set(true);
        self.was_dropped.notify_all();
        if let Some(closer) = self.closer.get() {
            closer.close();
        }
        let (all, now) = (&self.all, self.all.reactor.recent());
        all.metrics.count_one(Counter::HandshakesDropped);
        if now >= all.next_warning_at.get() {
            all.next_warning_at.set(now + WARNING_INTERVAL);
            logging::warn!(
                "closing new connections: this shard has more TLS or SASL handshakes than it can \
                 complete; `ringlog top` names their clients"
            );
        }
    }

    /// Makes `closer` end the connection if the handshake is dropped.
    pub(in crate::server) fn close_with(&self, closer: &Closer) {
        self.closer.get_or_init(|| closer.clone());
        if self.is_dropped.get() {
            closer.close();
        }
    }

    /// Returns `None` when the handshake is dropped.
    pub(in crate::server) async fn dropped<T>(&self) -> Option<T> {
        if !self.is_dropped.get() {
            self.was_dropped.notified().await;
        }
        None
    }

    pub(in crate::server) fn has_steps(&self) -> bool {
        self.step_count.get() > 0
    }

    /// Waits until the client's next bytes may be processed. `has_started` says whether the broker
    /// has responded to earlier ones. Fails if the handshake is dropped.
    pub(in crate::server) async fn wait(self: &Rc<Self>, has_started: bool) -> Result<()> {
        let (all, reactor) = (&self.all, &self.all.reactor);
        let is_progress = self.step_count.replace(self.step_count.get() + 1) < STARTED_STEPS_MAX;
        let (priority, time_max) = match self.origin {
            _ if has_started && is_progress => (Priority::Started, all.timeout),
            Origin::Node => (Priority::High, all.timeout / 2),
            Origin::InterBrokerListener => (Priority::Medium, all.timeout / 2),
            Origin::Client => (Priority::Low, all.timeout / 2),
        };
        let queued_at = reactor.now();
        let admitted = reactor.timeout(time_max, all.cpu.wait(reactor, priority));
        let admitted = future::or(self.dropped(), admitted).await;
        let now = reactor.now();
        all.metrics.count(
            Counter::HandshakeWaitTime,
            now.since(queued_at).as_nanos() as u64,
        );
        if admitted.is_none() {
            self.drop_connection();
            return Err(ErrorKind::TimedOut.into());
        }
        if is_progress && self.leave() {
            self.enter(now + RESPONSE_TIME);
        }
        Ok(())
    }

    pub(in crate::server) fn complete(&self, principal: &str) {
        self.leave();
        let now = self.all.reactor.recent();
        self.all
            .creators
            .add(now, Creation::Handshake, Attribute::User, principal);
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        // Health checks and the controller's watch connect without ever sending a byte.
        if self.leave()
            && self.has_steps()
            && self.all.reactor.now().since(self.began_at) >= self.all.timeout
        {
            self.all.metrics.count_one(Counter::HandshakeTimeouts);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlog_io::sim::{MachineId, SimOptions, Simulation};

    use super::*;

    #[test]
    fn a_flood_of_clients_displaces_neither_brokers_nor_recently_started_handshakes() {
        let simulation = Simulation::new(SimOptions::with_seed(1));
        simulation.run(MachineId::FIRST, |reactor| async move {
            let config = BrokerConfig::load(None, &["shard.handshakes.max=4".to_owned()]).unwrap();
            let all = Handshakes::new(
                &reactor,
                &config,
                &ShardMetrics::new(),
                &Creators::default(),
            );
            let begin = |origin| all.begin([10, 0, 0, 1].into(), origin);
            let stalled = begin(Origin::Client);
            stalled.wait(false).await.unwrap();
            reactor.sleep(RESPONSE_TIME * 2).await;
            let kept = [Origin::Node, Origin::InterBrokerListener, Origin::Client].map(begin);
            kept[2].wait(false).await.unwrap();
            let flood = [Origin::Client; 10].map(begin);
            assert!(stalled.wait(true).await.is_err());
            assert!(kept.iter().all(|it| !it.is_dropped.get()));
            assert_eq!(flood.iter().position(|it| !it.is_dropped.get()), Some(9));
        });
    }
}
