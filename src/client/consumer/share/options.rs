//! The options of a share consumer. Names and defaults are Kafka's.

use std::time::Duration;

/// `share.acknowledgement.mode`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcknowledgementMode {
    /// The next poll or commit accepts all records of the previous poll.
    #[default]
    Implicit,
    /// The application acknowledges each record.
    Explicit,
}

/// `share.acquire.mode`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcquireMode {
    /// Brokers deliver whole batches, so a poll can exceed `max.poll.records`.
    #[default]
    BatchOptimized,
    /// A poll never exceeds `max.poll.records`. It fails on a broker without ShareFetch version 2.
    RecordLimit,
}

/// Options of a [`ShareConsumer`](super::ShareConsumer). The start position, the isolation level
/// and the lock duration are settings of the group, on the broker.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShareConsumerOptions {
    /// `group.id`
    pub group_id: String,
    /// `share.acknowledgement.mode`
    pub acknowledgement_mode: AcknowledgementMode,
    /// `share.acquire.mode`
    pub acquire_mode: AcquireMode,
    /// `max.poll.records`. Whether a poll can return more depends on `acquire_mode`.
    pub max_poll_records: usize,
    /// `fetch.max.wait.ms`
    pub max_wait: Duration,
    /// `fetch.min.bytes`
    pub min_bytes: i32,
    /// `fetch.max.bytes`
    pub max_bytes: i32,
    /// `check.crcs`
    pub check_crcs: bool,
}

impl ShareConsumerOptions {
    /// Returns the defaults for a member of this share group.
    pub fn for_group(group_id: &str) -> ShareConsumerOptions {
        ShareConsumerOptions {
            group_id: group_id.to_owned(),
            acknowledgement_mode: AcknowledgementMode::default(),
            acquire_mode: AcquireMode::default(),
            max_poll_records: 500,
            max_wait: Duration::from_millis(500),
            min_bytes: 1,
            max_bytes: 50 << 20,
            check_crcs: true,
        }
    }
}
