//! Broker settings that change while the broker runs (KIP-226; Kafka's `DynamicBrokerConfig`).
//!
//! A value set for this broker overrides one set for all brokers, which overrides the file. The
//! overrides are stored as text with the metadata, and this module turns them into [`Settings`].

use std::collections::BTreeMap;
use std::sync::Arc;

use super::BrokerConfig;
use super::{connection_rate, ineffective, together};
use crate::error::{InvalidBrokerConfig, InvalidTopicConfig};
use crate::key::{Key, Support};
use crate::security_keys::listener_stores::StoreKey;
use crate::security_keys::per_listener::ListenerKey;
use crate::settings::{Setting, Settings, Source, default_of};
use crate::sources::unknown;
use crate::topic::TopicConfig;
use crate::value::Value;
use crate::{kafka_names, table, tiering};

/// Why a TLS or SASL key is rejected. The broker's own store keys are validated elsewhere.
const READ_AT_STARTUP: &str = "TLS and SASL settings are read at startup, except for a listener's \
    key store and trust store; send a key such as `listener.name.<lowercase name>.\
    ssl.keystore.location` to the one broker that it is for";

/// Finds the row of a broker key, including Kafka's dynamic keys that have no effect.
pub fn alterable_broker_key(name: &str) -> Option<&'static Key> {
    table::broker_key(name)
        .or_else(|| connection_rate::listener_key(name))
        .or_else(|| ineffective::key(name))
}

/// Overrides as text, by key name.
pub type Overrides = BTreeMap<String, String>;

/// The brokers to which a change applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BrokerLevel {
    /// All brokers (resource "").
    Cluster,
    /// This broker.
    Node,
}

/// The broker's current settings. They are plain data: each shard and the controller builds its own
/// copy from the same metadata.
#[derive(Clone, Debug)]
pub struct DynamicBrokerConfig {
    /// The configuration at startup.
    pub(crate) started: Arc<BrokerConfig>,
    pub(crate) cluster: Arc<Overrides>,
    pub(crate) node: Arc<Overrides>,
    settings: Settings,
    topic_defaults: Arc<TopicConfig>,
}

impl DynamicBrokerConfig {
    /// Creates the settings of a broker without overrides.
    pub fn new(started: Arc<BrokerConfig>) -> DynamicBrokerConfig {
        DynamicBrokerConfig {
            cluster: Arc::default(),
            node: Arc::default(),
            settings: started.settings.clone(),
            topic_defaults: Arc::new(started.topic_defaults.clone()),
            started,
        }
    }

    /// Returns the settings with new cluster-wide and per-broker overrides. Overrides that a change
    /// of the file has made invalid are ignored, and a message is returned for each.
    pub fn with(
        &self,
        cluster: Arc<Overrides>,
        node: Arc<Overrides>,
    ) -> (DynamicBrokerConfig, Vec<String>) {
        let (mut settings, rejected) = self.layered(&cluster, &node);
        let mut left_out: Vec<_> = rejected.iter().map(ToString::to_string).collect();
        while let Some(mistake) = together::first_mistake(&settings) {
            let reset = [mistake.name, mistake.other].map(|name| self.reset(&mut settings, name));
            assert!(reset.contains(&true), "the file's own settings go together");
            left_out.push(format!("{}: {}", mistake.name, mistake.reason));
        }
        let topic_defaults = TopicConfig::resolve(&settings, &BTreeMap::new());
        let config = DynamicBrokerConfig {
            started: Arc::clone(&self.started),
            cluster,
            node,
            settings,
            topic_defaults: Arc::new(topic_defaults.expect("settings that go together resolve")),
        };
        (config, left_out)
    }

    /// Applies both levels of overrides, and also returns the errors of the invalid ones.
    fn layered(
        &self,
        cluster: &Overrides,
        node: &Overrides,
    ) -> (Settings, Vec<InvalidBrokerConfig>) {
        let mut settings = self.started.settings.clone();
        let mut rejected = Vec::new();
        for (source, overrides) in [
            (Source::DynamicDefaultBroker, cluster),
            (Source::DynamicBroker, node),
        ] {
            for (name, text) in overrides {
                if source == Source::DynamicBroker && StoreKey::parse(name).is_some() {
                    continue;
                }
                match dynamic_setting(name, text, &source) {
                    Ok(Some(setting)) => settings.put(setting),
                    Ok(None) => {}
                    Err(error) => rejected.push(error),
                }
            }
        }
        (settings, rejected)
    }

    /// Resets a key to its value from the file. Returns whether it had a dynamic override.
    fn reset(&self, settings: &mut Settings, name: &str) -> bool {
        let is_dynamic = settings.get(name).is_some_and(|setting| {
            matches!(
                setting.source,
                Source::DynamicDefaultBroker | Source::DynamicBroker
            )
        });
        if is_dynamic && let Some(setting) = self.started.settings.get(name) {
            settings.put(setting.clone());
        }
        is_dynamic
    }

    /// Returns every broker key with its effective value.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the current settings of a topic without overrides.
    pub fn topic_defaults(&self) -> &TopicConfig {
        &self.topic_defaults
    }

    /// A topic's settings from its overrides; see [`TopicConfig::resolve`].
    pub fn topic(&self, overrides: &Overrides) -> Result<TopicConfig, InvalidTopicConfig> {
        TopicConfig::resolve(&self.settings, overrides)
    }

    /// Returns the overrides of a level.
    pub fn overrides(&self, level: BrokerLevel) -> &Overrides {
        match level {
            BrokerLevel::Cluster => &self.cluster,
            BrokerLevel::Node => &self.node,
        }
    }

    /// Validates the complete overrides of a level: names, values, and consistency with the other
    /// settings. The checks run in Kafka's order (`DynamicBrokerConfig.validate`).
    pub fn check(
        &self,
        level: BrokerLevel,
        overrides: &Overrides,
    ) -> Result<(), InvalidBrokerConfig> {
        let mut not_dynamic = Vec::new();
        for name in overrides.keys() {
            let is_of_protocol = name.starts_with("ssl.") || name.starts_with("sasl.");
            if (is_of_protocol && table::is_security_key(name))
                || ListenerKey::parse(name).is_some_and(|it| it.key.name != connection_rate::NAME)
            {
                return Err(InvalidBrokerConfig::InvalidValue {
                    name: name.clone(),
                    value: "[hidden]".to_owned(),
                    reason: READ_AT_STARTUP.to_owned(),
                });
            }
            match alterable_broker_key(name) {
                Some(key) if key.dynamic => self.check_listener(name)?,
                Some(_) => not_dynamic.push(name.as_str()),
                None if kafka_names::is_read_only(name) => not_dynamic.push(name.as_str()),
                None => return Err(unknown(name)),
            }
        }
        if !not_dynamic.is_empty() {
            return Err(InvalidBrokerConfig::NotDynamic {
                names: not_dynamic.join(", "),
            });
        }
        let (cluster, node) = match level {
            BrokerLevel::Cluster => (overrides, &*self.node),
            BrokerLevel::Node => (&*self.cluster, overrides),
        };
        let (settings, rejected) = self.layered(cluster, node);
        if let Some(error) = rejected.into_iter().find(|error| error.is_about(overrides)) {
            return Err(error);
        }
        let Some(mistake) = together::first_mistake(&settings) else {
            return Ok(());
        };
        let value = settings.get(mistake.name).and_then(|s| s.value.as_ref());
        Err(InvalidBrokerConfig::InvalidValue {
            name: mistake.name.to_owned(),
            value: value.map(Value::to_string).unwrap_or_default(),
            reason: format!("{}; {}", mistake.reason, mistake.advice),
        })
    }

    /// Rejects a per-listener key for a listener that does not exist. This also limits the number
    /// of keys that can be stored.
    fn check_listener(&self, name: &str) -> Result<(), InvalidBrokerConfig> {
        let Some((listener, _)) = kafka_names::split_listener(name) else {
            return Ok(());
        };
        let for_clients = self.started.listeners.iter().map(|one| &one.name);
        let mut names = for_clients.chain(self.settings.list("controller.listener.names"));
        if names.any(|name| name.to_ascii_lowercase() == listener) {
            Ok(())
        } else {
            Err(InvalidBrokerConfig::UnknownName {
                name: name.to_owned(),
                advice: "use the name of one of the broker's listeners, in lowercase".to_owned(),
            })
        }
    }

    /// Returns a warning for each dynamic setting that has no effect and differs from `before`.
    /// The warnings contain no values.
    pub fn warnings_since(&self, before: &DynamicBrokerConfig) -> Vec<String> {
        let mut warnings = Vec::new();
        for level in [BrokerLevel::Cluster, BrokerLevel::Node] {
            for (name, text) in self.overrides(level) {
                if before.overrides(level).get(name) != Some(text)
                    && let Some(reason) = why_ineffective(name, text)
                {
                    warnings.push(format!(
                        "dynamic broker setting `{name}` is stored but has no effect: {reason}"
                    ));
                }
            }
        }
        warnings
    }
}

impl InvalidBrokerConfig {
    /// Returns whether this error rejects the value of one of these overrides.
    fn is_about(&self, overrides: &Overrides) -> bool {
        match self {
            InvalidBrokerConfig::InvalidValue { name, value, .. } => {
                overrides.get(name) == Some(value)
            }
            _ => false,
        }
    }
}

fn why_ineffective(name: &str, text: &str) -> Option<&'static str> {
    let Some(key) = table::broker_key(name) else {
        ineffective::key(name)?;
        return kafka_names::group_of(name).map(|group| group.reason);
    };
    if tiering::POOL_SIZE_KEYS.contains(&name) {
        return Some("the pool is sized at startup, from the static configuration");
    }
    match key.support {
        Support::Stored(reason) if Value::parse(key, text).ok() != default_of(key) => Some(reason),
        _ => None,
    }
}

fn unknown(name: &str) -> InvalidBrokerConfig {
    let advice = match kafka_names::group_of(name) {
        Some(group) => format!("it cannot be set because {}", group.reason),
        None => unknown::classify(name, "", false)
            .advice
            .unwrap_or_else(|| "it is not a broker key in Ringlog or Kafka".to_owned()),
    };
    InvalidBrokerConfig::UnknownName {
        name: name.to_owned(),
        advice,
    }
}

/// Validates one dynamic setting. Returns `None` for a valid key that is not in the table.
fn dynamic_setting(
    name: &str,
    text: &str,
    source: &Source,
) -> Result<Option<Setting>, InvalidBrokerConfig> {
    let key = alterable_broker_key(name).filter(|key| key.dynamic);
    let key = key.ok_or_else(|| InvalidBrokerConfig::NotDynamic {
        names: name.to_owned(),
    })?;
    let value = Value::parse(key, text).map_err(|reason| InvalidBrokerConfig::InvalidValue {
        name: name.to_owned(),
        value: text.to_owned(),
        reason,
    })?;
    Ok(table::broker_key(name).map(|key| Setting {
        key,
        value: Some(value),
        source: source.clone(),
    }))
}
