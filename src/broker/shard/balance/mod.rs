//! Moves partitions between the shards of a node while they serve, to even out the cores' load.
//!
//! | File | Contents |
//! |---|---|
//! | `load` | Measures a shard, and estimates the share of each partition |
//! | `policy` | Decides on moves, without I/O |
//! | `driver` | Shard 0's task, which carries out one move at a time |
//! | `steps` | What each shard does for a move |
//! | `random` | Replaces the policy in simulations |
//!
//! **Invariant:** no request for a partition, and no command to all shards, is on the mesh while
//! the partition has no owner. Nothing is forwarded, so each shard's requests keep their order.

mod driver;
mod load;
mod policy;
mod random;
mod steps;

pub(super) use driver::{Balance, start_balancing};
pub use random::RandomMoves;
