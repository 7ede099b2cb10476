//! Runs the [transaction coordinators](crate::coordinator::transactions) that a shard leads, and
//! carries the calls between them and partition leaders, on this node or another.

pub(super) mod coordinators;
mod enlist;
pub(super) mod links;
mod markers;

pub(crate) use enlist::Enlistment;
pub use markers::MARKER_TIMEOUT;
