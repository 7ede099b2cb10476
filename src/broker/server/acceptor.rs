//! Accepts connections and assigns them to shards.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future;
use ringlog_io::{Accepted, Listener, Notify, Reactor, Semaphore, Watchdog};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{Monotonic, ShardId};

use super::listeners::connection_counts::ConnectionCounts;
use super::listeners::descriptor_share::DescriptorShare;
use super::quotas::{ConnectionRate, QuotaBuckets};
use crate::shard::{Incoming, Shard};

/// How long accepting pauses after an error that will not go away at once (EMFILE, ENFILE, ...).
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(100);

/// How often the acceptor checks for a free slot while `max.connections` is reached.
const SLOT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long an accept waits while the kernel's queue is drained at shutdown. Closing a listener
/// resets the connections that were not accepted.
const FINAL_ACCEPT_WAIT: Duration = Duration::from_millis(1);

/// The most connections accepted from one listener at shutdown, which is its queue's capacity.
const FINAL_ACCEPT_COUNT_MAX: usize = 1024;

/// Connections above their quota that one listener holds open. Further ones are closed at once.
pub(super) const THROTTLED_COUNT_MAX: usize = 256;

/// Accepted connections that wait while there are `max.connections`. Further ones are closed.
const WAITING_COUNT_MAX: usize = 1024;

/// The shortest time between two warnings about connection quotas.
const THROTTLE_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The addresses that have their own connection limit, with configured host names resolved.
pub(super) type IpLimits = BTreeMap<IpAddr, usize>;

/// Accepts on one of shard 0's listeners.
pub(super) struct Acceptor {
    pub(super) reactor: Reactor,
    pub(super) listener: Listener,
    /// The listener's index in `listeners`.
    pub(super) index: usize,
    /// A separate inter-broker listener is exempt from `max.connections` and connection quotas.
    pub(super) is_for_brokers: bool,
    pub(super) shard: Shard,
    pub(super) counts: ConnectionCounts,
    pub(super) ip_limits: Rc<IpLimits>,
    pub(super) quotas: Arc<QuotaBuckets>,
    pub(super) rate: ConnectionRate,
    /// One permit for each throttled connection that is held open.
    pub(super) throttled: Semaphore,
    /// Shared by all listeners.
    pub(super) descriptors: Rc<DescriptorShare>,
    pub(super) watchdog: Option<Watchdog>,
    pub(super) waiting: Waiting,
    /// Conditions that are not logged again until they have ended.
    pub(super) logged: Logged,
}

/// The clients of a full listener that keeps accepting, because other brokers connect to it too.
#[derive(Default)]
pub(super) struct Waiting {
    queue: RefCell<VecDeque<Accepted>>,
    added: Notify,
}

/// The conditions that have been logged.
#[derive(Default)]
pub(super) struct Logged {
    is_full: Cell<bool>,
    lacks_descriptors: Cell<bool>,
    cannot_accept: Cell<bool>,
    ip_rejected: Cell<Option<IpAddr>>,
    next_throttle_warning: Cell<Monotonic>,
}

impl Acceptor {
    /// Accepts connections until dropped. At `max.connections`, new ones wait in the kernel's
    /// queue, as in Kafka (`ConnectionQuotas`), or else in [`Waiting`].
    pub(super) async fn run(self: Rc<Self>) {
        let accepting = future::or(self.admit_waiting(), self.accept());
        future::or(self.rate.run(), accepting).await;
    }

    async fn accept(&self) {
        loop {
            if !self.is_shared_with_brokers() {
                self.slot_free().await;
            }
            self.descriptor_free().await;
            match self.listener.accept().await {
                Ok(accepted) => {
                    if self.logged.cannot_accept.replace(false) {
                        logging::info!("accepting connections again");
                    }
                    self.place_or_queue(accepted);
                }
                Err(error) => {
                    if !self.logged.cannot_accept.replace(true) {
                        logging::warn!(
                            %error,
                            "failed to accept a connection, retrying; if the broker is out of file \
                             descriptors, raise RLIMIT_NOFILE or lower max.connections"
                        );
                    }
                    self.reactor.sleep(ACCEPT_ERROR_PAUSE).await;
                }
            }
        }
    }

    fn is_shared_with_brokers(&self) -> bool {
        !self.is_for_brokers && self.shard.is_cluster() && self.counts.peers.applies_to(self.index)
    }

    /// Returns the connections that count towards `max.connections`.
    fn client_count(&self) -> usize {
        let exempt_count = self.counts.peers.used(&self.shard);
        self.counts.total().saturating_sub(exempt_count)
    }

    fn place_or_queue(&self, accepted: Accepted) {
        let mut queue = self.waiting.queue.borrow_mut();
        let ip = accepted.peer_address().map(|it| it.ip().to_canonical());
        if !self.is_shared_with_brokers()
            || ip.is_some_and(|it| self.counts.peers.admits(&self.shard, self.index, it))
            || (queue.is_empty() && self.client_count() < self.limit("max.connections"))
        {
            self.place(accepted);
        } else if queue.len() < WAITING_COUNT_MAX {
            queue.push_back(accepted);
            self.waiting.added.notify_all();
        } else {
            self.shard.metrics().count_one(Counter::ConnectionsRefused);
        }
    }

    async fn admit_waiting(&self) {
        loop {
            while self.waiting.queue.borrow().is_empty() {
                self.waiting.added.notified().await;
            }
            self.slot_free().await;
            let first = self.waiting.queue.borrow_mut().pop_front();
            self.place(first.expect("only this task takes from the queue"));
        }
    }

    /// Assigns the connections that are still queued to shards.
    pub(super) async fn drain(&self) {
        for accepted in self.waiting.queue.take() {
            self.place(accepted);
        }
        for _ in 0..FINAL_ACCEPT_COUNT_MAX {
            let accept = self.listener.accept();
            match self.reactor.timeout(FINAL_ACCEPT_WAIT, accept).await {
                Some(Ok(accepted)) => self.place(accepted),
                _ => break,
            }
        }
        self.rate.release_all();
    }

    async fn slot_free(&self) {
        if self.is_for_brokers {
            return;
        }
        loop {
            let total = self.limit("max.connections");
            if self.client_count() < total {
                break;
            }
            if !self.logged.is_full.replace(true) {
                logging::warn!(
                    "reached max.connections ({total}); new connections wait until one closes"
                );
            }
            self.reactor.sleep(SLOT_POLL_INTERVAL).await;
        }
        self.logged.is_full.set(false);
    }

    async fn descriptor_free(&self) {
        while !self.descriptors.take(&self.reactor) {
            if !self.logged.lacks_descriptors.replace(true) {
                logging::warn!(
                    "low on file descriptors; new connections wait because the rest are reserved \
                     for log files. Raise RLIMIT_NOFILE or lower max.connections"
                );
            }
            self.reactor.sleep(ACCEPT_ERROR_PAUSE).await;
        }
        self.logged.lacks_descriptors.set(false);
    }

    /// Returns the current value of a limit, which can change at runtime.
    fn limit(&self, name: &str) -> usize {
        let limit = self.shard.broker_settings().settings().number(name);
        usize::try_from(limit).unwrap_or(0)
    }

    /// Closes a connection above its quota after `delay`, which slows down the client's retries.
    fn throttle(&self, accepted: Accepted, ip: IpAddr, delay: Duration) {
        self.shard.metrics().count_one(Counter::ConnectionsRefused);
        let (now, warn_at) = (self.reactor.now(), &self.logged.next_throttle_warning);
        if now >= warn_at.get() {
            warn_at.set(now + THROTTLE_WARNING_INTERVAL);
            logging::warn!(
                "rejecting connections from {ip}: it exceeds its connection_creation_rate quota"
            );
        }
        if let Some(permit) = self.throttled.try_acquire(1) {
            let reactor = self.reactor.clone();
            let closing = async move {
                reactor.sleep(delay).await;
                drop((accepted, permit));
            };
            self.reactor.spawn(closing).detach();
        }
    }

    fn place(&self, mut accepted: Accepted) {
        if let Some(watchdog) = &self.watchdog {
            if watchdog.is_disconnecting() {
                return self.shard.metrics().count_one(Counter::ConnectionsRefused);
            }
            watchdog.watch(&mut accepted);
        }
        // The shard detects a connection that is already closed.
        let Some(peer) = accepted.peer_address() else {
            return;
        };
        let ip = peer.ip().to_canonical();
        if !self.is_for_brokers
            && let Some(rate) = self.shard.image().client_quotas().connection_rate(ip)
            && let Err(delay) = self.quotas.admit_connection(self.reactor.now(), ip, rate)
        {
            return self.throttle(accepted, ip, delay);
        }
        let own_limit = self.ip_limits.get(&ip).copied();
        let of_ip_max = own_limit.unwrap_or_else(|| self.limit("max.connections.per.ip"));
        let raised = self
            .counts
            .peers
            .raise(&self.shard, self.index, ip, of_ip_max);
        let Some(to) = self.counts.add(self.index, ip, raised) else {
            self.shard.metrics().count_one(Counter::ConnectionsRefused);
            if self.logged.ip_rejected.replace(Some(ip)) != Some(ip) {
                logging::warn!(
                    "rejecting connections from {ip}: it has reached max.connections.per.ip \
                     ({of_ip_max})"
                );
            }
            return;
        };
        let to = ShardId(u16::try_from(to).expect("as many shards as fit a ShardId"));
        let incoming = Incoming {
            accepted,
            ip,
            listener: self.index,
        };
        if let Some((shard, closed)) = self.rate.hand_over(to, incoming) {
            self.counts.remove(self.index, closed.ip, shard.index());
        }
    }
}
