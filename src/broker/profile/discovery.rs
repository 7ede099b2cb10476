//! Finds the metrics listeners of all brokers of a cluster, through Kafka's protocol.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ringlog_client::client::{Admin, BrokerAddress};
use ringlog_config::HostPort;
use ringlog_io::Reactor;
use ringlog_io::http::{DEFAULT_PORT, Url};
use ringlog_protocol::types::NodeId;
use serde::Deserialize;

/// The time for the list of brokers, and then for all brokers at once.
const LIST_TIME_MAX: Duration = Duration::from_secs(5);
const BROKER_TIME_MAX: Duration = Duration::from_secs(10);

/// The most consecutive default ports that are tried on one host.
const PORT_COUNT_MAX: usize = 16;

/// The time for one of several ports, so that a broker that hangs does not hide its neighbours.
const PORT_TIME_MAX: Duration = Duration::from_secs(3);

/// A broker, and where it serves its metrics and profiles.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BrokerListener {
    pub node_id: NodeId,
    /// A URL such as `http://broker-1:9640`, or why this host cannot reach the listener.
    pub url: Result<String, String>,
}

/// Returns every registered broker by ID, including the unreachable ones, within 15 s. The result
/// is empty if the brokers are not Ringlog. Needs the DescribeConfigs permission on the cluster.
pub async fn find_listeners(admin: &Admin) -> Vec<BrokerListener> {
    let (reactor, view) = (admin.client().reactor(), admin.client().view());
    // Unlike Metadata, this lists the fenced brokers.
    let registered = reactor.timeout(LIST_TIME_MAX, admin.describe_brokers());
    let brokers: BTreeMap<NodeId, BrokerAddress> = match registered.await {
        Some(Ok(all)) => all.into_iter().map(|it| (it.node_id, it.address)).collect(),
        _ => view.brokers.clone(),
    };
    let mut tasks = Vec::new();
    for (&node_id, address) in &brokers {
        let search = Search {
            identity: Identity {
                cluster_id: view.cluster_id.clone(),
                node_id,
            },
            address: address.clone(),
            brokers_on_host: brokers
                .values()
                .filter(|it| it.host == address.host)
                .count(),
        };
        let admin = admin.clone();
        let silence = format!("{address} or its metrics listener did not respond in time");
        tasks.push(reactor.spawn(async move {
            let found = admin
                .client()
                .reactor()
                .timeout(BROKER_TIME_MAX, search.run(&admin));
            found.await.unwrap_or(Err(silence))
        }));
    }
    let (mut listeners, mut is_ringlog) = (Vec::new(), true);
    for (&node_id, task) in brokers.keys().zip(tasks) {
        match task.await.transpose() {
            Some(url) => listeners.push(BrokerListener { node_id, url }),
            None => is_ringlog = false,
        }
    }
    if is_ringlog { listeners } else { Vec::new() }
}

/// The part of `/status` that identifies a broker.
#[derive(PartialEq, Deserialize)]
struct Identity {
    cluster_id: Option<String>,
    node_id: NodeId,
}

struct Search {
    identity: Identity,
    address: BrokerAddress,
    brokers_on_host: usize,
}

impl Search {
    /// Returns `None` if the broker is not Ringlog.
    async fn run(self, admin: &Admin) -> Result<Option<String>, String> {
        let listener = admin.metrics_listener(self.identity.node_id, &self.address);
        let Some(listener) = listener.await.map_err(|it| it.to_string())? else {
            return Ok(None);
        };
        let found = self.probe(admin.client().reactor(), &listener);
        found.await.map(Some)
    }

    /// Returns the first candidate that is this broker. A loopback address or a forwarded port can
    /// lead to another one.
    async fn probe(&self, reactor: &Reactor, listener: &str) -> Result<String, String> {
        let mut first_error = None;
        let candidates = candidates(listener, &self.address.host, self.brokers_on_host)?;
        let time_max = if candidates.len() > 1 {
            PORT_TIME_MAX
        } else {
            BROKER_TIME_MAX
        };
        for candidate in &candidates {
            let url: Url = candidate.to_string().parse()?;
            let Some(status) = reactor
                .timeout(time_max, url.get_on(reactor, "/status"))
                .await
            else {
                first_error.get_or_insert(format!("{url} did not respond in time"));
                continue;
            };
            let error = match status.map(|it| serde_json::from_slice::<Identity>(&it)) {
                Ok(Ok(identity)) if identity == self.identity => return Ok(url.to_string()),
                Ok(_) => format!("{url} is not this broker's metrics listener"),
                Err(error) => error.to_string(),
            };
            first_error.get_or_insert(error);
        }
        let host = &self.address.host;
        if candidates.iter().all(|it| is_loopback(&it.host)) && !is_loopback(host) {
            return Err(format!(
                "metrics.listener={listener} is reachable only on {host}; set it to a private \
                 address, with metrics.profiling.remote.enable=true"
            ));
        }
        Err(first_error.unwrap_or_default())
    }
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
}

fn candidates(
    listener: &str,
    broker_host: &str,
    brokers_on_host: usize,
) -> Result<Vec<HostPort>, String> {
    let parts = listener.trim().rsplit_once(':');
    let (host, port) = parts.ok_or("the broker has no metrics listener; set metrics.listener")?;
    let host = host.trim_matches(['[', ']']);
    let is_wildcard = host.is_empty() || host.parse().is_ok_and(|it: IpAddr| it.is_unspecified());
    let host = if is_wildcard { broker_host } else { host };
    let ports = match port.parse::<u16>() {
        // Brokers on one host use consecutive ports, but an older one reports only the default.
        Ok(DEFAULT_PORT) => (DEFAULT_PORT..)
            .take(brokers_on_host.min(PORT_COUNT_MAX))
            .collect(),
        Ok(port @ 1..) => vec![port],
        _ => {
            return Err(format!(
                "the broker does not report the port of metrics.listener={listener}; upgrade it, \
                 or specify its URL"
            ));
        }
    };
    let address = |port| HostPort {
        host: host.to_owned(),
        port,
    };
    Ok(ports.into_iter().map(address).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_means_the_brokers_host_and_the_default_port_may_be_shifted() {
        for (listener, host, count, expected) in [
            ("0.0.0.0:9640", "b1", 1, Some("b1:9640")),
            (":7", "b1", 3, Some("b1:7")),
            ("[::]:7", "::1", 1, Some("[::1]:7")),
            ("m:9640", "b1", 2, Some("m:9640 m:9641")),
            ("127.0.0.1:0", "localhost", 1, None),
            ("", "b1", 1, None),
        ] {
            let text = |it: Vec<HostPort>| Vec::from_iter(it.iter().map(ToString::to_string));
            let found = candidates(listener, host, count).map(|it| text(it).join(" "));
            assert_eq!(found.ok().as_deref(), expected, "{listener}");
        }
    }
}
