//! The replication state of an open log.

use std::cell::Cell;

use ringlog_io::Semaphore;
use ringlog_log_state::ProducerReset;
use ringlog_protocol::types::Offset;

/// The replication state of an open log.
pub(in crate::log) struct ReplicationState {
    /// Held by a truncation or a restart. A stop or a deletion waits for it.
    pub(in crate::log) rewinding: Semaphore,
    /// `None` until the shard sets one, which a single node never does.
    pub(in crate::log) high_watermark: Cell<Option<Offset>>,
    pub(in crate::log) checkpointed_high_watermark: Cell<Offset>,
    pub(in crate::log) has_corruption: Cell<bool>,
    pub(in crate::log) caches_tail: Cell<bool>,
    /// The log is being copied to another log directory.
    pub(in crate::log) is_copied: Cell<bool>,
    /// The lowest end offset after a truncation that the copy has yet to follow.
    pub(in crate::log) lowest_truncation: Cell<Option<Offset>>,
    pub(in crate::log) producer_reset: Cell<Option<ProducerReset>>,
    /// The appended bytes up to the last batch that the ISR had before this log.
    pub(in crate::log) catch_up_bytes: Cell<u64>,
}

impl Default for ReplicationState {
    fn default() -> ReplicationState {
        ReplicationState {
            rewinding: Semaphore::new(1),
            high_watermark: Cell::new(None),
            checkpointed_high_watermark: Cell::new(0),
            has_corruption: Cell::new(false),
            caches_tail: Cell::new(true),
            is_copied: Cell::new(false),
            lowest_truncation: Cell::new(None),
            producer_reset: Cell::new(None),
            catch_up_bytes: Cell::new(0),
        }
    }
}

impl ReplicationState {
    /// Records the log's new end.
    pub(in crate::log) fn truncated_to(&self, end: Offset) {
        self.lowest_truncation
            .update(|it| Some(it.map_or(end, |it| it.min(end))));
        self.high_watermark.update(|it| it.map(|it| it.min(end)));
        self.checkpointed_high_watermark.update(|it| it.min(end));
    }
}
