//! Replication on one shard: pushing to followers, fetching from leaders, changing ISRs and
//! repairing replicas.
//!
//! A follower without a lane (see `push`) is in its shard's fetcher for that leader. The leader
//! serves a fetcher as it serves consumers, through the mesh.

pub(super) mod brokers;
pub(super) mod condition;
mod directories;
mod fetcher;
mod gauges;
mod isr_changes;
mod pace;
pub(super) mod placement;
pub(super) mod push;
mod repair;
mod response;
mod standing;
pub(super) mod state;
pub(super) mod status;
pub(super) mod throttle;

pub use state::BrokenReplication;
