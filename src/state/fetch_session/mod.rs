//! Incremental fetch sessions (KIP-227): a client names its partitions once and then sends only
//! changes. A response includes only the partitions with new data or state.
//!
//! A [`SessionCache`] belongs to one shard, and creates and evicts its sessions.
//! [`IncrementalFetch::topics`] lists the partitions to read, and
//! [`IncrementalFetch::finish_request`] returns which of them the client must see. A partition that
//! is watched and has no news is *parked*, and costs a request nothing.
//!
//! # Non-obvious
//! - A session's epoch advances when a request begins, so that a repeated request is detected. It
//!   is checked again at the end, because another connection may have advanced it meanwhile.
//! - The order of a session's partitions is the order in which they are read: one that returned
//!   records moves to the end, so that the first do not starve the others.

mod cache;
mod session;
#[cfg(test)]
mod tests;

pub use cache::{
    EVICTION_AGE_MIN, FINAL_EPOCH, FetchContext, INITIAL_EPOCH, IncrementalFetch, PARTITIONS_MAX,
    SessionCache,
};
pub use session::{FetchSession, PartitionSummary};
