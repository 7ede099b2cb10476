//! Configuration: one table of keys, and everything that is derived from it.
//!
//! - [`table`]: the keys that Ringlog implements, by theme, with type, default, valid values, scope
//!   and description. A key that is only stored says why it has no effect.
//! - [`kafka_names`]: Kafka's other broker keys, with the reason why each has no effect.
//! - [`decode_properties`] and [`properties`]: the encoding and syntax of `server.properties`.
//! - [`jaas`] and [`regex`]: the Java syntaxes that values use.
//! - [`sources`]: files, variables and providers, and what Kafka's container images derive.
//! - [`broker`], [`cluster`], [`coordinators`], [`security`] and [`topic`]: typed settings by area.
//! - [`tiering`]: the object store, and the rules for tiered topics.
//! - [`Settings`]: the file, the environment and the `-o` overrides, validated against the table.
//! - [`BrokerConfig`] and [`TopicConfig`]: the typed values that the rest of the broker reads.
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

mod broker;
pub mod client_metrics;
pub mod client_names;
mod cluster;
mod coordinators;
mod describe;
mod document;
mod error;
pub mod jaas;
pub mod kafka_names;
mod key;
pub mod previous_release;
pub mod properties;
pub mod regex;
pub mod security;
mod security_keys;
mod settings;
mod sources;
pub mod table;
#[cfg(test)]
mod tests;
mod tiering;
mod topic;
mod value;

pub use broker::cordon::CORDONED_LOG_DIRS;
pub use broker::dynamic::{BrokerLevel, DynamicBrokerConfig, Overrides, alterable_broker_key};
pub use broker::fetch_path::FetchPath;
pub use broker::io_budgets::{FULL_BUDGET_SHARDS_MAX, IoBudgets};
pub use broker::io_driver::IoDriver;
pub use broker::listener::{HostPort, Listener};
pub use broker::memory::{MemoryBudget, SharedBudget};
pub use broker::shard_cpus::ShardCpus;
pub use broker::{BrokerConfig, MetricsListener};
pub use cluster::balance::{BalanceMode, BalanceSettings};
pub use cluster::degradation::DegradationSettings;
pub use cluster::initial_voters::{InitialVoter, InitialVoters, VOTER_COUNT_MAX};
pub use cluster::replication::{ReplicationRates, Throttled, allows_unclean_election};
pub use cluster::{ClusterConfig, QuorumVoter};
pub use coordinators::group_overrides;
pub use coordinators::groups::{GroupSettings, ServerAssignor};
pub use coordinators::share::{
    DeadLetterTopic, ShareGroupSettings, ShareOffsetReset, ShareSettings,
};
pub use coordinators::streams::{STREAMS_ASSIGNOR, StreamsSettings};
pub use coordinators::transactions::TransactionSettings;
pub use describe::{ConfigSource, Described, DescribedSynonym, TopicDescription};
pub use document::document;
pub use error::{ConfigError, ConfigErrors, InvalidBrokerConfig, InvalidTopicConfig, Place};
pub use key::{Key, Kind, Scope, Support, Synonym, Valid};
pub use security_keys::listener_stores::StoreKey;
pub(crate) use security_keys::logins::INTER_BROKER_MECHANISM;
pub(crate) use security_keys::{AuthorizerConfig, KERBEROS_RULES_KEY};
pub use security_keys::{SecurityProperties, SecurityProtocol};
pub use settings::{Setting, Settings, Source};
pub(crate) use sources::encoding::as_java_reads;
pub use sources::encoding::decode_properties;
pub(crate) use sources::images::ScramUser;
pub(crate) use sources::inputs::Variables;
pub use sources::inputs::{Host, Inputs};
pub use sources::providers;
pub use sources::unknown::looks_like_a_key;
pub use tiering::{
    DISABLE_COUNT, Lender, REMOTE_STORAGE_ENABLE, RESTORED_FROM, RemoteSettings, RestoreSource,
    STORE_URL, StoreLocation, StoreSettings, TieringConfig, check_tiering, disable_count,
    is_tiered,
};
pub use topic::compaction::{CleanerConfig, CompactionConfig};
pub use topic::{AckClass, CleanupPolicy, StoredCompression, TimestampType, TopicConfig};
pub use value::{Secret, VALUE_SIZE_MAX, Value};
