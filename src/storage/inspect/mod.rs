//! Reads Ringlog's and Kafka's log files at rest, for `ringlog log dump` and `ringlog log verify`.
//! This module writes nothing, takes no lock against a broker and needs no shard: it reads with
//! blocking calls, through [`Files`].
//!
//! | Task | Item |
//! |---|---|
//! | Identify a file | [`FileKind`] |
//! | List a segment's batches, and why they end | [`BatchWalk`] |
//! | Decode the small files | [`read_small_file`], then `log_state` |
//! | Check that startup would find a log valid | [`verify_partition`], [`verify_log_directory`] |
//!
//! # Non-obvious
//! - A walk skips a batch with a wrong CRC by its length. Recovery and verification stop there.
//! - Compaction leaves gaps between offsets. In a Kafka partition they may be anywhere. In a
//!   Ringlog partition, which has a [`crate::log::CHECKPOINT_FILE`], that file and the manifests of
//!   the cleaned segments give the offset below which gaps may occur.

mod abort_check;
mod batch_walk;
mod cleaned;
mod directory;
mod files;
mod index_check;
mod journal;
mod kind;
mod partition;
mod report;
mod rest;
mod segment;
mod state_check;
#[cfg(test)]
mod tests;

pub use batch_walk::{BatchWalk, StoredBatch};
pub use cleaned::manifest_base_offset;
pub use directory::verify_log_directory;
pub use files::{Files, ReadAt, read_small_file};
pub use journal::JournalContents;
pub use kind::FileKind;
pub use partition::{PartitionOptions, verify_partition};
pub use report::{Finding, Report, Severity, Summary};
pub use rest::find_batches;
pub use segment::written_at_most;
