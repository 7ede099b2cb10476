//! The controller of a single node, and its metadata log. `cluster` replaces both in a cluster.

pub(super) mod controller_log;
pub(super) mod latest_epoch;
pub(super) mod metadata_log;
