//! A replica that does not lead: whom it follows, what it knows to be committed, and where it
//! truncates.

use ringlog_log_state::LogState;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, NodeId, Offset};

use super::gaps::{Continuity, LogPosition, has_committed_gap};

/// The state of a replica while another broker leads the partition, or none does.
///
/// **Invariant:** the high watermark covers only records that a leader has committed and that this
/// replica has written. It decreases only when an unclean election or a lost log removes them.
#[derive(Clone, Copy, Debug)]
pub struct Follower {
    /// The leader to fetch from.
    pub source: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    pub is_in_sync: bool,
    high_watermark: Offset,
    /// From the last response in this leader epoch that found no divergence.
    leader_high_watermark: Offset,
    continuity: Continuity,
}

impl Follower {
    /// Creates a replica that has no leader yet.
    pub fn new(high_watermark: Offset) -> Follower {
        Follower {
            source: None,
            leader_epoch: -1,
            is_in_sync: false,
            high_watermark,
            leader_high_watermark: high_watermark,
            continuity: Continuity::Unknown,
        }
    }

    /// Takes the metadata's state, and returns whether the source or its epoch has changed.
    pub fn assign(&mut self, source: Option<NodeId>, leader_epoch: LeaderEpoch) -> bool {
        assert!(
            leader_epoch >= self.leader_epoch,
            "the leader epoch went back from {} to {leader_epoch}",
            self.leader_epoch
        );
        if (source, leader_epoch) == (self.source, self.leader_epoch) {
            return false;
        }
        (self.source, self.leader_epoch) = (source, leader_epoch);
        self.leader_high_watermark = self.high_watermark;
        true
    }

    /// Asserts the invariants that hold while no operation changes the log.
    #[cold]
    pub fn check_invariants(&self, log: &LogState) {
        let bound = self.leader_high_watermark.min(log.log_end_offset);
        assert!(
            self.high_watermark <= bound,
            "{self:?} with log end offset {}",
            log.log_end_offset
        );
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub fn leader_high_watermark(&self) -> Offset {
        self.leader_high_watermark
    }

    /// The leader has confirmed that this log is a prefix of its own, and sent its high watermark.
    pub fn confirmed(&mut self, leader_high_watermark: Offset) {
        self.leader_high_watermark = self.leader_high_watermark.max(leader_high_watermark);
    }

    /// Returns whether the leader's `records` have a gap that may hide a tombstone, unless the log
    /// is [recent](super::may_have_expired).
    pub fn doubts_gap(&self, log: LogPosition, records: &[u8]) -> bool {
        self.continuity_at(log) == Continuity::Unknown && has_committed_gap(log, records)
    }

    /// Records that the log takes the leader's next records.
    pub fn will_append(&mut self, log: LogPosition) {
        self.continuity = self.continuity_at(log);
    }

    fn continuity_at(&self, log: LogPosition) -> Continuity {
        let known = self.continuity;
        self.source.map_or(known, |leader| known.after(leader, log))
    }

    /// Raises the high watermark as far as the log is written. Returns whether it has moved.
    pub fn advance(&mut self, written_end: Offset) -> bool {
        let reached = self.leader_high_watermark.min(written_end);
        let has_moved = reached > self.high_watermark;
        self.high_watermark = self.high_watermark.max(reached);
        has_moved
    }

    /// The log is being truncated to `end`.
    pub fn truncated(&mut self, end: Offset) {
        self.high_watermark = self.high_watermark.min(end);
        self.leader_high_watermark = self.high_watermark;
    }

    /// The log is empty and begins at `offset`.
    pub fn restarted(&mut self, offset: Offset) {
        (self.high_watermark, self.leader_high_watermark) = (offset, offset);
    }

    /// Checks a consumer's fetch (KIP-392). Whatever this replica cannot serve goes to the leader:
    /// OFFSET_OUT_OF_RANGE from a lagging replica would reset the consumer's position.
    pub fn check_fetch(
        &self,
        current_leader_epoch: LeaderEpoch,
        offset: Offset,
        log: &LogState,
    ) -> Result<(), KafkaErrorCode> {
        let has_offset = (log.log_start_offset..=log.log_end_offset).contains(&offset);
        match current_leader_epoch {
            _ if !self.is_in_sync || self.source.is_none() => {
                Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            epoch if epoch > self.leader_epoch => Err(KafkaErrorCode::UNKNOWN_LEADER_EPOCH),
            epoch if (0..self.leader_epoch).contains(&epoch) => {
                Err(KafkaErrorCode::FENCED_LEADER_EPOCH)
            }
            _ if has_offset => Ok(()),
            _ => Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }
}

/// Returns where a follower truncates when the leader's log has `epoch` as the last epoch that both
/// may share, ending at `leader_end` (KIP-101, KIP-279). The next fetch may find an earlier point.
pub fn truncation_point(log: &LogState, epoch: LeaderEpoch, leader_end: Offset) -> Offset {
    let own = log.epochs.end_offset_for(epoch, log.log_end_offset);
    let own_end = own.map_or(log.log_end_offset, |(_, end)| end);
    own_end.min(leader_end).min(log.log_end_offset)
}
