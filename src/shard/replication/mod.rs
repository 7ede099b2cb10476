//! Replication on one shard: fetching from leaders, changing ISRs and repairing replicas.
//!
//! Each shard has one fetcher, with one connection, for each broker that leads some of its
//! partitions. The leader serves it as it serves consumers, through the mesh.

pub(super) mod condition;
mod directories;
mod fetcher;
mod gauges;
mod isr_changes;
pub(super) mod placement;
mod repair;
mod response;
mod session;
pub(super) mod state;
pub(super) mod status;
pub(super) mod throttle;

pub(crate) use state::BrokenReplication;
