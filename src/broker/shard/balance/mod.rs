//! Moves partitions between the shards of a node while they serve, so that a load uses as many
//! cores as it needs.
//!
//! | File | Contents |
//! |---|---|
//! | `load` | Measures a shard, and estimates the share of each partition |
//! | `overload` | Notices that a shard with folded partitions is overloaded |
//! | `policy` | Decides on moves, without I/O |
//! | `driver` | Shard 0's task, which samples the shards and carries out the policy's plans |
//! | `attempt` | Moves one group of partitions under one hold |
//! | `steps` | What each shard does for an attempt |
//! | `handover` | Holds replicas between their source and their target |
//! | `random` | Replaces the policy in simulations |
//!
//! **Invariant:** no request for a partition, and no command to all shards, is on the mesh while
//! the partition has no owner. Nothing is forwarded, so each shard's requests keep their order.

mod attempt;
mod driver;
mod handover;
mod load;
mod overload;
mod policy;
mod random;
mod steps;

pub(super) use driver::{Balance, start_balancing};
pub use random::RandomMoves;
