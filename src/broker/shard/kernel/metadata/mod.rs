//! The metadata on a shard: applying images to its logs, and asking the controller for changes.

pub(in crate::shard) mod control;
mod created_replicas;
pub(in crate::shard) mod descriptors;
pub(in crate::shard) mod image;
mod list_file;
pub(in crate::shard) mod log_work;
mod opening;
pub(in crate::shard) mod partition_file;
pub(in crate::shard) mod producer_ids;
pub(in crate::shard) mod published;
mod reassigned;
mod replica_list;
pub(in crate::shard) mod state;
