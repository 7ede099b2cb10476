//! The fetches that wait on a shard or watch its partitions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::wait::Woken;
use super::watchers::{Watcher, Watchers};
use crate::config::BrokerConfig;
use crate::fetch_session::SessionCache;
use crate::io::Reactor;
use crate::metrics::{ShardCounter, ShardGauge, ShardMetrics};
use crate::shard::core::Core;
use crate::shard::gauges::gauge;
use crate::shard::message::Message;
use crate::types::{ShardId, TopicIdPartition};

pub(in crate::shard) struct Fetches {
    /// Fetches of any shard that watch partitions of this one.
    pub(super) watchers: RefCell<Watchers>,
    /// Followers wait for writes, not for the high watermark.
    pub(super) followers: RefCell<Watchers>,
    /// Fetches of this shard that wait.
    pub(super) waits: RefCell<BTreeMap<u64, Rc<Woken>>>,
    pub(super) next_id: Cell<u64>,
    /// The sessions of this shard's connections.
    pub(super) sessions: RefCell<SessionCache>,
}

impl Fetches {
    pub(in crate::shard) fn new(config: &BrokerConfig, reactor: &Reactor) -> Fetches {
        Fetches {
            watchers: RefCell::default(),
            followers: RefCell::default(),
            waits: RefCell::default(),
            next_id: Cell::new(0),
            sessions: RefCell::new(SessionCache::of_shard(
                config.max_incremental_fetch_session_cache_slots,
                reactor.shard().index(),
                reactor.shard_count(),
            )),
        }
    }

    /// Wakes a fetch of this shard because shard `by` has new records for it.
    pub(in crate::shard) fn wake(&self, fetch: u64, by: ShardId) {
        let waiting = self.waits.borrow().get(&fetch).cloned();
        if let Some(waiting) = waiting {
            waiting.wake(by);
        }
    }

    /// Removes the watches of a fetch of `shard`.
    pub(in crate::shard) fn unwatch(&self, fetch: u64, shard: ShardId) {
        for watchers in [&self.watchers, &self.followers] {
            watchers.borrow_mut().forget(&Watcher { shard, fetch });
        }
    }

    pub(in crate::shard) fn set_gauges(&self, metrics: &ShardMetrics) {
        metrics.set_gauge(ShardGauge::ParkedFetches, gauge(self.waits.borrow().len()));
        let mut sessions = self.sessions.borrow_mut();
        metrics.count(
            ShardCounter::FetchSessionEvictions,
            sessions.take_evictions(),
        );
        metrics.set_gauge(ShardGauge::FetchSessions, gauge(sessions.session_count()));
        let partition_count = gauge(sessions.partition_count());
        metrics.set_gauge(ShardGauge::FetchSessionPartitions, partition_count);
    }
}

impl Core {
    /// Wakes every consumer's fetch that watches a partition, once.
    pub(in crate::shard) fn wake_watchers(&self, partition: &TopicIdPartition) {
        self.wake(&self.fetches.watchers, partition);
        self.shares.partition_changed(partition);
    }

    /// Wakes every follower's fetch that watches a partition, once.
    pub(in crate::shard) fn wake_followers(&self, partition: &TopicIdPartition) {
        self.wake(&self.fetches.followers, partition);
    }

    fn wake(&self, watchers: &RefCell<Watchers>, partition: &TopicIdPartition) {
        if watchers.borrow().is_empty() {
            return;
        }
        let woken = watchers.borrow_mut().wake(partition);
        for watcher in woken {
            self.peers.tell(
                watcher.shard,
                Message::Wake {
                    fetch: watcher.fetch,
                },
            );
        }
    }
}
