//! Clusters of processes: formation, replication, failures and upgrades.

pub(crate) mod admin;
mod balance;
pub(crate) mod blocked_shards;
mod connection_rate;
pub(crate) mod controller_listener;
mod defaults;
pub(crate) mod failures;
pub(crate) mod format;
mod image;
pub(crate) mod leader_moves;
mod level_3_sample;
mod level_4_sample;
mod level_5_sample;
pub(crate) mod metrics;
pub(crate) mod owners;
mod pods;
pub(crate) mod procedures;
pub(crate) mod push;
pub(crate) mod replication;
pub(crate) mod replication_regressions;
pub(crate) mod start;
pub(crate) mod upgrades;
