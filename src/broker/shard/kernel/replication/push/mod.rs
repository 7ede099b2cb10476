//! Pushed replication: each shard has one stream to each other broker.
//!
//! When an in-sync follower fetches from the tail cache, the leader offers it a lane. The follower
//! stops fetching the partition and accepts with its log end, which the leader checks for a
//! divergence. From then on the leader sends batches as it appends them, and the follower reports
//! what it has stored. Either end closes the lane for anything unusual, and Fetch deals with it.
//!
//! | Module | Runs on |
//! |---|---|
//! | `sender`, `access` | The leader's shard, which owns the partitions and the socket |
//! | `receiver` | The follower's shard with the socket, which follows the partitions |
//! | `follower` | The follower's shard that owns a partition |
//! | `socket`, `heartbeats`, `window` | Both ends |
//!
//! # Non-obvious
//! - A follower can have batches that its leader has not written. The leader never reuses their
//!   offsets in the same epoch: a log whose write has failed takes no more batches, and a restarted
//!   broker leads only in a new epoch.

pub(in crate::shard) mod access;
pub(in crate::shard) mod follower;
mod heartbeats;
mod inbox;
pub(in crate::shard) mod receiver;
pub(in crate::shard) mod sender;
mod socket;
pub(in crate::shard) mod window;
