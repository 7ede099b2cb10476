//! The log cleaner: removes records that a later record with the same key replaces.
//!
//! One pass maps the keys of the dirty segments to their latest offsets, then rewrites the segments
//! from the oldest on and swaps each result in. `docs/compaction.md` describes the behaviour.
//!
//! | file | job |
//! |---|---|
//! | `plan` | whether a log is due, and which segments a pass covers |
//! | `pass` | one pass, from the key map to the last swap |
//! | `job` | a running pass: cancellation, throttling, sharing the CPU |
//! | `key_map`, `resources` | the latest offset of each key, and the broker's budget for it |
//! | `transactions` | which transactional batches were aborted |
//! | `markers` | which transaction markers are still needed |
//! | `input`, `filter`, `output` | reading segments, choosing records, writing the new segment |
//! | `swap`, `swap_recovery` | replacing segments at run time, and after a crash |
//! | `unchanged` | keeping a segment that loses nothing |
//!
//! # Non-obvious
//! - Only sealed segments enter the key map, so a record is replaced only by a durable one.
//! - Segments are swapped oldest first. A tombstone therefore never disappears before the values
//!   that it deletes, wherever a crash interrupts the pass.
//! - A cleaned segment keeps its base offset and ends with a batch at its last offset, if necessary
//!   an empty one. A read from any of its offsets finds a batch, and a lost end is detected.

mod filter;
mod input;
mod job;
mod key_map;
mod markers;
mod output;
mod pass;
mod plan;
mod resources;
mod swap;
mod swap_recovery;
mod transactions;
mod unchanged;

pub use job::CleanRequest;
pub use pass::CleanReport;
pub use resources::{BrokenCleaning, CleanerResources};
pub(crate) use swap::{CLEANED, SWAP_MANIFEST};
pub(super) use swap_recovery::{attach_manifests, finish_swaps, load_manifests};
