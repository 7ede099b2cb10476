//! The offset and time indexes of segments: their entries, their files and the cache of blocks.

pub(super) mod cache;
pub(super) mod entries;
pub(super) mod files;
