//! What a fetcher is made with. Names and defaults are Kafka's.

use std::time::Duration;

use ringlog_base::types::{Offset, Timestamp};

use crate::client::admin::OffsetSpec;

/// Options of a [`Fetcher`](super::Fetcher).
#[derive(Clone, Debug)]
pub struct FetchOptions {
    /// `fetch.max.wait.ms`
    pub max_wait: Duration,
    /// `fetch.min.bytes`
    pub min_bytes: i32,
    /// `fetch.max.bytes`, of one answer; a first batch may be larger.
    pub max_bytes: i32,
    /// `max.partition.fetch.bytes`; a first batch may be larger.
    pub partition_max_bytes: i32,
    /// Bytes that may wait for [`Fetcher::next`](super::Fetcher::next); polls pause above. One
    /// answer of each broker may come on top.
    pub buffered_size_max: usize,
    /// `check.crcs`
    pub check_crcs: bool,
    /// `isolation.level`
    pub isolation: Isolation,
    /// `auto.offset.reset`: where to go on when the position is outside the log. A topic that was
    /// deleted and made anew is read from its beginning, unless this is [`OffsetReset::Error`].
    pub reset: OffsetReset,
    /// How long a partition may be refused without a break, with codes that may go away by
    /// themselves, before that ends its reading. `None`: for ever.
    pub refusal_timeout: Option<Duration>,
}

impl Default for FetchOptions {
    fn default() -> FetchOptions {
        FetchOptions {
            max_wait: Duration::from_millis(500),
            min_bytes: 1,
            max_bytes: 50 << 20,
            partition_max_bytes: 1 << 20,
            buffered_size_max: 64 << 20,
            check_crcs: true,
            isolation: Isolation::ReadUncommitted,
            reset: OffsetReset::Error,
            refusal_timeout: None,
        }
    }
}

/// How far reads go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    /// To the high watermark.
    ReadUncommitted,
    /// To the last stable offset.
    ReadCommitted,
}

impl Isolation {
    pub(in crate::client) fn code(self) -> i8 {
        match self {
            Isolation::ReadUncommitted => 0,
            Isolation::ReadCommitted => 1,
        }
    }

    /// Where such reads end now.
    pub fn end(self) -> OffsetSpec {
        match self {
            Isolation::ReadUncommitted => OffsetSpec::Latest,
            Isolation::ReadCommitted => OffsetSpec::LastStable,
        }
    }
}

/// What to do when the position is outside the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// The end of the log that the position has passed: neither does what retention has deleted
    /// end the reading, nor is all read again when the log has lost its tail. The position itself
    /// when the log has grown past it since. Kafka has no such.
    Nearest,
    /// The user is told.
    Error,
}

/// Where reading a partition starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartOffset {
    Earliest,
    /// The end of what may be read now.
    Latest,
    Offset(Offset),
    /// The first record with this timestamp (ms) or a later one; the end if there is none.
    Timestamp(Timestamp),
}
