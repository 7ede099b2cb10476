//! Configuration: one table of keys, and everything that is derived from it.
//!
//! - [`table`]: the keys that Ringlog implements, by theme, with type, default, valid values, scope
//!   and description. A key that is only stored says why it has no effect.
//! - [`kafka_names`]: Kafka's other broker keys, with the reason why each has no effect.
//! - [`decode_properties`] and [`properties`]: the encoding and syntax of `server.properties`.
//! - [`jaas`] and [`regex`]: the Java syntaxes that values use.
//! - [`images`]: the settings that the scripts of Kafka's container images derive.
//! - [`tiering`]: the object store, and the rules for tiered topics.
//! - [`Settings`]: the file, the environment and the `-o` overrides, validated against the table.
//! - [`BrokerConfig`] and `TopicSettings`: the typed values that the rest of the broker reads.
//!   [`TopicConfig`] is the public subset of the latter.
//! - [`DynamicBrokerConfig`]: the current settings of a running broker, and their description for
//!   clients ([`Described`]).
//!
//! This module performs no I/O. The caller supplies text, variables and a function to read files.
//!
//! # Non-obvious
//! - An unknown key in a file is a warning, as in Kafka, unless it resembles a key whose absence
//!   could lose data or weaken security. An unknown key in `-o` is always an error.
//! - An invalid value of a cluster key is an error only in cluster mode, and one of a security key
//!   only if a listener uses TLS or SASL or the authorizer is enabled.
//! - A topic key takes its default from the first of its broker synonyms that is set
//!   (`segment.ms`: `log.roll.ms`, then `log.roll.hours`), as in Kafka's
//!   `ServerTopicConfigSynonyms`.
//! - A topic's overrides are stored as text in the metadata, so [`TopicConfig::resolve`] can be
//!   called again when the broker's defaults change.

mod assignors;
mod broker;
pub(crate) mod client_names;
mod cluster;
mod cluster_check;
mod compaction;
mod cordon;
mod describe;
mod document;
mod dynamic;
mod encoding;
mod environment;
mod error;
mod fetch_path;
pub(crate) mod group_overrides;
mod groups;
mod host_share;
mod images;
mod ineffective;
mod initial_voters;
mod inputs;
mod io_budgets;
pub(crate) mod jaas;
pub mod kafka_names;
mod key;
mod listener;
mod listener_stores;
mod loader;
mod logins;
mod memory;
mod per_listener;
pub(crate) mod previous_release;
mod profiling;
pub mod properties;
pub(crate) mod providers;
pub(crate) mod regex;
mod replication;
mod security;
mod security_check;
mod settings;
mod shard_cpus;
mod share;
mod streams;
pub mod table;
#[cfg(test)]
mod tests;
mod tiering;
mod together;
mod topic;
mod topic_config;
mod transactions;
mod unknown;
mod value;
mod zookeeper;

pub use broker::{BrokerConfig, MetricsListener};
pub(crate) use cluster::ClusterConfig;
#[cfg(test)]
pub(crate) use cluster::QuorumVoter;
pub(crate) use compaction::{CleanerConfig, CompactionConfig};
pub(crate) use cordon::CORDONED_LOG_DIRS;
pub use describe::{ConfigSource, Described, DescribedSynonym, TopicDescription};
pub use document::document;
pub(crate) use dynamic::alterable_broker_key;
pub use dynamic::{BrokerLevel, DynamicBrokerConfig, Overrides};
pub(crate) use encoding::as_java_reads;
pub use encoding::decode_properties;
pub use error::{ConfigError, ConfigErrors, InvalidBrokerConfig, InvalidTopicConfig, Place};
pub use fetch_path::FetchPath;
pub(crate) use groups::{GroupSettings, ServerAssignor};
pub(crate) use images::ScramUser;
pub(crate) use initial_voters::{InitialVoter, InitialVoters, VOTER_COUNT_MAX};
pub(crate) use inputs::{Host, Inputs, Variables};
pub use key::{Key, Kind, Scope, Support, Synonym, Valid};
pub use listener::{HostPort, Listener};
pub(crate) use listener_stores::StoreKey;
pub use memory::MemoryBudget;
pub(crate) use replication::{ReplicationRates, Throttled, allows_unclean_election};
pub(crate) use security::{AuthorizerConfig, SecurityProperties, SecurityProtocol};
pub use settings::{Setting, Settings, Source};
pub(crate) use shard_cpus::ShardCpus;
pub(crate) use share::{DeadLetterTopic, ShareGroupSettings, ShareOffsetReset, ShareSettings};
pub(crate) use streams::{STREAMS_ASSIGNOR, StreamsSettings};
pub(crate) use tiering::{
    REMOTE_STORAGE_ENABLE, RESTORED_FROM, RemoteSettings, RestoreSource, STORE_URL, StoreLocation,
    StoreSettings, TieringConfig, check_tiering, is_tiered,
};
pub(crate) use topic::TopicSettings;
pub use topic::{AckClass, CleanupPolicy, StoredCompression, TimestampType};
pub use topic_config::TopicConfig;
pub(crate) use transactions::TransactionSettings;
pub(crate) use unknown::looks_like_a_key;
pub use value::{Secret, VALUE_SIZE_MAX, Value};
