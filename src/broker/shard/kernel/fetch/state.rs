//! The fetches, sessions and subscriptions of a shard's connections.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_io::{Notify, Reactor};
use ringlog_protocol::metrics::{Counter, Gauge, ShardMetrics};
use ringlog_protocol::types::{Lease, Monotonic, ShardId};
use ringlog_state::fetch_session::SessionCache;

use super::partition_reads;
use super::query::{FetchQuery, PartitionRead};
use super::split_batches::SplitBatches;
use super::subscription::Subscriptions;
use super::watch::Watcher;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::gauges::gauge;
use crate::shard::kernel::replicas::replica::Replica;

/// Sessions that each shard reserves for followers.
const FOLLOWER_SESSION_COUNT_MAX: usize = 256;

pub(in crate::shard) struct Fetches {
    /// The fetches that wait, by watcher.
    pub(super) waits: RefCell<BTreeMap<u64, Notify>>,
    pub(super) watcher_count: Cell<u64>,
    pub(super) subscriptions: RefCell<Subscriptions>,
    pub(super) split_batches: SplitBatches,
    consumer_sessions: RefCell<SessionCache>,
    follower_sessions: RefCell<SessionCache>,
}

impl Fetches {
    pub(in crate::shard) fn new(session_slots: Lease, reactor: &Reactor) -> Fetches {
        let (shard, count) = (reactor.shard().index(), reactor.shard_count());
        let cache = |slots| RefCell::new(SessionCache::new(slots, shard, count));
        Fetches {
            waits: RefCell::default(),
            watcher_count: Cell::new(0),
            subscriptions: RefCell::default(),
            split_batches: SplitBatches::default(),
            consumer_sessions: cache(session_slots),
            follower_sessions: cache(Lease::fixed(FOLLOWER_SESSION_COUNT_MAX)),
        }
    }

    pub(super) fn sessions(&self, is_follower: bool) -> &RefCell<SessionCache> {
        if is_follower {
            &self.follower_sessions
        } else {
            &self.consumer_sessions
        }
    }

    /// Returns the slots of stale consumer sessions to the node.
    pub(in crate::shard) fn release_sessions(&self, now: Monotonic) {
        self.consumer_sessions.borrow_mut().release_stale(now);
    }

    pub(in crate::shard) fn wake(&self, watcher: u64) {
        if let Some(waiting) = self.waits.borrow().get(&watcher) {
            waiting.notify_all();
        }
    }

    /// Lets go of the tail cache's memory that paused consumers keep.
    pub(in crate::shard) fn release_memory(&self, now: Monotonic) {
        self.subscriptions.borrow_mut().unshare_if_due(now);
    }

    /// Returns when [`Fetches::release_memory`] can next have work.
    pub(in crate::shard) fn next_release_at(&self) -> Monotonic {
        self.subscriptions.borrow().next_unshare_at()
    }

    pub(in crate::shard) fn set_gauges(&self, metrics: &ShardMetrics) {
        metrics.set_gauge(Gauge::ParkedFetches, gauge(self.waits.borrow().len()));
        let (mut session_count, mut partition_count) = (0, 0);
        for sessions in [&self.consumer_sessions, &self.follower_sessions] {
            let mut sessions = sessions.borrow_mut();
            metrics.count(Counter::FetchSessionEvictions, sessions.take_evictions());
            session_count += sessions.session_count();
            partition_count += sessions.partition_count();
        }
        metrics.set_gauge(Gauge::FetchSessions, gauge(session_count));
        metrics.set_gauge(Gauge::FetchSessionPartitions, gauge(partition_count));
    }
}

impl Core {
    /// Must be called whenever a consumer at the end of the partition would get another result.
    pub(in crate::shard) fn wake_watchers(&self, replica: &Replica) {
        replica.consumer_watches.fire(self);
        (self.seams.wake_readers)(self, &replica.partition());
    }

    /// Like [`Core::wake_watchers`], when nothing but the high watermark has changed.
    pub(in crate::shard) fn deliver_to_watchers(&self, replica: &Replica) {
        if !replica.is_leader() || self.broken.guarantee.is_some() {
            return self.wake_watchers(replica);
        }
        replica.consumer_watches.deliver(self, Some(replica));
        (self.seams.wake_readers)(self, &replica.partition());
    }

    pub(super) fn ask_to_read(
        self: &Rc<Core>,
        owner: ShardId,
        query: FetchQuery,
        watcher: Option<&Watcher>,
    ) -> impl Future<Output = Option<Vec<PartitionRead>>> + use<> {
        let watch = watcher.map(Watcher::handle);
        self.ask(owner, |core, to| {
            core.recorder.tick(core.reactor.now());
            partition_reads::start(core, to, query, watch);
        })
    }
}
