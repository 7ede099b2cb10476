//! Reads that return a range of a segment file instead of bytes. A connection sends it with
//! sendfile or splice, or copies it in chunks for TLS.
//!
//! Batches are verified when they are loaded into the page cache. While their pages stay resident,
//! later reads need neither I/O nor a checksum.
//!
//! | file | job |
//! |---|---|
//! | `read` | serving a read: cache hit, load, prefetch |
//! | `scan` | verifying the batches in a buffer |
//! | `files` | opening a segment |
//!
//! # Non-obvious
//! - This path reports no errors. It declines, and the direct read that follows finds the corrupt
//!   batch, the misleading index entry or the I/O error.
//! - The page in which the next write of an active segment begins is never cached. Records in it
//!   come from a direct read.

mod files;
mod read;
mod scan;

pub use read::FileRecords;
