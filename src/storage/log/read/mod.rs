//! Reads of batches, from the tail or from segments, and their verification.

pub(super) mod ahead;
pub(super) mod continuity;
pub(super) mod history;
pub(super) mod index_search;
pub(super) mod read_size;
pub(super) mod reader;
pub(super) mod sealed_index;
pub(super) mod time_lookup;
pub(super) mod verification;
