//! The partitions that a shard owns: appends, offset lookups and background maintenance.

pub(in crate::shard) mod append;
pub(in crate::shard) mod cleaner;
pub(in crate::shard) mod delete_records;
pub(in crate::shard) mod describe;
mod drain;
pub(in crate::shard) mod enlistment;
mod follower_write;
mod handover;
pub(in crate::shard) mod high_watermark_file;
pub(in crate::shard) mod leader_epochs;
pub(in crate::shard) mod list_offsets;
pub(in crate::shard) mod markers;
mod mover;
pub(in crate::shard) mod moves;
mod partition_map;
pub(in crate::shard) mod produce;
mod produce_limits;
pub(in crate::shard) mod producer_budget;
pub(in crate::shard) mod producer_expiry;
mod refused_producers;
pub(in crate::shard) mod replica;
pub(in crate::shard) mod retention;
pub(in crate::shard) mod role;
mod stalled_produce;
pub(in crate::shard) mod state;
mod transactional_batch;
pub(in crate::shard) mod verification;
