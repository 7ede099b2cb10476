//! The write path: from the tail to durable segments.

pub(super) mod allocate_ahead;
mod append;
pub(super) mod committer;
pub(super) mod orders;
mod placing;
pub(super) mod roll;
pub(super) mod transactional;
mod trim;
pub(super) mod writer;
