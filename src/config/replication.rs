//! Replication settings that can change at run time: throttles and unclean leader election.

use super::dynamic::{DynamicBrokerConfig, Overrides};
use super::settings::Settings;
use crate::types::{NodeId, PartitionIndex};

/// A broker's throttles in bytes per second. `None` is unlimited, and a limit is at least 1.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct ReplicationRates {
    pub(crate) leader: Option<u64>,
    pub(crate) follower: Option<u64>,
    pub(crate) log_dirs: Option<u64>,
}

impl DynamicBrokerConfig {
    pub(crate) fn replication_rates(&self) -> ReplicationRates {
        let rate = |name| match self.settings().number(name) {
            i64::MAX => None,
            rate => Some(rate.unsigned_abs().max(1)),
        };
        ReplicationRates {
            leader: rate("leader.replication.throttled.rate"),
            follower: rate("follower.replication.throttled.rate"),
            log_dirs: rate("replica.alter.log.dirs.io.max.bytes.per.second"),
        }
    }
}

/// The throttles that apply to one replica.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Throttled {
    pub(crate) as_leader: bool,
    pub(crate) as_follower: bool,
}

/// Looks up the replica of `partition` on `node_id` in the topic's lists of throttled replicas.
pub(crate) fn throttled(
    topic_overrides: &Overrides,
    partition: PartitionIndex,
    node_id: NodeId,
) -> Throttled {
    let matches = |entry: &str| match entry.split_once(':') {
        Some((index, id)) => index.parse() == Ok(partition) && id.parse() == Ok(node_id),
        None => entry == "*",
    };
    let is_listed = |name: &str| {
        let list = topic_overrides.get(name);
        list.is_some_and(|list| list.split(',').map(str::trim).any(matches))
    };
    Throttled {
        as_leader: is_listed("leader.replication.throttled.replicas"),
        as_follower: is_listed("follower.replication.throttled.replicas"),
    }
}

/// Returns the topic's `unclean.leader.election.enable`, which defaults to the broker's.
pub(crate) fn allows_unclean_election(settings: &Settings, topic_overrides: &Overrides) -> bool {
    const KEY: &str = "unclean.leader.election.enable";
    match topic_overrides.get(KEY) {
        Some(text) => text.trim().eq_ignore_ascii_case("true"),
        None => settings.boolean(KEY),
    }
}
