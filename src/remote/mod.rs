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
//! | `orphans` | Deleting the segments that no manifest lists |
//! | `catalog` | Whole topics: describing, listing and deleting them |
//!
//! # Non-obvious
//! - No key is written twice with different contents, so a delayed request overwrites nothing and
//!   the store needs no conditional writes.
//! - An object is deleted only on positive evidence: a confirmed manifest that omits it, or a
//!   metadata record that deleted its topic. A topic that a cluster does not know is left alone.

pub(crate) mod catalog;
mod claim;
mod envelope;
mod index;
mod keys;
mod manifest;
mod orphans;
mod retention;
mod store;
#[cfg(test)]
mod tests;

pub(crate) use claim::{Claim, read_newest};
pub(crate) use index::{Chunk, INDEX_SIZE_MAX, SegmentIndex};
pub(crate) use keys::{ManifestName, PartitionKeys, SegmentId, Term, topic_directory};
pub(crate) use manifest::{Manifest, RemoteSegment, SEGMENTS_MAX, TopicDescription};
pub(crate) use orphans::Scan;
pub(crate) use retention::Limits;
pub(crate) use store::{RemoteError, Store};
