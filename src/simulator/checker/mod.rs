//! Checks the invariants of every seed. The checkers run outside the simulated world, and clients
//! report to them what they sent, what was acknowledged and what they read.
//!
//! | file | what is in it |
//! |---|---|
//! | `records` | the sent records: their producer, order, guarantee and bytes |
//! | `partition` | which record is at which offset, and what must survive |
//! | `invariant` | the named invariants |
//! | `damage` | the permitted effects of disk corruption on a partition |
//! | `groups/` | committed offsets, partition owners and epochs of consumer groups |
//! | `topics` | which topics there are, by name and id; deleted ones stay deleted |
//!
//! A failed check returns the violated invariant, with a sentence that describes the problem.

mod damage;
mod groups;
mod invariant;
mod partition;
mod records;
mod topics;

pub(super) use damage::Corruption;
pub(super) use groups::{
    Fate, GroupChecker, GroupHistory, Lease, Membership, OffsetKey, Tick, TopicIds, Window,
    check_fenced_commit,
};
pub use invariant::{Invariant, Violation};
pub(super) use partition::{KnownBounds, Survives};
pub(super) use records::{Guarantee, Record, RecordRegistry};
pub(super) use topics::{Lifecycle, NameState, Seen, TopicListing, Topics};
