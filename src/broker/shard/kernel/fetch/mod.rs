//! Fetches: reading from the owners of partitions, waiting for records, and sessions.

mod aborted;
mod access;
pub(in crate::shard) mod delivery;
mod direct_reads;
pub(in crate::shard) mod partition_reads;
pub(in crate::shard) mod query;
pub(in crate::shard) mod ranges;
pub(in crate::shard) mod sessions;
mod split_batches;
pub(in crate::shard) mod state;
pub(in crate::shard) mod subscription;
pub(in crate::shard) mod watch;
