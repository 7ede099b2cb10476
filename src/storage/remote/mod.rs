//! A partition's data in an object store (KIP-405): its formats, and the rules that let successive
//! leaders share it. `shard::tiering` connects this to logs and requests, and
//! `docs/tiered-storage.md` describes the layout.
//!
//! | File | Contents |
//! |---|---|
//! | `store` | Typed requests to the store, and errors |
//! | `keys` | The names of objects |
//! | `manifest`, `index`, `envelope` | The formats |
//! | `retention` | Which segments a limit removes |
//! | `claim` | Fencing, and writing manifests |
//! | `lease`, `location` | Distinguishing a node from a running copy of it |
//! | `roster` | Which new nodes may take a lease |
//! | `inventory` | Checking that a segment's objects exist |
//! | `orphans` | Deleting the segments that no manifest lists |
//! | `catalog` | Whole topics: describing and listing them |
//! | `deletion` | Deleting whole topics |
//!
//! # Non-obvious
//! - No key is written twice with different contents, so a delayed request overwrites nothing and
//!   the store needs no conditional writes.
//! - A manifest that omits an object does not justify deleting it, because operators copy and
//!   restore stores. Nor do other records at its offsets, because a backup reuses offsets.
//! - A topic that a cluster does not know is left alone.

pub mod catalog;
mod claim;
pub mod deletion;
mod envelope;
mod index;
mod inventory;
mod keys;
mod lease;
mod location;
mod manifest;
mod orphans;
mod renewals;
mod retention;
mod roster;
mod rules;
mod store;
#[cfg(test)]
mod tests;

pub use claim::{Claim, Listing, read_manifest, read_newest, superseded};
pub use index::{Chunk, INDEX_SIZE_MAX, SegmentIndex};
pub use inventory::{find_fault, read_index, read_producers};
pub use keys::{ManifestName, PartitionKeys, SegmentId, Term, parse_gap, topic_directory};
pub use lease::{LEASES, Lease};
pub use location::Location;
pub use manifest::{Manifest, RemoteSegment, SEGMENTS_MAX, TopicDescription};
pub use orphans::{Scan, read_quarantine};
pub use retention::Limits;
pub use roster::Roster;
pub use store::{RemoteError, Store};
