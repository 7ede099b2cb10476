//! Settings: a checked value for every key of a scope, and where it came from.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::error::{ConfigError, ConfigErrors, Place, printable};
use super::key::{Key, Scope};
use super::security_keys::logins::FileLogin;
use super::security_keys::per_listener::ListenerKey;
use super::sources::inputs::Inputs;
use super::sources::loader;
use super::value::Value;
use super::{ScramUser, table};

/// Where a value came from; DescribeConfigs shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Source {
    /// The table.
    Default,
    /// The broker's file or command line (for a topic key: of one of its synonyms).
    Broker(Place),
    /// A dynamic setting for all brokers (for a topic key: of one of its synonyms).
    DynamicDefaultBroker,
    /// A dynamic setting for this broker (for a topic key: of one of its synonyms).
    DynamicBroker,
    /// The topic's own overrides.
    Topic,
}

/// One key with its value.
#[derive(Clone, PartialEq, Debug)]
pub struct Setting {
    pub key: &'static Key,
    /// `None` is Kafka's `null`: not set, and no default.
    pub value: Option<Value>,
    pub source: Source,
}

/// A value for every key of one scope. Plain data: may be sent to every shard, cheap to clone.
#[derive(Clone, Debug)]
pub struct Settings {
    values: Arc<BTreeMap<&'static str, Setting>>,
    warnings: Vec<String>,
    /// The keys whose values came from a config provider.
    provided: BTreeMap<String, Provided>,
    /// The cluster keys whose values were not applied. They are errors only in cluster mode.
    invalid_cluster_values: Vec<ConfigError>,
    /// The security keys that were not applied. They are errors only on a node that uses security.
    invalid_security_values: Vec<ConfigError>,
    /// Kafka's keys of tiered storage that were not applied. They are errors only with a store.
    invalid_store_values: Vec<ConfigError>,
    /// The keys with a listener prefix, by full name. An empty value is `None`.
    per_listener: Arc<BTreeMap<String, (ListenerKey, Setting)>>,
    /// The entries from a JAAS file, for mechanisms that have no `sasl.jaas.config` of their own.
    file_logins: Arc<Vec<FileLogin>>,
    first_metadata: Arc<FirstMetadata>,
}

/// The origin of a value that came from a config provider.
#[derive(Clone, Debug)]
struct Provided {
    /// The text as written.
    text: String,
    /// Set if the value is the whole content of a file.
    file: Option<PathBuf>,
}

/// What the variables of Bitnami's image add to a new single node or cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct FirstMetadata {
    /// The value of `KAFKA_INITIAL_CONTROLLERS`.
    pub(super) initial_controllers: Option<String>,
    pub(super) scram_users: Vec<ScramUser>,
}

impl Settings {
    /// Every broker key at its default.
    pub fn defaults() -> Settings {
        let broker = table::keys().filter(|key| key.scope == Scope::Broker);
        Settings::of(broker.map(|key| Setting {
            key,
            value: default_of(key),
            source: Source::Default,
        }))
    }

    pub(super) fn of(settings: impl Iterator<Item = Setting>) -> Settings {
        let named = settings.map(|setting| (setting.key.name, setting));
        Settings {
            values: Arc::new(named.collect()),
            warnings: Vec::new(),
            provided: BTreeMap::new(),
            invalid_cluster_values: Vec::new(),
            invalid_security_values: Vec::new(),
            invalid_store_values: Vec::new(),
            per_listener: Arc::default(),
            file_logins: Arc::default(),
            first_metadata: Arc::default(),
        }
    }

    /// Reads a properties file, given as its name and text, then the `key=value` overrides, which
    /// take precedence. All errors are reported together.
    pub fn load(
        file: Option<(&str, &str)>,
        overrides: &[String],
    ) -> Result<Settings, ConfigErrors> {
        loader::load(Inputs {
            file,
            host: None,
            overrides,
        })
    }

    /// One message for each setting that was ignored or has no effect, to be logged at startup.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Every setting, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Setting> {
        self.values.values()
    }

    /// The setting of a key by its own name (not an alias).
    pub fn get(&self, name: &str) -> Option<&Setting> {
        self.values.get(name)
    }

    /// # Panics
    /// Returns a BOOLEAN value. Like the other getters, it panics if the key is not in the table or
    /// has another type.
    pub fn boolean(&self, name: &str) -> bool {
        match self.value(name) {
            Some(Value::Boolean(value)) => *value,
            other => panic!("{name} is not a BOOLEAN that is always set: {other:?}"),
        }
    }

    pub fn number(&self, name: &str) -> i64 {
        self.number_if_set(name)
            .unwrap_or_else(|| panic!("{name} is not always set"))
    }

    pub fn number_if_set(&self, name: &str) -> Option<i64> {
        match self.value(name) {
            Some(Value::Number(value)) => Some(*value),
            None => None,
            other => panic!("{name} is not a number: {other:?}"),
        }
    }

    pub fn text(&self, name: &str) -> &str {
        self.text_if_set(name)
            .unwrap_or_else(|| panic!("{name} is not always set"))
    }

    pub fn text_if_set(&self, name: &str) -> Option<&str> {
        match self.value(name) {
            Some(Value::Text(value)) => Some(value),
            None => None,
            other => panic!("{name} is not a STRING: {other:?}"),
        }
    }

    pub fn list(&self, name: &str) -> &[String] {
        self.list_if_set(name).unwrap_or_default()
    }

    pub fn list_if_set(&self, name: &str) -> Option<&[String]> {
        match self.value(name) {
            Some(Value::List(values)) => Some(values),
            None => None,
            other => panic!("{name} is not a LIST: {other:?}"),
        }
    }

    pub(super) fn put(&mut self, setting: Setting) {
        Arc::make_mut(&mut self.values).insert(setting.key.name, setting);
    }

    pub(super) fn warn(&mut self, text: String) {
        self.warnings.push(text);
    }

    pub(super) fn add_invalid_cluster_value(&mut self, error: ConfigError) {
        self.invalid_cluster_values.push(error);
    }

    pub(super) fn invalid_cluster_values(&self) -> &[ConfigError] {
        &self.invalid_cluster_values
    }

    pub(super) fn add_invalid_security_value(&mut self, error: ConfigError) {
        self.invalid_security_values.push(error);
    }

    pub(super) fn invalid_security_values(&self) -> &[ConfigError] {
        &self.invalid_security_values
    }

    pub(super) fn add_invalid_store_value(&mut self, error: ConfigError) {
        self.invalid_store_values.push(error);
    }

    pub(super) fn take_invalid_store_values(&mut self) -> Vec<ConfigError> {
        std::mem::take(&mut self.invalid_store_values)
    }

    pub(super) fn put_per_listener(&mut self, name: ListenerKey, setting: Setting) {
        Arc::make_mut(&mut self.per_listener).insert(name.full_name(), (name, setting));
    }

    /// Returns the settings that have a listener prefix.
    pub(super) fn per_listener(&self) -> impl Iterator<Item = &(ListenerKey, Setting)> {
        self.per_listener.values()
    }

    /// Returns the setting of a key with or without a listener prefix.
    pub(super) fn get_any(&self, name: &str) -> Option<&Setting> {
        let prefixed = self.per_listener.get(name).map(|(_, setting)| setting);
        prefixed.or_else(|| self.get(name))
    }

    pub(super) fn file_logins(&self) -> &[FileLogin] {
        &self.file_logins
    }

    pub(super) fn set_file_logins(&mut self, logins: Vec<FileLogin>) {
        self.file_logins = Arc::new(logins);
    }

    pub(super) fn first_metadata(&self) -> &FirstMetadata {
        &self.first_metadata
    }

    pub(super) fn first_metadata_mut(&mut self) -> &mut FirstMetadata {
        Arc::make_mut(&mut self.first_metadata)
    }

    pub(super) fn unmark_provided(&mut self, name: &str) {
        self.provided.remove(name);
    }

    /// Records that `name` was written as `text`, which contains a config provider reference.
    pub(super) fn mark_provided(&mut self, name: &str, text: &str, file: Option<PathBuf>) {
        let text = text.to_owned();
        (self.provided).insert(name.to_owned(), Provided { text, file });
    }

    /// Returns the text to show instead of a value that came from a config provider.
    pub(super) fn provider_reference(&self, name: &str) -> Option<&str> {
        self.provided.get(name).map(|it| it.text.as_str())
    }

    /// Returns the file whose whole content a config provider has made the value of `name`.
    pub(super) fn provided_file(&self, name: &str) -> Option<&Path> {
        self.provided.get(name)?.file.as_deref()
    }

    /// Returns whether the key was set, as opposed to having its default.
    pub fn is_set(&self, name: &str) -> bool {
        self.values[name].source != Source::Default
    }

    /// Builds the error for a value that is valid for its type but cannot be used.
    pub(super) fn mistake(&self, name: &str, reason: String, advice: &str) -> ConfigErrors {
        let prefixed = self.per_listener.get(name).map(|(_, setting)| setting);
        let setting = prefixed.unwrap_or_else(|| &self.values[name]);
        let place = match &setting.source {
            Source::Broker(place) => place.clone(),
            _ => Place::Whole,
        };
        let value = setting.value.as_ref().map(Value::to_string);
        let shown = self.provider_reference(name).or(value.as_deref());
        ConfigErrors::from(ConfigError::InvalidValue {
            place,
            key: printable(name),
            value: printable(shown.unwrap_or_default()),
            reason,
            advice: advice.to_owned(),
        })
    }

    pub(super) fn value(&self, name: &str) -> Option<&Value> {
        match self.values.get(name) {
            Some(setting) => setting.value.as_ref(),
            None => panic!("{name} is not in the table of configuration keys"),
        }
    }
}

/// The default in the table, checked like any other value.
pub(super) fn default_of(key: &Key) -> Option<Value> {
    let text = key.default?;
    match Value::parse(key, text) {
        Ok(value) => Some(value),
        Err(reason) => panic!("default of {}: {reason}", key.name),
    }
}
