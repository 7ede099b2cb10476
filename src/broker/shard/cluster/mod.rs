//! A node's membership in a cluster. Everything here runs on shard 0.
//!
//! The quorum commits metadata entries, and the `loader` replays them into the node's controller.
//! The `publisher` gives the resulting images to the shards. On the quorum's leader, the same
//! controller is `active` and decides requests, which every node sends to it through `forward`.

mod active;
mod conversion;
mod drain;
mod examiner;
pub(super) mod forward;
mod gauges;
mod health;
mod heartbeat;
mod isr_log;
pub(super) mod load;
mod loader;
pub(super) mod node;
mod pace;
mod peer_addresses;
mod publisher;
pub(super) mod quorum_recovery;
mod recovery_marker;
mod registration;
pub(super) mod shutdown_record;
mod slow_brokers;
pub(super) mod start;
mod trial;
mod watch;
