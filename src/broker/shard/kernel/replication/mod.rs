//! Replication on one shard: pushing to followers, fetching from leaders, changing ISRs and
//! repairing replicas.
//!
//! A follower without a lane (see `push`) is in its shard's fetcher for that leader. The leader
//! serves a fetcher as it serves consumers, through the mesh.

pub(in crate::shard) mod brokers;
pub(in crate::shard) mod condition;
mod directories;
mod fetcher;
mod isr_changes;
pub(in crate::shard) mod lag;
mod pace;
pub(in crate::shard) mod placement;
pub(in crate::shard) mod pulse;
pub(in crate::shard) mod push;
pub(in crate::shard) mod rebuild;
mod repair;
mod response;
mod speed_test;
mod standing;
pub(in crate::shard) mod state;
pub(in crate::shard) mod status;
pub(in crate::shard) mod throttle;

pub use state::BrokenReplication;
