//! Runs the [transaction coordinators](ringlog_state::coordinator::transactions) that a shard
//! leads, and carries the calls between them and partition leaders, on this node or another.

pub(super) mod coordinators;
mod enlist;
mod markers;

pub use markers::MARKER_TIMEOUT;
