//! Settings as DescribeConfigs shows them, with their value, source and synonyms.
//!
//! # Non-obvious
//! - A topic key's synonyms are its own override and the values of the broker keys that supply its
//!   default. As in Kafka, a default is listed only under the first of those keys: `segment.ms`
//!   lists `log.roll.hours` if that is set, and nothing otherwise.
//! - If a topic key's value comes from the file under a later synonym (`log.roll.hours`), Kafka
//!   reports its source as the default. Ringlog reports the file.
//! - Free text from a config provider is described by its reference, because it may be a secret.
//!   Numbers, booleans and enumerated values are described as they are, because clients parse them.

use std::collections::BTreeMap;

use super::broker::dynamic::{BrokerLevel, DynamicBrokerConfig, Overrides};
use super::broker::{connection_rate, ineffective};
use super::key::{Key, Kind, Scope, Synonym};
use super::security_keys::listener_stores::{STORE_KEYS, StoreKey};
use super::settings::{Setting, Settings, Source, default_of};
use super::table;
use super::tiering::{DISABLE_COUNT, RESTORED_FROM};
use super::topic::TopicConfig;
use super::value::Value;

/// Where a value came from; the numbers are those of Kafka's `DescribeConfigsResponse`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
#[non_exhaustive]
pub enum ConfigSource {
    Topic = 1,
    DynamicBroker = 2,
    DynamicDefaultBroker = 3,
    StaticBroker = 4,
    Default = 5,
    ClientMetrics = 7,
    Group = 8,
}

impl ConfigSource {
    const ALL: [ConfigSource; 7] = [
        ConfigSource::Topic,
        ConfigSource::DynamicBroker,
        ConfigSource::DynamicDefaultBroker,
        ConfigSource::StaticBroker,
        ConfigSource::Default,
        ConfigSource::ClientMetrics,
        ConfigSource::Group,
    ];

    /// Returns the source for a wire code, or `None` if this enum lacks it.
    pub fn from_number(number: i8) -> Option<ConfigSource> {
        let mut all = ConfigSource::ALL.into_iter();
        all.find(|source| *source as i8 == number)
    }

    /// Kafka's name, as in its tools.
    pub fn name(self) -> &'static str {
        match self {
            ConfigSource::Topic => "DYNAMIC_TOPIC_CONFIG",
            ConfigSource::DynamicBroker => "DYNAMIC_BROKER_CONFIG",
            ConfigSource::DynamicDefaultBroker => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            ConfigSource::StaticBroker => "STATIC_BROKER_CONFIG",
            ConfigSource::Default => "DEFAULT_CONFIG",
            ConfigSource::ClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
            ConfigSource::Group => "DYNAMIC_GROUP_CONFIG",
        }
    }
}

/// A key with its value.
#[derive(Clone, PartialEq, Debug)]
pub struct Described {
    pub key: &'static Key,
    /// As it would be written in the file. `None`: not set, or a password.
    pub value: Option<String>,
    pub source: ConfigSource,
    /// All values that are set, in order of precedence.
    pub synonyms: Vec<DescribedSynonym>,
}

impl Described {
    /// Shows `value` wherever the table's default was shown.
    pub fn replace_default(&mut self, value: &str) {
        let synonyms = self.synonyms.iter_mut();
        let synonyms = synonyms.map(|synonym| (synonym.source, &mut synonym.value));
        for (source, shown) in synonyms.chain([(self.source, &mut self.value)]) {
            if source == ConfigSource::Default {
                *shown = Some(value.to_owned());
            }
        }
    }
}

/// The value that one source gives to one key name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedSynonym {
    pub name: &'static str,
    pub value: Option<String>,
    pub source: ConfigSource,
}

impl Source {
    /// Returns the source as DescribeConfigs reports it.
    pub fn described(&self) -> ConfigSource {
        match self {
            Source::Default => ConfigSource::Default,
            Source::Broker(_) => ConfigSource::StaticBroker,
            Source::DynamicDefaultBroker => ConfigSource::DynamicDefaultBroker,
            Source::DynamicBroker => ConfigSource::DynamicBroker,
            Source::Topic => ConfigSource::Topic,
        }
    }
}

impl Key {
    /// Whether clients never see its value.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Kind::Password
    }

    /// Whether it cannot be changed while the broker runs.
    pub fn is_read_only(&self) -> bool {
        (!self.dynamic && !STORE_KEYS.contains(&self.name)) || self.name == RESTORED_FROM
    }
}

/// The description of a topic without overrides. It is built once and reused for many topics.
#[derive(Clone, Debug)]
pub struct TopicDescription {
    broker: Settings,
    defaults: Vec<Described>,
}

impl TopicDescription {
    /// Describes a topic's keys, sorted by name. Invalid overrides are ignored, as the topic
    /// ignores them ([`TopicConfig::resolve_stored`]).
    pub fn with(&self, overrides: &Overrides) -> Vec<Described> {
        let mut described = self.defaults.clone();
        // No topic key of Kafka's is ever null, so clients may not expect that.
        described.retain(|one| one.value.is_some() || overrides.contains_key(one.key.name));
        // Tools that copy or reconcile settings would try to set it.
        described.retain(|one| one.key.name != DISABLE_COUNT);
        if overrides.is_empty() {
            return described;
        }
        let (_, left_out) = TopicConfig::resolve_stored(&self.broker, overrides);
        for one in &mut described {
            let key = one.key;
            let text = overrides.get(key.name);
            let text = text.filter(|_| !left_out.contains_key(key.name));
            let Some(value) = text.and_then(|text| Value::parse(key, text).ok()) else {
                continue;
            };
            one.value = shown(key, Some(&value));
            one.source = ConfigSource::Topic;
            let own = synonym(key, one.value.clone(), ConfigSource::Topic);
            one.synonyms.insert(0, own);
        }
        described
    }
}

impl DynamicBrokerConfig {
    /// Describes the current topic defaults.
    pub fn describe_topics(&self) -> TopicDescription {
        let settings = TopicConfig::settings(self.settings(), &Overrides::new());
        let settings = settings.expect("a topic without overrides has no wrong ones");
        let described = settings.iter().map(|setting| {
            let synonyms = match setting.key.scope {
                Scope::Topic(names) => self.synonyms(names.iter().map(|synonym| synonym.name)),
                Scope::Broker => Vec::new(),
            };
            described(setting, synonyms)
        });
        TopicDescription {
            broker: self.settings().clone(),
            defaults: described.collect(),
        }
    }

    /// Describes this broker's keys, sorted by name.
    pub fn describe_broker(&self) -> Vec<Described> {
        let settings = self.settings().iter().map(|setting| {
            let name = setting.key.name;
            let mut synonyms = self.all_synonyms(names_beside(name));
            let own = synonyms.iter().position(|synonym| synonym.name == name);
            synonyms.drain(..own.unwrap_or(synonyms.len()));
            self.without_provided_text(described(setting, synonyms))
        });
        settings.collect()
    }

    fn without_provided_text(&self, mut described: Described) -> Described {
        let key = described.key;
        let reference = self.started.settings.provider_reference(key.name);
        let Some(reference) = reference.filter(|_| key.is_free_text()) else {
            return described;
        };
        let synonyms = described.synonyms.iter_mut();
        let synonyms = synonyms.map(|synonym| (synonym.source, &mut synonym.value));
        for (source, value) in synonyms.chain([(described.source, &mut described.value)]) {
            if source == ConfigSource::StaticBroker {
                *value = Some(reference.to_owned());
            }
        }
        described
    }

    /// Describes the static keys and stores with a listener prefix, by their full names.
    fn describe_per_listener(&self) -> BTreeMap<String, Described> {
        let settings = &self.started.settings;
        let all = settings.per_listener().map(|(name, setting)| {
            let (name, mut one) = (name.full_name(), described(setting, Vec::new()));
            if let Some(reference) = settings.provider_reference(&name)
                && one.key.is_free_text()
            {
                one.value = Some(reference.to_owned());
            }
            (name, one)
        });
        let mut all: BTreeMap<_, _> = all.collect();
        for (name, text) in self.node.iter() {
            let Some(StoreKey { key, .. }) = StoreKey::parse(name) else {
                continue;
            };
            let value = shown(key, Value::parse(key, text).ok().as_ref());
            let source = ConfigSource::DynamicBroker;
            let mut synonyms = vec![synonym(key, value.clone(), source)];
            synonyms.extend(all.remove(name).map(|it| synonym(key, it.value, it.source)));
            let one = Described {
                key,
                value,
                source,
                synonyms,
            };
            all.insert(name.clone(), one);
        }
        all
    }

    /// Describes the settings that have no row of their own in the table, as seen at `level`: the
    /// keys with a listener prefix, and the dynamic keys that have no effect. They are
    /// keyed by their full names.
    pub fn describe_ineffective(&self, level: BrokerLevel) -> BTreeMap<String, Described> {
        let cluster = (&self.cluster, ConfigSource::DynamicDefaultBroker);
        let levels = match level {
            BrokerLevel::Cluster => vec![cluster],
            BrokerLevel::Node => vec![cluster, (&self.node, ConfigSource::DynamicBroker)],
        };
        let mut all = match level {
            BrokerLevel::Cluster => BTreeMap::new(),
            BrokerLevel::Node => self.describe_per_listener(),
        };
        for (overrides, source) in levels {
            for (name, text) in overrides.iter() {
                let key = ineffective::key(name).or_else(|| connection_rate::listener_key(name));
                let Some(key) = key.filter(|key| Value::parse(key, text).is_ok()) else {
                    continue;
                };
                let one = all.entry(name.clone()).or_insert_with(|| {
                    let default = key.default.map(str::to_owned);
                    let default = synonym(key, default, ConfigSource::Default);
                    let has_default = level == BrokerLevel::Node && name == key.name;
                    Described {
                        key,
                        value: None,
                        source,
                        synonyms: has_default.then_some(default).into_iter().collect(),
                    }
                });
                one.value = Some(text.trim().to_owned());
                one.source = source;
                one.synonyms
                    .insert(0, synonym(key, one.value.clone(), source));
            }
        }
        all
    }

    /// Describes the cluster-wide overrides, sorted by name.
    pub fn describe_cluster(&self) -> Vec<Described> {
        let (all, _) = self.with(self.cluster.clone(), Default::default());
        let is_set = |setting: &&Setting| setting.source == Source::DynamicDefaultBroker;
        let set = all.settings().iter().filter(is_set).map(|setting| {
            let value = shown(setting.key, setting.value.as_ref());
            let own = synonym(setting.key, value, ConfigSource::DynamicDefaultBroker);
            described(setting, vec![own])
        });
        set.collect()
    }

    /// Returns the values of the broker keys that supply a topic key's default.
    fn synonyms(&self, names: impl Iterator<Item = &'static str> + Clone) -> Vec<DescribedSynonym> {
        let synonyms = self.all_synonyms(names.clone());
        let first = synonyms.first();
        let only_a_later_default = first.is_some_and(|synonym| {
            synonym.source == ConfigSource::Default && Some(synonym.name) != names.clone().next()
        });
        if only_a_later_default {
            Vec::new()
        } else {
            synonyms
        }
    }

    /// Returns the values of these broker keys, ordered by level and then as in `names`.
    fn all_synonyms(
        &self,
        names: impl Iterator<Item = &'static str> + Clone,
    ) -> Vec<DescribedSynonym> {
        let keys = names.map(|name| {
            table::broker_key(name).unwrap_or_else(|| panic!("{name} is not a broker key"))
        });
        let mut synonyms = Vec::new();
        for (overrides, source) in [
            (&self.node, ConfigSource::DynamicBroker),
            (&self.cluster, ConfigSource::DynamicDefaultBroker),
        ] {
            let set = keys.clone().filter_map(|key| {
                let text = overrides.get(key.name)?;
                Value::parse(key, text).ok()?;
                let value = (!key.is_sensitive()).then(|| text.clone());
                Some(synonym(key, value, source))
            });
            synonyms.extend(set);
        }
        let in_file = keys.clone().filter_map(|key| {
            let setting = self.started.settings.get(key.name)?;
            let source = setting.source.described();
            let is_set = source == ConfigSource::StaticBroker;
            is_set.then(|| synonym(key, shown(key, setting.value.as_ref()), source))
        });
        synonyms.extend(in_file);
        let by_default = keys.filter_map(|key| {
            let value = shown(key, Some(&default_of(key)?));
            Some(synonym(key, value, ConfigSource::Default))
        });
        synonyms.extend(by_default);
        synonyms
    }
}

fn described(setting: &Setting, synonyms: Vec<DescribedSynonym>) -> Described {
    Described {
        key: setting.key,
        value: shown(setting.key, setting.value.as_ref()),
        source: setting.source.described(),
        synonyms,
    }
}

fn synonym(key: &Key, value: Option<String>, source: ConfigSource) -> DescribedSynonym {
    DescribedSynonym {
        name: key.name,
        value,
        source,
    }
}

fn shown(key: &Key, value: Option<&Value>) -> Option<String> {
    let value = value.filter(|_| !key.is_sensitive());
    value.map(Value::to_string)
}

/// Returns this broker key and its equivalents in other units, in order of precedence
/// (`log.roll.ms`, `log.roll.hours`).
fn names_beside(name: &'static str) -> impl Iterator<Item = &'static str> + Clone {
    let mut groups = table::keys().filter_map(|key| match key.scope {
        Scope::Topic(names) => Some(names),
        Scope::Broker => None,
    });
    let is_own = |names: &&'static [Synonym]| names.iter().any(|synonym| synonym.name == name);
    let group = groups.find(is_own).unwrap_or_default();
    let alone = group.is_empty().then_some(name);
    alone
        .into_iter()
        .chain(group.iter().map(|synonym| synonym.name))
}
