//! Reading assigned partitions: long polls, one a broker at a time, whose answers wait in a bounded
//! queue while the next poll is under way.
//!
//! # Non-obvious
//! - A broker answers with whole batches, so the first one may begin before the offset that was
//!   asked for: [`FetchedPartition::for_each_record`] leaves those records out.
//! - Polls are of an incremental session (KIP-227) where the broker gives one: a partition that is
//!   not in an answer has brought nothing, and what was last told of it holds.
//! - Within a session, a fetch costs in proportion to the partitions in its response. Only a change
//!   of the assignment or the metadata, or an error, causes a scan of all partitions.
//! - [`Isolation::ReadCommitted`] reads up to the last stable offset. The records of aborted
//!   transactions come all the same, with a list of these: [`FetchedPartition::for_each_record`]
//!   leaves them out.

mod assignment;
mod fetched;
mod fetcher_handle;
mod options;
mod poll;
mod selection;
mod session;

pub use fetched::FetchedPartition;
pub use fetcher_handle::Fetcher;
pub use options::{FetchOptions, Isolation, OffsetReset, StartOffset};
