//! Deletion of old segments.

pub(super) mod log_start;
mod snapshot;
mod tiering;
