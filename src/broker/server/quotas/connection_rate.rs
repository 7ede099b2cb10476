//! Delays the connections that exceed `max.connection.creation.rate` (KIP-612).
//!
//! Kafka stops accepting instead. That would also delay the brokers that share the listener.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::BrokerConfig;
use ringlog_io::{Notify, Reactor};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{Monotonic, ShardId};
use ringlog_state::metadata::{QuotaKind, ResolvedQuota};

use super::buckets::{Bucket, QuotaBuckets};
use crate::server::listeners::origin::{Origin, Origins};
use crate::shard::{Incoming, Shard};

/// Connections that wait on one listener.
const DELAYED_COUNT_MAX: usize = 1024;

/// A connection that has waited for longer yields to more recent ones, because its client may have
/// given up. Java clients do so after about 10 s.
const FRESH_TIME: Duration = Duration::from_secs(5);

struct Delayed {
    since: Monotonic,
    origin: Origin,
    to: ShardId,
    incoming: Incoming,
}

/// The last step of one listener's acceptor, on shard 0.
pub(in crate::server) struct ConnectionRate {
    reactor: Reactor,
    shard: Shard,
    quotas: Arc<QuotaBuckets>,
    listener: String,
    origins: Origins,
    /// Oldest first.
    delayed: RefCell<VecDeque<Delayed>>,
    has_delayed: Notify,
}

impl ConnectionRate {
    /// `index` is the listener's index in `listeners`.
    pub(in crate::server) fn new(
        reactor: &Reactor,
        shard: &Shard,
        quotas: &Arc<QuotaBuckets>,
        config: &BrokerConfig,
        index: usize,
    ) -> ConnectionRate {
        ConnectionRate {
            reactor: reactor.clone(),
            shard: shard.clone(),
            quotas: Arc::clone(quotas),
            listener: config.listeners[index].name.clone(),
            origins: Origins::new(config),
            delayed: RefCell::default(),
            has_delayed: Notify::new(),
        }
    }

    /// Returns the bucket of a listener or of the broker, if it has a limit.
    fn bucket(&self, now: Monotonic, listener: Option<&str>) -> Option<Arc<Bucket>> {
        // The listener takes the place of the user, which the buckets of addresses do not have.
        let quota = ResolvedQuota {
            limit: f64::from(self.shard.broker_settings().connection_rate_max(listener)?),
            per_user: true,
            per_client_id: false,
        };
        let names = (listener.unwrap_or_default(), "");
        Some(self.quotas.get(now, QuotaKind::Connections, &quota, names))
    }

    /// Counts a connection, or returns how long it must wait.
    fn try_admit(&self, origin: Origin) -> Result<(), Duration> {
        let now = self.reactor.now();
        let of_broker = self.bucket(now, None).filter(|_| origin == Origin::Client);
        let buckets = [of_broker, self.bucket(now, Some(self.listener.as_str()))];
        let excess = buckets.iter().flatten().map(|it| it.excess(now)).max();
        if let Some(excess) = excess.filter(|it| !it.is_zero()) {
            return Err(excess);
        }
        for bucket in buckets.iter().flatten() {
            bucket.charge(now, 1.0);
        }
        Ok(())
    }

    /// Hands a connection to the shard `to`, now or later. If too many wait, it returns the oldest
    /// for the caller to close.
    pub(in crate::server) fn hand_over(
        &self,
        to: ShardId,
        incoming: Incoming,
    ) -> Option<(ShardId, Incoming)> {
        let origin = self.origins.of(&self.shard, incoming.listener, incoming.ip);
        let mut delayed = self.delayed.borrow_mut();
        if origin == Origin::Node || (delayed.is_empty() && self.try_admit(origin).is_ok()) {
            self.shard.hand_over(to, incoming);
            return None;
        }
        self.shard.metrics().count_one(Counter::ConnectionsDelayed);
        delayed.push_back(Delayed {
            since: self.reactor.now(),
            origin,
            to,
            incoming,
        });
        self.has_delayed.notify_all();
        let is_full = delayed.len() > DELAYED_COUNT_MAX;
        let oldest = delayed.pop_front_if(|_| is_full)?;
        self.shard.metrics().count_one(Counter::ConnectionsRefused);
        Some((oldest.to, oldest.incoming))
    }

    /// Hands over the delayed connections at the allowed rate, until dropped.
    pub(in crate::server) async fn run(&self) {
        loop {
            // All delayed connections of a listener have the same origin.
            let origin = self.delayed.borrow().front().map(|it| it.origin);
            let Some(origin) = origin else {
                self.has_delayed.notified().await;
                continue;
            };
            // As in Kafka, each listener admits a connection in every window, whatever the rate.
            let deadline = self.reactor.now() + self.quotas.window;
            while let Err(excess) = self.try_admit(origin)
                && self.reactor.now() < deadline
            {
                let time_left = deadline.since(self.reactor.now());
                self.reactor.sleep(excess.min(time_left)).await;
            }
            self.release_next();
        }
    }

    /// Hands over the oldest fresh connection, or else the newest one.
    fn release_next(&self) {
        let (mut delayed, now) = (self.delayed.borrow_mut(), self.reactor.now());
        let stale_count = delayed.partition_point(|it| now.since(it.since) > FRESH_TIME);
        if let Some(next) = delayed.remove(stale_count).or_else(|| delayed.pop_back()) {
            self.shard.hand_over(next.to, next.incoming);
        }
    }

    /// Hands over all delayed connections, so that a shutdown closes them in order.
    pub(in crate::server) fn release_all(&self) {
        for delayed in self.delayed.take() {
            self.shard.hand_over(delayed.to, delayed.incoming);
        }
    }
}
