//! Counts, reaps and drains the connections of one shard.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringlog_base::metrics::{Baseline, ConnectionActivity, ShardCounter};
use ringlog_runtime::io::{Notify, Reactor};

use super::connection::{ConnectionState, Overdue};
use super::dispatch::ProbeWarnings;
use super::moves;
use super::node::Node;
use super::peer_allowance::PeerAllowance;
use super::request_memory::{RequestMemory, SMALL_REQUEST_SIZE_MAX};
use crate::shard::ConnectionSample;

/// How often the reaper checks the connections.
pub(super) const REAP_INTERVAL: Duration = Duration::from_secs(1);

/// How often the connections are checked while their unsent responses exceed the limit.
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);

/// No connection moves to a shard that has this many more than the mean.
const MOVED_ABOVE_MEAN_MAX: usize = 4;

/// Under memory pressure, connections that hold at most this many bytes keep their long polls and
/// may read slowly, because only tens of thousands of them exhaust a shard's budget. The exemption
/// ends if their memory is all that a waiting request lacks.
const NEGLIGIBLE_SIZE_MAX: usize = 4 << 10;

/// Connection counts per shard and per address. The acceptors use them to choose the least loaded
/// shard and to enforce the per-address limit.
#[derive(Clone)]
pub(super) struct ConnectionCounts {
    counts: Arc<[AtomicUsize]>,
    by_ip: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
    pub(super) peers: PeerAllowance,
}

impl ConnectionCounts {
    pub(super) fn new(shard_count: usize, peers: PeerAllowance) -> ConnectionCounts {
        ConnectionCounts {
            counts: (0..shard_count).map(|_| AtomicUsize::new(0)).collect(),
            by_ip: Arc::default(),
            peers,
        }
    }

    pub(super) fn total(&self) -> usize {
        self.counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .sum()
    }

    /// Counts a new connection on the first shard with the fewest, and returns that shard. Returns
    /// `None` if the address has reached its limit.
    pub(super) fn add(&self, listener: usize, ip: IpAddr, of_ip_max: usize) -> Option<usize> {
        let mut by_ip = self.by_ip.lock().expect("no panic under this lock");
        let of_ip = by_ip.get(&ip).copied().unwrap_or(0);
        if of_ip >= of_ip_max {
            return None;
        }
        by_ip.insert(ip, of_ip + 1);
        self.peers.add(listener, ip);
        let counts = self.counts.iter();
        let loads = counts.map(|count| count.load(Ordering::Relaxed));
        let least = loads.enumerate().min_by_key(|&(_, count)| count);
        let shard = least.map_or(0, |(shard, _)| shard);
        self.counts[shard].fetch_add(1, Ordering::Relaxed);
        Some(shard)
    }

    /// Whether a connection may move to `shard`: producers of one partition must not crowd a core.
    pub(super) fn has_room(&self, shard: usize) -> bool {
        let mean = self.total().div_ceil(self.counts.len());
        self.counts[shard].load(Ordering::Relaxed) < mean + MOVED_ABOVE_MEAN_MAX
    }

    pub(super) fn moved(&self, from: usize, to: usize) {
        self.counts[to].fetch_add(1, Ordering::Relaxed);
        self.counts[from].fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn remove(&self, listener: usize, ip: IpAddr, shard: usize) {
        self.peers.remove(listener, ip);
        self.counts[shard].fetch_sub(1, Ordering::Relaxed);
        let mut by_ip = self.by_ip.lock().expect("no panic under this lock");
        match by_ip.get(&ip) {
            Some(1) | None => by_ip.remove(&ip),
            Some(&count) => by_ip.insert(ip, count - 1),
        };
    }
}

/// The connections that one shard serves.
#[derive(Clone)]
pub(super) struct Connections {
    inner: Rc<Inner>,
}

struct Inner {
    next: Cell<u64>,
    open: RefCell<BTreeMap<u64, Rc<ConnectionState>>>,
    draining: Cell<bool>,
    drain_begun: Notify,
    changed: Notify,
    probe_warnings: ProbeWarnings,
}

/// Membership in [`Connections`], given up when dropped.
pub(super) struct Registration {
    inner: Rc<Inner>,
    number: u64,
}

impl Connections {
    pub(super) fn new() -> Connections {
        Connections {
            inner: Rc::new(Inner {
                next: Cell::new(0),
                open: RefCell::new(BTreeMap::new()),
                draining: Cell::new(false),
                drain_begun: Notify::new(),
                changed: Notify::new(),
                probe_warnings: ProbeWarnings::default(),
            }),
        }
    }

    pub(super) fn probe_warnings(&self) -> &ProbeWarnings {
        &self.inner.probe_warnings
    }

    pub(super) fn register(&self, state: Rc<ConnectionState>) -> Registration {
        let number = self.inner.next.get();
        self.inner.next.set(number + 1);
        if self.inner.draining.get() {
            state.stop_reading();
        }
        self.inner.open.borrow_mut().insert(number, state);
        self.inner.changed.notify_all();
        Registration {
            inner: Rc::clone(&self.inner),
            number,
        }
    }

    /// Starts to measure the traffic of the connections of `shard`, which is this one.
    pub(super) fn sample(&self, shard: usize) -> ConnectionSample {
        let inner = Rc::clone(&self.inner);
        let open = self.inner.open.borrow();
        let baseline = Baseline::new(open.iter().map(|(&number, it)| (number, &it.traffic)));
        Box::new(move || {
            let open = inner.open.borrow();
            let busiest = baseline.busiest(open.iter().map(|(&number, it)| (number, &it.traffic)));
            let listed = busiest.into_iter().map(|(number, traffic)| {
                let state = &open[&number];
                ConnectionActivity {
                    client_id: state.client.id().to_string(),
                    client_address: state.peer.to_string(),
                    shard,
                    bytes_in: traffic.bytes_in,
                    bytes_out: traffic.bytes_out,
                    requests: traffic.count,
                }
            });
            listed.collect()
        })
    }

    /// Lets every connection respond to the requests that it has read, and waits until all have
    /// ended. Closes those that remain after `deadline`.
    pub(super) async fn drain(&self, reactor: &Reactor, deadline: Duration) {
        self.inner.draining.set(true);
        self.inner.drain_begun.notify_all();
        for state in self.inner.open.borrow().values() {
            state.stop_reading();
        }
        if reactor.timeout(deadline, self.all_ended()).await.is_none() {
            for state in self.inner.open.borrow().values() {
                logging::warn!(peer = %state.peer,
                    "connection closed at shutdown: its responses could not be sent");
                state.close();
            }
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.inner.draining.get()
    }

    /// Completes when the broker stops. Long polls then respond with the data that they have.
    pub(super) async fn stopping(&self) {
        loop {
            let begun = self.inner.drain_begun.notified();
            if self.inner.draining.get() {
                return;
            }
            begun.await;
        }
    }

    /// Closes the connections whose credential or token was removed.
    pub(super) fn close_revoked(&self, node: &Node) {
        for state in self.inner.open.borrow().values() {
            state.close_if_revoked(node);
        }
    }

    /// Returns whether a waiting request could proceed if all connections that hold a negligible
    /// amount of memory released it.
    fn is_little_enough(&self, node: &Node) -> bool {
        let shortages = [&node.request_memory, &node.decoded_memory].map(RequestMemory::shortage);
        let open = self.inner.open.borrow();
        let held = open.values().map(|state| state.memory.in_the_way(node));
        let little: usize = held.filter(|&held| held <= NEGLIGIBLE_SIZE_MAX).sum();
        shortages
            .into_iter()
            .flatten()
            .any(|shortage| little >= shortage)
    }

    async fn all_ended(&self) {
        loop {
            let changed = self.inner.changed.notified();
            if self.inner.open.borrow().is_empty() {
                return;
            }
            changed.await;
        }
    }

    /// Closes the connections that do not read while unsent responses exceed their limit. Never
    /// returns.
    pub(super) async fn evict_unread(&self, node: &Node) {
        let unsent = &node.unsent_responses;
        loop {
            unsent.exceeded().await;
            node.reactor.sleep(EVICTION_INTERVAL).await;
            let open: Vec<_> = self.inner.open.borrow().values().cloned().collect();
            let now = node.reactor.now();
            let sizes = open.iter().map(|it| it.memory.unsent_size());
            let Some(eviction) = unsent.eviction(now, sizes, node.waiting_for_memory() > 0) else {
                continue;
            };
            for state in open {
                if state.memory.unsent_size() <= eviction.spared_size_max {
                    continue;
                }
                // The responses may wait for a long poll before them.
                state.memory.give_way();
                if state.is_unread_for(now, eviction.stall_time_max) {
                    report_overdue(node, state.peer, Overdue::Slow);
                    state.close();
                }
            }
        }
    }

    /// Closes connections that are idle for too long, stall in a request or do not read their
    /// responses, starting with the longest quiet. While requests wait for memory, stalled requests
    /// get less time, and connections that hold much memory must end their long polls and read at a
    /// minimum rate. If requests still wait at the next check, that also applies to connections
    /// that hold little, and to those that hold a negligible amount if it would cover the shortage.
    /// Each check also samples the connections' load.
    pub(super) async fn reap(&self, node: &Node) {
        let mut others_waited = false;
        while !self.inner.draining.get() {
            while self.inner.open.borrow().is_empty() {
                self.inner.changed.notified().await;
            }
            node.reactor.sleep(REAP_INTERVAL).await;
            moves::sample(node, self.inner.open.borrow().values().map(Rc::as_ref));
            let now = node.reactor.now();
            let spared_size_max = match others_waited {
                false => SMALL_REQUEST_SIZE_MAX,
                true if self.is_little_enough(node) => 0,
                true => NEGLIGIBLE_SIZE_MAX,
            };
            let mut overdue: Vec<_> = {
                let open = self.inner.open.borrow();
                let overdue = open.values().filter_map(|state| {
                    let is_in_the_way = state.memory.in_the_way(node) > spared_size_max;
                    if is_in_the_way {
                        state.memory.give_way();
                    }
                    let why = state.overdue(node, is_in_the_way)?;
                    Some((state.quiet_time(now), why, Rc::clone(state)))
                });
                overdue.collect()
            };
            others_waited = node.waiting_for_memory() > 0;
            if others_waited {
                for state in self.inner.open.borrow().values() {
                    state.memory.report_shortage();
                }
            }
            overdue.sort_by_key(|(quiet, ..)| Reverse(*quiet));
            for (_, why, state) in overdue {
                report_overdue(node, state.peer, why);
                state.close();
            }
        }
    }
}

fn report_overdue(node: &Node, peer: SocketAddr, why: Overdue) {
    match why {
        Overdue::Idle => {
            let metrics = node.shard.metrics();
            metrics.count_one(ShardCounter::ConnectionsIdleClosed);
            logging::debug!(%peer, "connection closed: idle");
        }
        // Health checks and the controller's watch never authenticate.
        Overdue::Unauthenticated => {
            logging::debug!(%peer, "connection closed: not authenticated in time");
        }
        Overdue::HalfRequest => logging::warn!(
            %peer,
            "connection closed: timed out waiting for the rest of a request"
        ),
        Overdue::Stalled => logging::warn!(
            %peer,
            "connection closed: the client is sending a request too slowly while other \
             connections wait for memory"
        ),
        Overdue::Unread => {
            logging::warn!(%peer, "connection closed: the client is not reading its responses");
        }
        Overdue::Slow => logging::warn!(
            %peer,
            "connection closed: the client is reading responses too slowly, or not at all, while \
             other connections wait for memory"
        ),
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.inner.open.borrow_mut().remove(&self.number);
        self.inner.changed.notify_all();
    }
}
