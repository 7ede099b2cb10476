//! DeleteRecords: how far the start of a log may move.

use ringlog_protocol::types::{KafkaErrorCode, Offset};

use super::leader::Leader;

/// The offset of a request that means "all that may be read".
const HIGH_WATERMARK: Offset = -1;

impl Leader {
    /// Where the log is to start when a client deletes what lies before `offset` (-1: the high
    /// watermark), as Kafka's `Partition.deleteRecordsOnLeader`. An offset below the start changes
    /// nothing and is no error.
    ///
    /// `POLICY_VIOLATION` unless the topic `is_deletable`, which an only compacted one is not,
    /// `OFFSET_OUT_OF_RANGE` for another negative offset and beyond the high watermark, or the
    /// partition's error while it does not lead.
    pub fn check_delete_records(
        &self,
        offset: Offset,
        is_deletable: bool,
    ) -> Result<Offset, KafkaErrorCode> {
        self.check_leadership(-1)?;
        if !is_deletable {
            return Err(KafkaErrorCode::POLICY_VIOLATION);
        }
        let high_watermark = self.high_watermark();
        match offset {
            HIGH_WATERMARK => Ok(high_watermark),
            0.. if offset <= high_watermark => Ok(offset),
            _ => Err(KafkaErrorCode::OFFSET_OUT_OF_RANGE),
        }
    }
}
