//! What must hold, whatever a seed does: kept outside of the simulated world, told by the clients
//! what they sent, what was acknowledged and what they read.
//!
//! | file | what is in it |
//! |---|---|
//! | `records` | what was sent: who, in which order, with what promise, and the bytes of a record |
//! | `partition` | which record is at which offset, and what must survive |
//! | `invariant` | the promises by name |
//! | `damage` | what a damaged disk may do to a partition |
//! | `groups/` | committed offsets, partition owners and epochs of consumer groups |
//! | `topics` | which topics there are, by name and id; deleted ones stay deleted |
//!
//! Every check returns the promise that is not kept, with a sentence that says what is wrong.

mod damage;
mod groups;
mod invariant;
mod partition;
mod records;
mod topics;

pub(super) use damage::Damage;
pub(super) use groups::{
    Fate, GroupChecker, GroupHistory, Lease, Membership, OffsetKey, Tick, TopicIds, Window,
    check_fenced_commit,
};
pub use invariant::{Invariant, Violation};
pub(super) use partition::{KnownBounds, Survives};
pub(super) use records::{Guarantee, Record, RecordRegistry};
pub(super) use topics::{Lifecycle, NameState, Seen, TopicListing, Topics};
