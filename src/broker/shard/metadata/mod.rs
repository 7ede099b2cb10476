//! The metadata on a shard: the controller and its log, and applying images.

pub(super) mod controller_log;
pub(super) mod descriptors;
pub(super) mod image;
pub(super) mod latest_epoch;
pub(super) mod log_work;
pub(super) mod metadata_log;
mod opening;
pub(super) mod producer_ids;
pub(super) mod published;
mod reassigned;
mod sole_replicas;
pub(super) mod state;
