//! Recognizes the connections of other nodes before they have authenticated.

use std::net::IpAddr;

use ringlog_config::BrokerConfig;

use crate::shard::Shard;

/// Where a new connection comes from. It affects only waiting, and grants no permission.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::server) enum Origin {
    /// The address of a broker or controller, on the inter-broker listener.
    Node,
    /// Another address on a separate inter-broker listener, such as a broker behind NAT.
    InterBrokerListener,
    Client,
}

/// Finds the [`Origin`] of connections on one shard.
pub(in crate::server) struct Origins {
    /// The index of the inter-broker listener in `listeners`.
    inter_broker: Option<usize>,
    is_separate: bool,
}

impl Origins {
    pub(in crate::server) fn new(config: &BrokerConfig) -> Origins {
        let name = config.cluster().inter_broker_listener;
        let mut listeners = config.listeners.iter();
        Origins {
            inter_broker: listeners.position(|it| it.name.eq_ignore_ascii_case(&name)),
            is_separate: config.listeners.len() > 1,
        }
    }

    pub(in crate::server) fn of(&self, shard: &Shard, listener: usize, ip: IpAddr) -> Origin {
        if !shard.is_cluster() || self.inter_broker != Some(listener) {
            Origin::Client
        } else if shard.is_peer_address(ip) {
            Origin::Node
        } else if self.is_separate {
            Origin::InterBrokerListener
        } else {
            Origin::Client
        }
    }
}
