//! Keys of the form `listener.name.<listener>.[<mechanism>.]<key>`.

use crate::broker::connection_rate;
use crate::key::Key;
use crate::table;

pub(crate) const PREFIX: &str = "listener.name.";

const MECHANISMS: &[&str] = &[
    "plain",
    "scram-sha-256",
    "scram-sha-512",
    "oauthbearer",
    "gssapi",
];

/// The keys that apply to the whole node although their names start with `ssl.` or `sasl.`.
const NODE_KEYS: &[&str] = &[
    "sasl.mechanism.controller.protocol",
    "sasl.mechanism.inter.broker.protocol",
    "ssl.reload.interval.ms",
];

const REAUTHENTICATION: &str = "connections.max.reauth.ms";

/// The parts of a prefixed key.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ListenerKey {
    /// In lowercase.
    pub(crate) listener: String,
    /// In lowercase.
    pub(crate) mechanism: Option<&'static str>,
    pub(crate) key: &'static Key,
}

impl ListenerKey {
    /// Parses `name` without regard to case. Listener names may contain dots, so the key is
    /// matched from the end.
    pub(crate) fn parse(name: &str) -> Option<ListenerKey> {
        let rest = name.strip_prefix(PREFIX)?.to_ascii_lowercase();
        let keys = table::security_keys().filter(|key| allows_prefix(key.name));
        let mut keys = keys.chain(table::broker_key(connection_rate::NAME));
        let (scope, key) = keys.find_map(|key| Some((before(&rest, key.name)?, key)))?;
        let takes_mechanism = key.name.starts_with("sasl.") || key.name == REAUTHENTICATION;
        let mut mechanisms = MECHANISMS.iter().filter(|_| takes_mechanism);
        let found = mechanisms.find_map(|it| Some((before(scope, it)?, Some(*it))));
        let (listener, mechanism) = found.unwrap_or((scope, None));
        Some(ListenerKey {
            listener: listener.to_owned(),
            mechanism,
            key,
        })
    }

    /// Returns the name without the listener prefix, such as `plain.sasl.jaas.config`.
    pub(super) fn short_name(&self) -> String {
        match self.mechanism {
            Some(mechanism) => format!("{mechanism}.{}", self.key.name),
            None => self.key.name.to_owned(),
        }
    }

    pub(crate) fn full_name(&self) -> String {
        format!("{PREFIX}{}.{}", self.listener, self.short_name())
    }
}

fn allows_prefix(name: &str) -> bool {
    let is_of_protocol = name.starts_with("ssl.") || name.starts_with("sasl.");
    (is_of_protocol && !NODE_KEYS.contains(&name))
        || [REAUTHENTICATION, "principal.builder.class"].contains(&name)
}

/// Returns the non-empty text before `.<suffix>`.
fn before<'a>(text: &'a str, suffix: &str) -> Option<&'a str> {
    let rest = text.strip_suffix(suffix)?.strip_suffix('.')?;
    (!rest.is_empty()).then_some(rest)
}

/// Returns each text that may be the key in a prefixed `name`, longest first.
pub(crate) fn possible_keys(name: &str) -> impl Iterator<Item = &str> {
    let rest = name.strip_prefix(PREFIX).unwrap_or_default();
    rest.match_indices('.').map(move |(at, _)| &rest[at + 1..])
}
