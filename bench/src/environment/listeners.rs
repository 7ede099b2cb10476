//! Finds and checks the metrics listeners of an external cluster.

use std::time::Duration;

use anyhow::{Context, Result};
use ringlog_broker::profile::{BrokerListener, ProfileClient, find_listeners};
use ringlog_client::client::{Admin, ClientProperties, ClientRole};
use ringlog_node_cli::escape_control;

use crate::clients;

/// Fails unless `url` is a Ringlog metrics listener that profiles requests for this host.
pub(crate) fn check_url(url: &str) -> Result<()> {
    let check = || {
        let client = ProfileClient::new(url)?;
        client.end(client.begin(Duration::from_secs(1))?).map(drop)
    };
    check().with_context(|| format!("--metrics-url {url}"))
}

/// The URL of each broker's metrics listener, or a warning that names the broker.
pub(crate) type Listeners = Vec<Result<String, String>>;

/// Finds the listeners of an external cluster. Kafka has none.
pub(crate) fn discover(properties: &ClientProperties) -> Listeners {
    let properties = properties.clone();
    let found = clients::run(move |reactor| {
        let properties = properties.clone();
        async move {
            let client = clients::connect(&reactor, &properties, ClientRole::Admin).await?;
            Ok(find_listeners(&Admin::new(&client)).await)
        }
    });
    let url = |it: BrokerListener| {
        let name = format!("node {}", it.node_id);
        it.url.map_err(|error| failure("profile", &name, &error))
    };
    match found {
        Ok(listeners) => listeners.into_iter().map(url).collect(),
        Err(error) => vec![Err(failure("profile", "the cluster", &error))],
    }
}

/// Returns the warning that a broker did not provide something.
pub(crate) fn failure(what: &str, name: &str, error: &impl ToString) -> String {
    let error = escape_control(&error.to_string());
    format!("cannot get the {what} of {name}: {error}")
}
