//! The TLS keys that can change at run time: `listener.name.<listener>.<store key>` of one broker.

use super::per_listener::ListenerKey;
use crate::broker::dynamic::{BrokerLevel, DynamicBrokerConfig, Overrides};
use crate::key::Key;
use crate::{BrokerConfig, SecurityProperties};

/// Kafka's `SslConfigs.RECONFIGURABLE_CONFIGS`.
pub(crate) const STORE_KEYS: [&str; 10] = [
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The parts of such a key.
pub struct StoreKey {
    /// In lowercase.
    pub listener: String,
    pub key: &'static Key,
}

impl StoreKey {
    /// Accepts only lowercase names, so that a setting has one name in the metadata.
    pub fn parse(name: &str) -> Option<StoreKey> {
        let parsed = ListenerKey::parse(name).filter(|it| it.full_name() == name)?;
        STORE_KEYS.contains(&parsed.key.name).then_some(StoreKey {
            listener: parsed.listener,
            key: parsed.key,
        })
    }

    pub fn is_of(&self, listener: &str) -> bool {
        self.listener.eq_ignore_ascii_case(listener)
    }
}

impl DynamicBrokerConfig {
    /// Returns the store keys that are set for this broker.
    pub fn store_overrides(&self) -> Overrides {
        let mut overrides = self.overrides(BrokerLevel::Node).clone();
        overrides.retain(|name, _| StoreKey::parse(name).is_some());
        overrides
    }
}

impl BrokerConfig {
    /// Returns the security keys of `listener`, with its store keys among `overrides` applied.
    pub(crate) fn listener_properties_with(
        &self,
        listener: &str,
        overrides: &Overrides,
    ) -> SecurityProperties {
        let mut properties = self.listener_properties(listener);
        for (name, text) in overrides {
            if let Some(parsed) = StoreKey::parse(name).filter(|it| it.is_of(listener)) {
                properties.replace(parsed.key.name, name, text);
            }
        }
        properties
    }
}
