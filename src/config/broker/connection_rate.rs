//! `max.connection.creation.rate`, for the broker and for each listener (KIP-612).

use super::dynamic::DynamicBrokerConfig;
use crate::key::Key;
use crate::security_keys::per_listener::PREFIX;
use crate::value::Value;
use crate::{kafka_names, table};

pub(crate) const NAME: &str = "max.connection.creation.rate";

/// Returns the key's row if `name` is its form with a listener prefix.
pub(crate) fn listener_key(name: &str) -> Option<&'static Key> {
    kafka_names::split_listener(name).filter(|(_, rest)| *rest == NAME)?;
    table::broker_key(NAME)
}

impl DynamicBrokerConfig {
    /// Returns the limit on new connections per second of a listener, or without one, of the
    /// broker. `None` means no limit.
    pub fn connection_rate_max(&self, listener: Option<&str>) -> Option<i32> {
        let rate = match listener {
            Some(listener) => self.listener_rate(listener)?,
            None => self.settings().number(NAME),
        };
        i32::try_from(rate).ok().filter(|&it| it < i32::MAX)
    }

    fn listener_rate(&self, listener: &str) -> Option<i64> {
        let name = format!("{PREFIX}{}.{NAME}", listener.to_ascii_lowercase());
        let value = match self.node.get(&name).or(self.cluster.get(&name)) {
            Some(text) => Value::parse(listener_key(&name)?, text).ok()?,
            None => self.started.settings.get_any(&name)?.value.clone()?,
        };
        match value {
            Value::Number(rate) => Some(rate),
            _ => unreachable!("the key is an INT"),
        }
    }
}
