//! Operations for replicas: appending another log's batches, truncating and restarting a log.

pub(super) mod cut_search;
mod lost_records;
pub(super) mod replication;
pub(super) mod restart;
pub(super) mod truncation;
