//! Fetches: reading from the owners of partitions, waiting for records, and sessions.

mod aborted;
mod access;
pub(super) mod delivery;
pub(super) mod partition_reads;
pub(super) mod query;
pub(super) mod ranges;
pub(super) mod released;
pub(super) mod sessions;
pub(super) mod state;
pub(super) mod subscription;
pub(super) mod watch;
