//! `ringlog cluster verify`: compares the replicas of partitions below the high watermark.
//!
//! | File | Job |
//! |---|---|
//! | `command` | Arguments, progress and the exit code |
//! | `scan` | Walks through one partition, and follows changes of its replicas |
//! | `brokers` | Throttled requests to individual replicas |
//! | `compare` | Compares batches, without I/O |
//! | `findings`, `output` | A partition's result, and its text and JSON |
//!
//! # Non-obvious
//! - The command fetches as a consumer without a rack (KIP-392). An in-sync follower then responds
//!   from its own log, and the leader neither redirects the fetch nor counts it towards the ISR.
//! - A leader serves offsets below its local log from the object store, and its response does not
//!   show that. Its local log start offset is therefore checked after each fetch.
//! - A missing record is not a difference. Replicas are compacted independently, and no setting
//!   shows that a topic was compacted in the past.

mod brokers;
mod command;
mod compare;
mod findings;
mod output;
mod scan;
#[cfg(test)]
mod tests;

pub(crate) use command::Unverified;
pub(super) use command::{VerifyArgs, run};
