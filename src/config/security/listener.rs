//! The security of one listener: how it accepts connections, and how other nodes connect to it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::SecurityError;
use super::sasl::{SaslClient, SaslServer};
use super::scram::{CredentialId, ScramMechanism};
use super::stores::ListenerStores;
use super::tls::{ClientTls, ServerTls};
use crate::{BrokerConfig, INTER_BROKER_MECHANISM, SecurityProperties};

/// Kafka's principal for connections that have not authenticated.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

const SESSION_TIME_KEY: &str = "connections.max.reauth.ms";

/// The accepting side. The default is PLAINTEXT.
#[derive(Clone, Default)]
pub struct ListenerSecurity {
    pub name: String,
    pub tls: Option<ServerTls>,
    pub sasl: Option<Arc<SaslServer>>,
    /// `connections.max.reauth.ms` of each mechanism that has one.
    pub session_times: BTreeMap<&'static str, Duration>,
    /// `sasl.server.max.receive.size`
    pub token_size_max: usize,
    /// `connection.failed.authentication.delay.ms`
    pub failure_delay: Duration,
}

impl ListenerSecurity {
    /// Loads the listener's key stores and token keys. It blocks unless the listener is PLAINTEXT.
    /// `stores` is set if the listener uses TLS.
    pub fn load(
        config: &BrokerConfig,
        name: &str,
        stores: Option<&ListenerStores>,
    ) -> Result<Self, SecurityError> {
        let protocol = config.security_protocol(name);
        let properties = config.listener_properties(name);
        let tls = protocol.has_tls().then(|| required(stores).server(name));
        let sasl = protocol.has_sasl().then(|| SaslServer::load(&properties));
        let sasl = sasl.transpose()?;
        let mut session_times = BTreeMap::new();
        for mechanism in sasl.iter().flat_map(SaslServer::mechanisms) {
            let own_key = format!("{}.{SESSION_TIME_KEY}", mechanism.to_ascii_lowercase());
            let key = properties
                .get(&own_key)
                .map_or(SESSION_TIME_KEY, |_| &own_key);
            if let time_ms @ 1.. = number(&properties, key)? {
                session_times.insert(mechanism, Duration::from_millis(time_ms));
            }
        }
        let delay_ms = number(&properties, "connection.failed.authentication.delay.ms")?;
        Ok(ListenerSecurity {
            name: name.to_owned(),
            tls: tls.transpose()?,
            sasl: sasl.map(Arc::new),
            session_times,
            token_size_max: number(&properties, "sasl.server.max.receive.size")? as usize,
            failure_delay: Duration::from_millis(delay_ms),
        })
    }

    pub fn is_plaintext(&self) -> bool {
        self.tls.is_none() && self.sasl.is_none()
    }
}

fn required(stores: Option<&ListenerStores>) -> &ListenerStores {
    stores.expect("a node with a TLS listener has opened its stores")
}

/// Returns a numeric setting; a negative value counts as 0.
fn number(properties: &SecurityProperties, key: &str) -> Result<u64, SecurityError> {
    let value = properties.get(key).unwrap_or("0").trim().parse::<i64>();
    let value = value.map_err(|_| {
        let name = properties.full_name(key);
        SecurityError::new(format!(
            "{name} is not a whole number; correct or remove it"
        ))
    })?;
    Ok(u64::try_from(value).unwrap_or(0))
}

/// The connecting side: this node's credentials for the same listener on other nodes.
#[derive(Clone, Default)]
pub struct PeerCredentials {
    pub tls: Option<ClientTls>,
    pub sasl: Option<SaslClient>,
}

impl PeerCredentials {
    /// `mechanism_key` names the setting with the SASL mechanism. It blocks unless the listener is
    /// PLAINTEXT.
    pub fn load(
        config: &BrokerConfig,
        listener: &str,
        mechanism_key: &str,
        stores: Option<&ListenerStores>,
    ) -> Result<Self, SecurityError> {
        let protocol = config.security_protocol(listener);
        let properties = config.listener_properties(listener);
        let tls = protocol
            .has_tls()
            .then(|| required(stores).client(listener));
        let sasl = protocol.has_sasl().then(|| {
            let mechanism = config.settings.text(mechanism_key);
            SaslClient::load(&properties, mechanism).map_err(|error| {
                SecurityError::new(format!(
                    "this node cannot log in to other nodes with {mechanism_key}={mechanism}: \
                     {error}"
                ))
            })
        });
        Ok(PeerCredentials {
            tls: tls.transpose()?,
            sasl: sasl.transpose()?,
        })
    }
}

/// Returns the SCRAM credential with which this broker logs in to other brokers, if it has one.
pub fn inter_broker_credential(config: &BrokerConfig) -> Option<CredentialId> {
    let mechanism = ScramMechanism::from_name(config.settings.text(INTER_BROKER_MECHANISM))?;
    let listener = config.cluster().inter_broker_listener;
    if !config.security_protocol(&listener).has_sasl() {
        return None;
    }
    let client = SaslClient::load(&config.listener_properties(&listener), mechanism.name());
    client.ok()?.scram_credential()
}
