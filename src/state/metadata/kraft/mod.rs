//! Reads the metadata of Kafka in KRaft mode, as far as importing its log directory requires
//! (decision 9): its records, the resulting state, and the equivalent Ringlog records.
//!
//! A value in Kafka's metadata log is a frame version (1), the record's type and version as
//! uvarints, and a flexible message (Kafka's `metadata/src/main/resources/common/metadata`).
//!
//! # Non-obvious
//!
//! - Unsupported metadata is rejected, never omitted: a client would silently lose its delegation
//!   token or quota. So are unknown record types.
//! - The records of a metadata transaction (KIP-868) take effect only at its End record.
//! - Kafka removes a stopping node's leadership, so after a clean shutdown leaders are -1.

mod image;
mod reader;
mod record;
mod security;
#[cfg(test)]
mod tests;
mod translate;

pub use image::KraftImage;
pub use record::KraftError;
pub use translate::{NotTranslatable, translate};
