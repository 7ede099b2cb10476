//! Decides which client connections move between shards, and holds them on their way.
//!
//! `affinity` takes a sequential producer to the shard of its partition, and `balancer` takes a
//! heavy connection to a shard with less traffic. `connections/transfer.rs` carries out both
//! decisions.

mod affinity;
mod balancer;
mod policy;
mod routes;

pub(super) use affinity::Affinity;
pub(super) use balancer::{Sampled, Weight};
pub(super) use routes::{Mover, Moving, Routes, Source};
