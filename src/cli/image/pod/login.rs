//! Connects to the cluster as a node does, with the TLS and SASL settings of its inter-broker
//! listener.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use ringlog_client::client::{BrokerAddress, Client, ClientOptions, ClientSecurity};
use ringlog_config::security::listener::PeerCredentials;
use ringlog_config::security::stores::ListenerStores;
use ringlog_config::{BrokerConfig, Listener};
use ringlog_io::{preflight_client, start};

use crate::client::session::reactor_options;

/// Short, because the callers try again or fail.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the inter-broker listener among `listeners`, with loopback in place of a wildcard.
pub(super) fn own_address(config: &BrokerConfig, listeners: &[Listener]) -> Result<BrokerAddress> {
    let name = config.cluster().inter_broker_listener;
    let listener = listeners.iter().find(|it| it.name == name);
    let listener = listener.with_context(|| format!("this node has no listener {name}"))?;
    let mut host = listener.host.clone();
    if listener.is_wildcard() {
        "127.0.0.1".clone_into(&mut host);
    }
    let port = listener.port;
    Ok(BrokerAddress { host, port })
}

/// Runs `body` on one shard with a client that has reached this node or a voter.
pub(super) fn run<F, Fut>(config: &Arc<BrokerConfig>, body: F) -> Result<()>
where
    F: Fn(Client) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<()>> + 'static,
{
    let cluster = config.cluster();
    let own = own_address(config, &config.advertised_listeners)?;
    // All pods have the same ports.
    let voters = cluster.voters.iter().map(|voter| BrokerAddress {
        host: voter.host.clone(),
        port: own.port,
    });
    let servers = [own.clone()].into_iter().chain(voters);
    let mut options = ClientOptions::default();
    options.bootstrap_servers = servers.map(|it| it.to_string()).collect();
    options.request_timeout = TIMEOUT;
    options.connect_timeout = TIMEOUT;
    options.api_timeout = TIMEOUT;
    let credentials = PeerCredentials::load(
        config,
        &cluster.inter_broker_listener,
        "sasl.mechanism.inter.broker.protocol",
        Some(&ListenerStores::open(Arc::clone(config))),
    )?;
    let security = ClientSecurity::new(credentials.tls, credentials.sasl);
    preflight_client()?;
    let shards = start(reactor_options(), move |reactor| {
        let (options, security, body) = (options.clone(), security.clone(), body.clone());
        async move { body(Client::with_security(&reactor, options, security).await?).await }
    })?;
    let result = shards.join().into_iter().next();
    result.context("the client thread returned no result")??
}
