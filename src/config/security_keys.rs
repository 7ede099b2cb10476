//! The security protocol and the TLS and SASL properties of each listener, and the authorizer.

pub(super) mod check;
pub(super) mod listener_stores;
pub(super) mod logins;
pub(super) mod per_listener;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use super::broker::listener;
use super::cluster::{CONTROLLER_NAMES, OwnListeners};
use super::settings::{Setting, Settings};
use super::value::Value;
use super::{BrokerConfig, table};

pub(super) const PROTOCOL_MAP: &str = "listener.security.protocol.map";
pub(super) const AUTHORIZER: &str = "authorizer.class.name";
pub(super) const CLIENT_AUTH: &str = "ssl.client.auth";
pub(super) const MECHANISMS: &str = "sasl.enabled.mechanisms";
pub(crate) const KERBEROS_RULES_KEY: &str = "sasl.kerberos.principal.to.local.rules";

/// The only key for which an empty value differs from no value.
const ENDPOINT_IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";

/// Kafka's `SecurityProtocol`, with its IDs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SecurityProtocol {
    Plaintext = 0,
    Ssl = 1,
    SaslPlaintext = 2,
    SaslSsl = 3,
}

impl SecurityProtocol {
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Parses a protocol name without regard to case.
    pub fn parse(name: &str) -> Option<SecurityProtocol> {
        [
            Self::Plaintext,
            Self::Ssl,
            Self::SaslPlaintext,
            Self::SaslSsl,
        ]
        .into_iter()
        .find(|protocol| protocol.name().eq_ignore_ascii_case(name.trim()))
    }
}

/// The TLS and SASL settings of a listener or a client, as text. `Debug` shows no values.
#[derive(Clone, Default)]
pub struct SecurityProperties {
    values: BTreeMap<String, String>,
    /// The prefixed names of the keys that were set for one listener.
    full_names: BTreeMap<String, String>,
    /// The files from which a config provider has read whole values.
    files: BTreeMap<String, PathBuf>,
}

impl SecurityProperties {
    /// Collects keys and values; a later value replaces an earlier one. No defaults are added.
    pub fn from_pairs(pairs: impl IntoIterator<Item = (String, String)>) -> Self {
        SecurityProperties {
            values: pairs.into_iter().collect(),
            ..SecurityProperties::default()
        }
    }

    /// Returns the trimmed value, or `None` if it is not set or empty. An empty
    /// `ssl.endpoint.identification.algorithm` is `Some("")`.
    pub fn get(&self, key: &str) -> Option<&str> {
        let value = self.values.get(key)?.trim();
        (!value.is_empty() || key == ENDPOINT_IDENTIFICATION).then_some(value)
    }

    /// Returns the name under which `key` was set, for error messages.
    pub(crate) fn full_name(&self, key: &str) -> String {
        let name = self.full_names.get(key).map_or(key, String::as_str);
        name.to_owned()
    }

    /// Returns the file from which a config provider has read the value of `key`.
    pub(crate) fn file(&self, key: &str) -> Option<&Path> {
        self.files.get(key).map(PathBuf::as_path)
    }

    /// Sets `key`, which the user has written as `full_name`.
    pub fn replace(&mut self, key: &str, full_name: &str, text: &str) {
        self.values.insert(key.to_owned(), text.to_owned());
        self.full_names.insert(key.to_owned(), full_name.to_owned());
        self.files.remove(key);
    }

    fn set(&mut self, key: &str, setting: &Setting, file: Option<&Path>) {
        match file {
            Some(file) => self.files.insert(key.to_owned(), file.to_owned()),
            None => self.files.remove(key),
        };
        let text = match &setting.value {
            Some(Value::Password(secret)) => secret.expose().to_owned(),
            Some(value) => value.to_string(),
            None => String::new(),
        };
        self.values.insert(key.to_owned(), text);
    }
}

impl fmt::Debug for SecurityProperties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

/// The settings of Kafka's `StandardAuthorizer`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AuthorizerConfig {
    /// Principals with their type, such as `User:admin`.
    pub super_users: Vec<String>,
    pub allow_if_no_acl: bool,
}

impl BrokerConfig {
    /// Returns the protocol of a client or controller listener. Loading has checked that only a
    /// controller listener of a node without security can be missing from the protocol map.
    #[doc(hidden)]
    pub fn security_protocol(&self, listener: &str) -> SecurityProtocol {
        protocol_of(&self.settings, listener).unwrap_or(SecurityProtocol::Plaintext)
    }

    /// Returns every security key as it applies to `listener`. A key with a mechanism prefix keeps
    /// that prefix, as in `plain.sasl.jaas.config`.
    #[doc(hidden)]
    pub fn listener_properties(&self, listener: &str) -> SecurityProperties {
        properties_of(&self.settings, listener)
    }

    /// Returns the quota keys that are set. Release 0.1.0 accepted them without effect.
    #[doc(hidden)]
    pub fn quota_keys_in_effect(&self) -> Vec<&'static str> {
        let mut names = vec!["quota.window.num", "quota.window.size.seconds"];
        names.retain(|name| self.settings.is_set(name));
        names
    }

    /// Returns the authorizer's settings, or `None` if ACLs are disabled.
    #[doc(hidden)]
    pub fn authorizer(&self) -> Option<AuthorizerConfig> {
        self.settings.text_if_set(AUTHORIZER)?;
        Some(self.authorizer_settings())
    }

    /// Returns the settings that an authorizer has, or would have.
    #[doc(hidden)]
    pub fn authorizer_settings(&self) -> AuthorizerConfig {
        AuthorizerConfig {
            super_users: super_users(&self.settings).map(str::to_owned).collect(),
            allow_if_no_acl: self.settings.boolean("allow.everyone.if.no.acl.found"),
        }
    }

    /// Returns whether `authorizer.class.name` is neither a class nor empty on purpose. Such a node
    /// rejects clients while the metadata has ACLs.
    #[doc(hidden)]
    pub fn lacks_authorizer(&self) -> bool {
        !self.settings.is_set(AUTHORIZER)
    }
}

pub(super) fn super_users(settings: &Settings) -> impl Iterator<Item = &str> {
    let text = settings.text_if_set("super.users").unwrap_or_default();
    text.split(';').map(str::trim).filter(|it| !it.is_empty())
}

/// Returns the names of the client listeners and of the controller's.
pub(super) fn used_listeners(settings: &Settings) -> Vec<String> {
    let clients = OwnListeners::read(settings).for_clients.into_iter();
    let mut names: Vec<String> = clients.map(|listener| listener.name).collect();
    match settings.list(CONTROLLER_NAMES) {
        // A broker connects to the controllers under this name if it is given no other.
        [] => names.push("CONTROLLER".to_owned()),
        controllers => names.extend_from_slice(controllers),
    }
    names
}

/// Returns the SASL mechanisms of a listener, as written.
pub(super) fn enabled_mechanisms(settings: &Settings, listener: &str) -> Vec<String> {
    let properties = properties_of(settings, listener);
    let names = properties.get(MECHANISMS).unwrap_or_default().split(',');
    names.map(str::to_owned).collect()
}

/// Returns `None` if the protocol map is invalid or lacks the listener.
pub(super) fn protocol_of(settings: &Settings, listener: &str) -> Option<SecurityProtocol> {
    let protocols = listener::parse_protocols(settings.list(PROTOCOL_MAP)).ok()?;
    SecurityProtocol::parse(protocols.get(&listener.to_ascii_uppercase())?)
}

pub(super) fn properties_of(settings: &Settings, listener: &str) -> SecurityProperties {
    let mut properties = SecurityProperties::default();
    for setting in table::security_keys().filter_map(|key| settings.get(key.name)) {
        let key = setting.key.name;
        properties.set(key, setting, settings.provided_file(key));
    }
    // KIP-684: the unprefixed key would lock out the SASL clients of existing brokers.
    if protocol_of(settings, listener) == Some(SecurityProtocol::SaslSsl) {
        let (key, none) = (CLIENT_AUTH.to_owned(), "none".to_owned());
        properties.values.insert(key, none);
    }
    let own = settings.per_listener();
    let mut own: Vec<_> = own
        .filter(|(name, _)| name.listener.eq_ignore_ascii_case(listener))
        .collect();
    own.sort_by_key(|(name, _)| name.mechanism.is_some());
    for (name, setting) in own {
        // Only one mechanism reads these keys, so both forms mean the same.
        let is_of_oauth =
            name.mechanism == Some("oauthbearer") && name.key.name.starts_with("sasl.oauthbearer.");
        let unprefixed = is_of_oauth.then(|| name.key.name.to_owned());
        for key in unprefixed.into_iter().chain([name.short_name()]) {
            properties.set(&key, setting, settings.provided_file(&name.full_name()));
            properties.full_names.insert(key, name.full_name());
        }
    }
    for login in settings.file_logins() {
        if login.listener.eq_ignore_ascii_case(listener) && properties.get(&login.key).is_none() {
            let entry = login.entry.expose().to_owned();
            properties.values.insert(login.key.clone(), entry);
            (properties.full_names).insert(login.key.clone(), login.section.clone());
        }
    }
    properties
}
