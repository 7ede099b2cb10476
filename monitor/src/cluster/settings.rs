//! Turns a cluster's client properties into the options and credentials of its connections.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use ringlog_client::client::{
    BrokerAddress, ClientOptions, ClientProperties, ClientRole, ClientSecurity,
};

use crate::config::{ClusterConfig, read_file};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Bounds one request, and one admin call with its retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Clone)]
pub(crate) struct ClientSettings {
    pub(super) options: ClientOptions,
    pub(super) security: ClientSecurity,
}

impl ClientSettings {
    /// Reads the properties file and the key stores, and logs the properties that have no effect.
    pub(crate) fn load(config: &ClusterConfig) -> Result<ClientSettings> {
        load(config).with_context(|| format!("cluster `{}`", config.name))
    }
}

fn load(config: &ClusterConfig) -> Result<ClientSettings> {
    let file = config.properties_file.as_deref().map(read_properties);
    let mut properties = file.transpose()?.unwrap_or_default();
    let (origin, servers) = ("the monitor's configuration", &config.bootstrap_servers);
    properties.set(origin, "bootstrap.servers", servers.join(","));
    for (key, value) in &config.properties {
        // Unlike `set`, this resolves provider references.
        properties.add_assignment(origin, &format!("{key}={value}"))?;
    }
    properties.add_jaas_login()?;
    for warning in properties.check()? {
        tracing::warn!("cluster `{}`: {warning}", config.name);
    }
    let mut defaults = ClientOptions::new(&servers.join(","));
    defaults.client_id = "ringlog-monitor".to_owned();
    defaults.connect_timeout = CONNECT_TIMEOUT;
    defaults.request_timeout = REQUEST_TIMEOUT;
    defaults.api_timeout = REQUEST_TIMEOUT;
    let (mut options, security) = properties.connection_options(ClientRole::Admin, defaults)?;
    options.allow_auto_create_topics = false;
    for server in &options.bootstrap_servers {
        BrokerAddress::parse(server)?;
    }
    Ok(ClientSettings { options, security })
}

fn read_properties(path: &Path) -> Result<ClientProperties> {
    let mut properties = ClientProperties::default();
    properties.add_file(&path.display().to_string(), &read_file(path)?)?;
    Ok(properties)
}

/// Returns the `bootstrap.servers` of a client properties file, as `host:port` pairs with commas.
pub fn bootstrap_servers_in(path: &Path) -> Result<Option<String>> {
    let properties = read_properties(path)?;
    Ok(properties.get("bootstrap.servers").map(|servers| {
        let servers = ClientOptions::new(servers).bootstrap_servers;
        let addresses = servers
            .iter()
            .map(|it| it.rsplit("://").next().unwrap_or(it));
        addresses.collect::<Vec<_>>().join(",")
    }))
}
