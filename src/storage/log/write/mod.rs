//! The write path: from the tail to durable segments.

pub(super) mod allocate_ahead;
pub(super) mod append_types;
mod byte_clock;
pub(super) mod committer;
pub(super) mod completion;
pub(super) mod disk_budget;
pub(super) mod estimate;
pub(super) mod flush_file;
pub(super) mod hardening;
mod placing;
mod policy;
pub(super) mod positions;
pub(super) mod readers;
pub(super) mod roll;
pub(super) mod rounds;
pub(super) mod tail;
pub(super) mod tail_budget;
pub(super) mod transactional;
pub(super) mod unwritten;
mod write_kind;
pub(super) mod write_window;
pub(super) mod writer;
pub(super) mod zero_ahead;
