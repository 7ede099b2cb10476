//! The partitions that a shard owns: appends, offset lookups and background maintenance.

pub(super) mod append;
pub(super) mod cleaner;
pub(super) mod delete_records;
pub(super) mod describe;
mod drain;
pub(super) mod enlistment;
mod follower_write;
mod handover;
pub(super) mod high_watermark_file;
pub(super) mod leader_epochs;
pub(super) mod list_offsets;
pub(super) mod markers;
mod mover;
pub(super) mod moves;
mod partition_map;
pub(super) mod produce;
mod produce_limits;
pub(super) mod producer_expiry;
mod refused_producers;
pub(super) mod replica;
pub(super) mod retention;
pub(super) mod role;
pub(super) mod state;
mod transactional_batch;
pub(super) mod verification;
