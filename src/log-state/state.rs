//! The part of a log that the partition's state machine reads and changes.

use ringlog_protocol::types::Offset;

use super::{LeaderEpochCache, ProducerState};

/// The state that a log derives from its records. Owned by the log, on its shard; lent to the
/// partition's state machine for one step at a time.
///
/// **Invariant:** `log_end_offset` includes all appended records, written or not. This state does
/// not determine what may be acknowledged.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogState {
    pub producers: ProducerState,
    pub epochs: LeaderEpochCache,
    /// First offset that may be read.
    pub log_start_offset: Offset,
    /// Offset of the next record.
    pub log_end_offset: Offset,
}

impl LogState {
    /// Returns the offset below which every transaction has a marker below `high_watermark`.
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        match self.producers.transactions.first_unstable(high_watermark) {
            Some(first) => first.max(self.log_start_offset).min(high_watermark),
            None => high_watermark,
        }
    }

    /// Raises the log start offset to `offset`, unless it is already higher.
    pub fn raise_log_start(&mut self, offset: Offset) {
        self.log_start_offset = self.log_start_offset.max(offset);
        self.epochs.truncate_from_start(self.log_start_offset);
    }
}
