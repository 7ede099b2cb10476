//! Connections of other brokers that count towards neither connection limit.
//!
//! Each shard of a broker connects to every other broker, so an ordinary limit would stop the
//! replication of a large machine. The allowance goes by address, because the limits apply before
//! authentication.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use ringlog_config::BrokerConfig;

use crate::shard::Shard;

/// Three are always open. The rest are for transactions, queues and replacements.
const CONNECTIONS_PER_SHARD: usize = 16;
/// Enough for a small node whose peers have hundreds of shards.
const CONNECTIONS_PER_BROKER_MIN: usize = 1024;

/// Shared by all shards. Only shard 0 admits connections.
#[derive(Clone)]
pub(in crate::server) struct PeerAllowance {
    /// The index of the inter-broker listener.
    listener: Option<usize>,
    count_per_broker: usize,
    /// That listener's connections. Any address may yet turn out to be a broker's.
    by_ip: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

impl PeerAllowance {
    pub(in crate::server) fn new(config: &BrokerConfig, shard_count: usize) -> PeerAllowance {
        let (name, mut listeners) = (
            config.cluster().inter_broker_listener,
            config.listeners.iter(),
        );
        PeerAllowance {
            listener: listeners.position(|it| it.name.eq_ignore_ascii_case(&name)),
            count_per_broker: CONNECTIONS_PER_BROKER_MIN.max(CONNECTIONS_PER_SHARD * shard_count),
            by_ip: Arc::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        self.by_ip.lock().expect("no panic under this lock")
    }

    pub(in crate::server) fn applies_to(&self, listener: usize) -> bool {
        self.listener == Some(listener)
    }

    pub(in crate::server) fn add(&self, listener: usize, ip: IpAddr) {
        if self.applies_to(listener) {
            *self.lock().entry(ip).or_default() += 1;
        }
    }

    pub(in crate::server) fn remove(&self, listener: usize, ip: IpAddr) {
        if self.applies_to(listener) {
            let mut by_ip = self.lock();
            if let Some(count @ 2..) = by_ip.remove(&ip) {
                by_ip.insert(ip, count - 1);
            }
        }
    }

    fn count_max(&self, shard: &Shard, ip: IpAddr) -> usize {
        shard.peer_addresses().get(&ip).copied().unwrap_or(0) * self.count_per_broker
    }

    /// Returns the connections of an address that the allowance covers.
    fn used_by(&self, shard: &Shard, ip: IpAddr) -> usize {
        let count = self.lock().get(&ip).copied().unwrap_or(0);
        count.min(self.count_max(shard, ip))
    }

    /// Returns the connections that do not count towards `max.connections`.
    pub(in crate::server) fn used(&self, shard: &Shard) -> usize {
        shard
            .peer_addresses()
            .keys()
            .map(|ip| self.used_by(shard, *ip))
            .sum()
    }

    /// Returns whether the allowance covers another connection.
    pub(in crate::server) fn admits(&self, shard: &Shard, listener: usize, ip: IpAddr) -> bool {
        self.applies_to(listener) && self.used_by(shard, ip) < self.count_max(shard, ip)
    }

    /// Returns the limit for all connections of an address, when another one arrives at `listener`.
    pub(in crate::server) fn raise(
        &self,
        shard: &Shard,
        listener: usize,
        ip: IpAddr,
        limit: usize,
    ) -> usize {
        if self.admits(shard, listener, ip) {
            usize::MAX
        } else {
            limit.saturating_add(self.used_by(shard, ip))
        }
    }
}
