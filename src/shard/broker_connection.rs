//! Opens a connection to another broker's inter-broker listener.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::core::Core;
use crate::client::{BrokerAddress, ClientOptions, ClientSecurity, Connection};
use crate::types::NodeId;

/// The client ID of brokers, for which their peers reserve request memory.
pub(crate) const REPLICA_CLIENT_ID: &str = "ringlog-replica";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Shared by all shards, and set before the node joins its cluster. The wrapper keeps the public
/// `ShardPlan` unwind-safe, as it was released; the value never changes once it is set.
pub(super) type InterBrokerSecurity = Arc<AssertUnwindSafe<OnceLock<ClientSecurity>>>;

impl Core {
    pub(super) async fn connect_to_broker(&self, node_id: NodeId) -> Result<Connection, String> {
        let listener = &self.replication.config.inter_broker_listener;
        let image = self.image();
        let endpoint = image.broker(node_id).and_then(|broker| {
            let mut endpoints = broker.endpoints.iter();
            endpoints.find(|it| it.listener.eq_ignore_ascii_case(listener))
        });
        let endpoint = endpoint.ok_or_else(|| {
            format!("it does not advertise the listener {listener} (inter.broker.listener.name)")
        })?;
        let address = BrokerAddress {
            host: endpoint.host.to_string(),
            port: endpoint.port,
        };
        let options = ClientOptions {
            client_id: REPLICA_CLIENT_ID.to_owned(),
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: CONNECT_TIMEOUT,
            ..ClientOptions::default()
        };
        let security = self.inter_broker.get();
        let security = security.ok_or("this node has not joined its cluster")?;
        let connection = Connection::open_with(&self.reactor, &address, &options, security).await;
        let connection = connection.map_err(|error| error.to_string())?;
        // A broker reports its broker epoch there, which no other registration has.
        let expected = self.image().broker(node_id).map(|it| it.broker_epoch);
        if expected != Some(connection.features_epoch()) {
            return Err(format!(
                "the process at {address} is not the registered broker {node_id}; check the host \
                 name and advertised.listeners"
            ));
        }
        Ok(connection)
    }
}
