//! The table of the keys that Ringlog honours, with one file per theme.

mod cluster;
mod compaction;
mod fetch;
mod groups;
mod io;
mod log;
mod lookup;
mod network;
mod node;
mod retention;
mod security;
mod shard;
mod share;
mod streams;
mod tiering;
mod topics;
mod transactions;

pub(super) use cluster::{KEYS as CLUSTER_KEYS, is_cluster_key};
pub(super) use groups::KEYS as GROUP_KEYS;
pub use lookup::{Theme, broker_key, keys, themes, topic_key};
pub(super) use security::{is_security_key, security_keys};
pub(super) use share::KEYS as SHARE_KEYS;
pub(super) use tiering::is_kafka_store_key;
pub(super) use transactions::KEYS as TRANSACTION_KEYS;
