//! `client.dns.lookup=resolve_canonical_bootstrap_servers_only` (KIP-235).
//!
//! A bootstrap name may be an alias of several brokers, whose Kerberos principals and certificates
//! have only their own names.

use std::net::SocketAddr;

use ringlog_io::Reactor;

use super::cluster_view::BrokerAddress;

pub(super) const KEY: &str = "client.dns.lookup";

/// Returns whether a value of [`KEY`] selects canonical names. Both values try every address.
pub(super) fn is_selected(value: &str) -> Result<bool, String> {
    match value.to_ascii_lowercase().as_str() {
        "use_all_dns_ips" => Ok(false),
        "resolve_canonical_bootstrap_servers_only" => Ok(true),
        _ => Err("expected use_all_dns_ips or resolve_canonical_bootstrap_servers_only".into()),
    }
}

/// Replaces each server with the names of its addresses. A server also stays as it is given if
/// it does not resolve, or if one of its addresses has no name.
pub(super) async fn resolve(reactor: &Reactor, servers: &[BrokerAddress]) -> Vec<BrokerAddress> {
    let mut resolved = Vec::new();
    for server in servers {
        let port = server.port;
        let mut hosts = Vec::new();
        for address in reactor
            .resolve(&server.host, port)
            .await
            .unwrap_or_default()
        {
            hosts.push(confirmed_name(reactor, address).await);
        }
        if hosts.is_empty() {
            hosts.push(None);
        }
        for host in hosts {
            let host = host.unwrap_or_else(|| server.host.clone());
            let address = BrokerAddress { host, port };
            if !resolved.contains(&address) {
                resolved.push(address);
            }
        }
    }
    resolved
}

/// As in Java, a name counts only if it resolves to the address again.
async fn confirmed_name(reactor: &Reactor, address: SocketAddr) -> Option<String> {
    let name = reactor.name_of(address).await?;
    let addresses = reactor.resolve(&name, address.port()).await.ok()?;
    addresses.contains(&address).then_some(name)
}
