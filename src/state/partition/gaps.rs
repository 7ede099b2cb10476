//! Decides whether a follower may continue its log across records that its leader has compacted.
//!
//! A removed record may be a tombstone or a marker for records that the follower has. No cleaner
//! removes one while a replica is outside the ISR. That does not protect a log that was restored
//! from a backup, or a copy that continues at a leader which has compacted further than the first.

use ringlog_protocol::batch::{BatchIter, CrcCheck};
use ringlog_protocol::types::{NodeId, Offset, Timestamp};

/// What this process knows of the origin of a follower's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Continuity {
    Unknown,
    /// It was empty, and has only this leader's records.
    CopiedFrom(NodeId),
    /// It has had every committed record.
    CaughtUp,
}

impl Continuity {
    /// Returns the state once the log takes records from `leader`.
    pub(super) fn after(self, leader: NodeId, log: LogPosition) -> Continuity {
        match self {
            _ if log.end >= log.leader_high_watermark => Continuity::CaughtUp,
            _ if log.start == log.end => Continuity::CopiedFrom(leader),
            Continuity::CopiedFrom(first) if first != leader => Continuity::Unknown,
            known => known,
        }
    }
}

/// A follower's log, before it appends a response.
#[derive(Clone, Copy, Debug)]
pub struct LogPosition {
    pub start: Offset,
    pub end: Offset,
    pub leader_high_watermark: Offset,
}

/// Returns whether `records` lack a committed offset from the log's end on.
pub(super) fn has_committed_gap(log: LogPosition, records: &[u8]) -> bool {
    let mut end = log.end;
    for batch in BatchIter::new(records, CrcCheck::Skip) {
        if batch.base_offset > end || batch.record_count <= batch.last_offset_delta {
            return end < log.leader_high_watermark;
        }
        end = batch.next_offset();
    }
    false
}

/// Returns whether a tombstone that was appended after a log's `latest` timestamp may have expired.
/// Half of `delete.retention.ms` is a margin for producers' clocks.
pub fn may_have_expired(latest: Option<Timestamp>, now: Timestamp, retention_ms: i64) -> bool {
    latest.is_none_or(|latest| now.saturating_sub(latest) >= retention_ms / 2)
}

#[cfg(test)]
mod tests {
    use ringlog_protocol::batch::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::partition::Follower;

    /// Returns batches of one record at these offsets.
    fn batches(offsets: &[Offset]) -> Vec<u8> {
        let batch = |offset: &Offset| {
            let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
            builder.append(0, Some(&b"key"[..]), None, &[]);
            let mut bytes = builder.close().to_vec();
            bytes[..8].copy_from_slice(&offset.to_be_bytes());
            bytes
        };
        offsets.iter().flat_map(batch).collect()
    }

    fn ending_at(end: Offset) -> LogPosition {
        LogPosition {
            start: 0,
            end,
            leader_high_watermark: 10,
        }
    }

    fn following(leader: NodeId) -> Follower {
        let mut follower = Follower::new(0);
        follower.assign(Some(leader), 0);
        follower
    }

    #[test]
    fn a_log_of_unknown_origin_doubts_only_committed_gaps() {
        let follower = following(1);
        for (end, offsets, expected) in [
            (4, &[4, 5][..], false),
            (4, &[5][..], true),
            (4, &[4, 6][..], true),
            (9, &[9, 12][..], false),
            (0, &[5][..], false),
        ] {
            let is_doubted = follower.doubts_gap(ending_at(end), &batches(offsets));
            assert_eq!(is_doubted, expected, "{offsets:?} after {end}");
        }
    }

    #[test]
    fn a_copy_trusts_the_gaps_of_its_first_leader_and_all_once_it_has_caught_up() {
        let mut follower = following(1);
        follower.will_append(ending_at(0));
        assert!(!follower.doubts_gap(ending_at(4), &batches(&[6])));
        follower.assign(Some(2), 1);
        assert!(follower.doubts_gap(ending_at(4), &batches(&[6])));
        follower.will_append(ending_at(10));
        follower.assign(Some(1), 2);
        let lagging = LogPosition {
            leader_high_watermark: 50,
            ..ending_at(10)
        };
        assert!(!follower.doubts_gap(lagging, &batches(&[20])));
    }

    #[test]
    fn a_recent_log_has_missed_no_tombstone() {
        assert!(!may_have_expired(Some(951), 1000, 100));
        assert!(may_have_expired(Some(950), 1000, 100));
        assert!(may_have_expired(None, 1000, 100));
    }
}
