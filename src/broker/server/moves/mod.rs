//! Moves client connections between shards, between two requests.
//!
//! `affinity` takes a sequential producer to the shard of its partition, and `balancer` takes a
//! heavy connection to a shard with less traffic. `transfer` carries out both decisions.

mod affinity;
mod balancer;
mod policy;
mod transfer;

pub(super) use affinity::Affinity;
pub(super) use balancer::Weight;
pub(super) use transfer::{
    Departure, Move, Mover, Routes, Source, next_move, receive, sample, serve, wait_to_leave,
};
