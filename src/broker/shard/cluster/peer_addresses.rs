//! The IP addresses of the other brokers and controllers, which listeners admit before clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::types::Monotonic;

use super::node::ClusterNode;
use crate::shard::kernel::core::Core;

/// How often host names are resolved again. A name keeps its addresses while that fails.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(10);
/// Further addresses of one name are ignored.
const ADDRESSES_PER_HOST_MAX: usize = 16;

/// Returns the advertised hosts of the other nodes, each with its number of brokers.
fn hosts(core: &Core, node: &ClusterNode) -> BTreeMap<String, usize> {
    let (image, own_id) = (core.image(), core.config().node_id);
    let voters = node
        .quorum
        .controllers()
        .into_iter()
        .filter(|it| it.0 != own_id);
    let mut hosts = BTreeMap::from_iter(voters.map(|(_, (host, _))| (host, 0)));
    let listener = &core.cluster_config().inter_broker_listener;
    for broker in image.brokers().filter(|it| it.node_id != own_id) {
        let mut endpoints = broker.endpoints.iter();
        if let Some(endpoint) = endpoints.find(|it| it.listener.eq_ignore_ascii_case(listener)) {
            *hosts.entry(endpoint.host.to_string()).or_default() += 1;
        }
    }
    hosts
}

async fn resolve(core: &Core, host: &str) -> Option<BTreeSet<IpAddr>> {
    if let Ok(ip) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Some(BTreeSet::from([ip.to_canonical()]));
    }
    match core.reactor().resolve(host, 0).await {
        Ok(addresses) => {
            let ips = addresses.iter().map(|it| it.ip().to_canonical());
            Some(ips.take(ADDRESSES_PER_HOST_MAX).collect())
        }
        Err(error) => {
            logging::debug!(host, %error, "cannot resolve the host of another node");
            None
        }
    }
}

/// Follows the registrations and the voters until the node stops.
pub(super) async fn run(core: Rc<Core>, node: Rc<ClusterNode>) {
    let mut resolved = BTreeMap::<String, (Monotonic, BTreeSet<IpAddr>)>::new();
    while !node.is_stopped() {
        let changed = core.brokers_may_have_changed();
        let (hosts, mut addresses) = (hosts(&core, &node), BTreeMap::<IpAddr, usize>::new());
        resolved.retain(|host, _| hosts.contains_key(host));
        for (host, broker_count) in hosts {
            let (expires_at, ips) = resolved.entry(host.clone()).or_default();
            if *expires_at <= core.reactor().now() {
                if let Some(current) = resolve(&core, &host).await {
                    *ips = current;
                }
                *expires_at = core.reactor().now() + RESOLVE_INTERVAL;
            }
            for ip in ips.iter() {
                *addresses.entry(*ip).or_default() += broker_count;
            }
        }
        core.set_peer_addresses(addresses);
        changed.await;
    }
}
