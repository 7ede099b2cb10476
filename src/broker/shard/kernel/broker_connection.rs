//! Opens a connection to another broker's inter-broker listener.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ringlog_client::client::{
    BrokerAddress, ClientError, ClientOptions, ClientSecurity, Connection,
};
use ringlog_protocol::types::NodeId;

use super::core::Core;

/// The client ID of brokers, for which their peers reserve request memory.
pub(crate) const REPLICA_CLIENT_ID: &str = crate::profile::REPLICA_CLIENT_ID;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Shared by all shards, and set before the node joins its cluster.
pub(in crate::shard) type InterBrokerSecurity = Arc<OnceLock<ClientSecurity>>;

/// Why a call to another broker has no result.
#[derive(Debug, thiserror::Error)]
pub(in crate::shard) enum BrokerCallError {
    #[error("it does not advertise the listener {listener} (inter.broker.listener.name)")]
    NoListener { listener: String },
    #[error("this node has not joined its cluster")]
    NotJoined,
    #[error(
        "the process at {address} is not the registered broker {node_id}; check the host name and \
         advertised.listeners"
    )]
    WrongProcess {
        address: BrokerAddress,
        node_id: NodeId,
    },
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the response omits the partition")]
    MissingPartition,
    #[error("the broker is fenced or unreachable, or this one is stopping")]
    Abandoned,
}

impl Core {
    pub(in crate::shard) async fn connect_to_broker(
        &self,
        node_id: NodeId,
    ) -> Result<Connection, BrokerCallError> {
        let listener = &self.replication.config.inter_broker_listener;
        let image = self.image();
        let endpoint = image.broker(node_id).and_then(|broker| {
            let mut endpoints = broker.endpoints.iter();
            endpoints.find(|it| it.listener.eq_ignore_ascii_case(listener))
        });
        let endpoint = endpoint.ok_or_else(|| BrokerCallError::NoListener {
            listener: listener.to_string(),
        })?;
        let address = BrokerAddress {
            host: endpoint.host.to_string(),
            port: endpoint.port,
        };
        let mut options = ClientOptions::default();
        options.client_id = REPLICA_CLIENT_ID.to_owned();
        options.connect_timeout = CONNECT_TIMEOUT;
        options.request_timeout = CONNECT_TIMEOUT;
        let security = self.inter_broker.get();
        let security = security.ok_or(BrokerCallError::NotJoined)?;
        let connection = Connection::open_with(&self.reactor, &address, &options, security).await?;
        // A broker reports its broker epoch there, which no other registration has.
        if self.broker_epoch_of(node_id) != Some(connection.features_epoch()) {
            return Err(BrokerCallError::WrongProcess { address, node_id });
        }
        connection.wait_while_receiving();
        Ok(connection)
    }
}
