//! Derives a log's state and indexes from stored batches, and recognizes torn ones.

pub(super) mod batches;
pub(super) mod mixed;
