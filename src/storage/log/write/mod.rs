//! The write path: from the tail to durable segments.

pub(super) mod allocate_ahead;
pub(super) mod append_types;
mod byte_clock;
pub(super) mod committer;
pub(super) mod flush_file;
mod measure;
mod placing;
pub(super) mod positions;
pub(super) mod readers;
pub(super) mod roll;
pub(super) mod scheduling;
pub(super) mod shared_disk;
pub(super) mod tail;
pub(super) mod tail_budget;
pub(super) mod transactional;
pub(super) mod unwritten;
pub(super) mod writer;
