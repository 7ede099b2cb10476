//! Operations for replicas: copying, truncating, moving and quarantining a log.

mod comparison;
pub(super) mod cut_search;
pub(super) mod future;
pub(super) mod high_watermarks;
mod lost_records;
pub(super) mod quarantine;
pub(super) mod replication;
pub(super) mod restart;
pub(super) mod truncation;
mod unserved;
