//! Replication settings that can change at run time: throttles and unclean leader election.

use ringlog_protocol::types::{NodeId, PartitionIndex};

use crate::broker::dynamic::{DynamicBrokerConfig, Overrides};
use crate::settings::Settings;

/// A broker's throttles in bytes per second. `None` is unlimited, and a limit is at least 1.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ReplicationRates {
    pub leader: Option<u64>,
    pub follower: Option<u64>,
    pub log_dirs: Option<u64>,
    pub balancer: Option<u64>,
}

impl DynamicBrokerConfig {
    pub fn replication_rates(&self) -> ReplicationRates {
        let rate = |name| match self.settings().number(name) {
            i64::MAX => None,
            rate => Some(rate.unsigned_abs().max(1)),
        };
        ReplicationRates {
            leader: rate("leader.replication.throttled.rate"),
            follower: rate("follower.replication.throttled.rate"),
            log_dirs: rate("replica.alter.log.dirs.io.max.bytes.per.second"),
            balancer: rate("cluster.balance.max.bytes.per.second"),
        }
    }
}

/// The throttles that apply to one replica.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Throttled {
    pub as_leader: bool,
    pub as_follower: bool,
}

/// A topic's `leader.` and `follower.replication.throttled.replicas`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ThrottledReplicas {
    leaders: ReplicaList,
    followers: ReplicaList,
}

impl ThrottledReplicas {
    pub(crate) fn of(topic: &Settings) -> ThrottledReplicas {
        ThrottledReplicas {
            leaders: ReplicaList::parse(topic.list("leader.replication.throttled.replicas")),
            followers: ReplicaList::parse(topic.list("follower.replication.throttled.replicas")),
        }
    }

    /// Returns the throttles of the replica of `partition` on `node_id`.
    pub fn get(&self, partition: PartitionIndex, node_id: NodeId) -> Throttled {
        Throttled {
            as_leader: self.leaders.contains(partition, node_id),
            as_follower: self.followers.contains(partition, node_id),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum ReplicaList {
    All,
    Listed(Vec<(PartitionIndex, NodeId)>),
}

impl ReplicaList {
    /// Parses a validated list. An entry with a number that is out of range matches no replica.
    fn parse(entries: &[String]) -> ReplicaList {
        if entries == ["*"] {
            return ReplicaList::All;
        }
        let replicas = entries.iter().filter_map(|entry| {
            let (partition, node_id) = entry.split_once(':')?;
            Some((partition.parse().ok()?, node_id.parse().ok()?))
        });
        ReplicaList::Listed(replicas.collect())
    }

    fn contains(&self, partition: PartitionIndex, node_id: NodeId) -> bool {
        match self {
            ReplicaList::All => true,
            ReplicaList::Listed(replicas) => replicas.contains(&(partition, node_id)),
        }
    }
}

/// Returns the topic's `unclean.leader.election.enable`, which defaults to the broker's.
pub fn allows_unclean_election(settings: &Settings, topic_overrides: &Overrides) -> bool {
    const KEY: &str = "unclean.leader.election.enable";
    match topic_overrides.get(KEY) {
        Some(text) => text.trim().eq_ignore_ascii_case("true"),
        None => settings.boolean(KEY),
    }
}
