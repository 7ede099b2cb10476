//! Detects cluster nodes that share a host, so that their defaults do not conflict.

use super::{ClusterConfig, is_loopback, is_same_host};
use crate::BrokerConfig;

/// This node's position among the nodes that its configuration puts on the same host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HostShare {
    /// The number of nodes among which the default CPUs and memory are divided. At least 1.
    pub node_count: usize,
    /// The number of controllers on this host that are listed before this node. `None` for a node
    /// that shares its host and is not listed.
    pub(crate) rank: Option<usize>,
}

impl HostShare {
    pub(crate) fn of(cluster: &ClusterConfig) -> HostShare {
        let voters = cluster.voters.iter().map(|it| (it.host.clone(), it.port));
        let mut listed = if cluster.voters.is_empty() {
            cluster.bootstrap_servers.clone()
        } else {
            voters.collect()
        };
        // A broker beside a dedicated controller on a real host keeps all of its resources.
        let own = cluster.controller_address.as_ref();
        listed.retain(|(host, _)| is_loopback(host) || own.is_some_and(|it| *host == it.0));
        if !cluster.names_other_nodes || listed.is_empty() {
            return HostShare {
                node_count: 1,
                rank: Some(0),
            };
        }
        let position = |is_same: fn(&str, &str) -> bool| {
            let (own_host, own_port) = own?;
            (listed.iter()).position(|(host, port)| port == own_port && is_same(host, own_host))
        };
        let rank = position(str::eq_ignore_ascii_case).or_else(|| position(is_same_host));
        HostShare {
            node_count: listed.len() + usize::from(rank.is_none()),
            rank,
        }
    }

    /// Returns this node's metrics port, given the default of a node that has its host to itself.
    pub(crate) fn metrics_port(self, default: u16) -> u16 {
        let offset = self.rank.and_then(|rank| u16::try_from(rank).ok());
        offset.and_then(|it| default.checked_add(it)).unwrap_or(0)
    }
}

impl BrokerConfig {
    #[doc(hidden)]
    pub fn host_share(&self) -> HostShare {
        HostShare::of(&self.cluster())
    }
}
