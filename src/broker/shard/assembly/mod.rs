//! Builds a shard from the kernel and its features, and starts and stops the node. No other folder
//! sees all parts.

mod join;
pub(super) mod lifecycle;
pub(super) mod plan;
