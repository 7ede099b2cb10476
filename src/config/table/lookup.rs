//! Looks up keys in the table.

use super::super::key::{Key, Scope};
use super::{
    cluster, compaction, fetch, groups, io, log, network, node, retention, security, shard, share,
    streams, tiering, topics, transactions,
};

/// In the order in which documents show them.
static THEMES: &[Theme] = &[
    theme("Node and directories", node::KEYS),
    theme("Connections and requests", network::KEYS),
    theme("Authentication", security::AUTHENTICATION_KEYS),
    theme("TLS", security::TLS_KEYS),
    theme("SASL", security::SASL_KEYS),
    theme("Delegation tokens", security::TOKEN_KEYS),
    theme("ACLs, audit log and quotas", security::AUTHORIZATION_KEYS),
    theme("Topics and replication", topics::KEYS),
    theme("Cluster", cluster::KEYS),
    theme("Segments, batches and flushing", log::KEYS),
    theme("Retention", retention::KEYS),
    theme("Compaction", compaction::KEYS),
    theme("Object store", tiering::STORE_KEYS),
    theme("Tiered topics", tiering::TOPIC_KEYS),
    theme("Fetching", fetch::KEYS),
    theme("Consumer groups", groups::KEYS),
    theme("Share groups", share::KEYS),
    theme("Dead-letter topics", share::DEAD_LETTER_KEYS),
    theme("Streams groups", streams::KEYS),
    theme("Transactions", transactions::KEYS),
    theme("Cores and memory", shard::KEYS),
    theme("I/O budgets", io::KEYS),
];

/// Keys that belong together.
#[derive(Debug)]
pub struct Theme {
    pub title: &'static str,
    pub keys: &'static [Key],
}

const fn theme(title: &'static str, keys: &'static [Key]) -> Theme {
    Theme { title, keys }
}

/// Every theme.
pub fn themes() -> &'static [Theme] {
    THEMES
}

/// Every key, theme by theme. A name is unique within its scope.
pub fn keys() -> impl Iterator<Item = &'static Key> {
    THEMES.iter().flat_map(|theme| theme.keys)
}

/// Returns the broker key with this name or alias.
pub fn broker_key(name: &str) -> Option<&'static Key> {
    keys().find(|key| key.scope == Scope::Broker && key.answers_to(name))
}

/// The topic key called `name`.
pub fn topic_key(name: &str) -> Option<&'static Key> {
    keys().find(|key| matches!(key.scope, Scope::Topic(_)) && key.name == name)
}
