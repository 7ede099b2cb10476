//! Counts the connections of all shards.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use super::peer_allowance::PeerAllowance;

/// No connection moves to a shard that has this many more than the mean.
const MOVED_ABOVE_MEAN_MAX: usize = 4;

/// Connection counts per shard and per address. The acceptors use them to choose the least loaded
/// shard and to enforce the per-address limit.
#[derive(Clone)]
pub(in crate::server) struct ConnectionCounts {
    counts: Arc<[AtomicUsize]>,
    by_ip: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
    pub(in crate::server) peers: PeerAllowance,
}

impl ConnectionCounts {
    pub(in crate::server) fn new(shard_count: usize, peers: PeerAllowance) -> ConnectionCounts {
        ConnectionCounts {
            counts: (0..shard_count).map(|_| AtomicUsize::new(0)).collect(),
            by_ip: Arc::default(),
            peers,
        }
    }

    pub(in crate::server) fn total(&self) -> usize {
        self.counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .sum()
    }

    /// Counts a new connection on the first shard with the fewest, and returns that shard. Returns
    /// `None` if the address has reached its limit.
    pub(in crate::server) fn add(
        &self,
        listener: usize,
        ip: IpAddr,
        of_ip_max: usize,
    ) -> Option<usize> {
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
    pub(in crate::server) fn has_room(&self, shard: usize) -> bool {
        let mean = self.total().div_ceil(self.counts.len());
        self.counts[shard].load(Ordering::Relaxed) < mean + MOVED_ABOVE_MEAN_MAX
    }

    pub(in crate::server) fn moved(&self, from: usize, to: usize) {
        self.counts[to].fetch_add(1, Ordering::Relaxed);
        self.counts[from].fetch_sub(1, Ordering::Relaxed);
    }

    pub(in crate::server) fn remove(&self, listener: usize, ip: IpAddr, shard: usize) {
        self.peers.remove(listener, ip);
        self.counts[shard].fetch_sub(1, Ordering::Relaxed);
        let mut by_ip = self.by_ip.lock().expect("no panic under this lock");
        match by_ip.get(&ip) {
            Some(1) | None => by_ip.remove(&ip),
            Some(&count) => by_ip.insert(ip, count - 1),
        };
    }
}
