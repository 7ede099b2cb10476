//! The delivery state of share groups (KIP-932): share partitions and share sessions. Sans-I/O;
//! `shard/share/` drives it.
//!
//! A [`SharePartition`] is one group's view of one partition. Records below its start offset are
//! finished. Each later record is in one of these states:
//!
//! ```text
//!              acquire                acknowledge                  write succeeds
//!  Available ----------> Acquired -----------------> Acknowledging --------------> Acknowledged,
//!      ^                  |    ^                          |                        Archived or
//!      +------------------+    +--------------------------+                        Available
//!   lock expires or session closes       write fails
//! ```
//!
//! In a group with a dead-letter topic (KIP-1191), a record that is rejected or reaches the
//! delivery limit is *Archiving* before it is Archived.
//!
//! **Invariant:** the start offset never passes an Archiving record, in memory or in a write.
//!
//! # Non-obvious
//! - Acquisitions are not stored, so a new leader delivers the records in flight again.
//! - Changes that no client waits for, such as an expired lock, take effect at once. They are
//!   stored with the next write and are not rolled back.

mod acknowledgement;
mod sessions;
mod state;
#[cfg(test)]
mod tests;

pub use acknowledgement::{Acknowledgement, parse_acknowledgements};
pub use sessions::{SessionIds, SessionKey, SessionRequest, ShareSessions};
pub use state::{
    AcquiredRange, Acquisition, DeadRange, Holder, Limits, Lock, RecordState, SessionEnd,
    SharePartition, StoredRange, StoredState,
};
