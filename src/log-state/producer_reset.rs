//! Where a promoted mirror's log forgets the producers of its source.
//!
//! The reset precedes the first batch of the promotion's leader epoch, or of a later one. It takes
//! no offset, and only the metadata stores it. Every replay applies it again, so a snapshot at the
//! boundary is valid with or without the source's producers.
//!
//! **Invariant:** a log has its reset before it is recovered, and before its replica leads or
//! follows in that epoch. The metadata publishes the epoch and the reset together.

use ringlog_protocol::types::{LeaderEpoch, Offset};

use super::LogState;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerReset {
    /// The first epoch in which clients can write.
    pub leader_epoch: LeaderEpoch,
    /// The log end offset at the promotion.
    pub offset: Offset,
}

impl ProducerReset {
    /// Returns whether `log` has no batch from after the promotion.
    pub fn is_pending(self, log: &LogState) -> bool {
        // An unclean election can move the boundary, so the offset only stands in for an unknown
        // epoch: in an empty log, and at the start of a replay from a snapshot.
        match log.epochs.epoch_for_offset(log.log_end_offset - 1) {
            Some(epoch) => epoch < self.leader_epoch,
            None => log.log_end_offset <= self.offset,
        }
    }

    /// Prepares `log` for a batch of `leader_epoch`. A repetition has no effect.
    pub fn apply(self, log: &mut LogState, leader_epoch: LeaderEpoch) {
        if leader_epoch >= self.leader_epoch && self.is_pending(log) {
            log.producers.reset();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_batch_after_the_promotion_resets_the_producers() {
        let reset = ProducerReset {
            leader_epoch: 5,
            offset: 10,
        };
        for (case, epochs, end, next_epoch, is_reset) in [
            ("copied batch", &[(1, 0)][..], 8, 4, false),
            ("first local batch", &[(1, 0)], 10, 5, true),
            ("later leader", &[(1, 0), (7, 10)], 10, 7, true),
            ("second local batch", &[(1, 0), (5, 10)], 11, 6, false),
            ("shorter unclean leader", &[(1, 0)], 8, 6, true),
            ("its next batches", &[(1, 0), (6, 8)], 10, 6, false),
            ("longer unclean leader", &[(1, 0)], 12, 6, true),
            ("snapshot before a gap", &[], 8, 5, true),
            ("snapshot at the boundary", &[], 10, 5, true),
            ("later snapshot", &[], 11, 5, false),
            ("expired copy", &[(5, 10)], 10, 5, true),
            ("expired local batches", &[(6, 11)], 11, 6, false),
        ] {
            let mut log = LogState {
                log_end_offset: end,
                ..LogState::default()
            };
            for &(epoch, start) in epochs {
                log.epochs.assign(epoch, start);
            }
            log.producers.apply_marker(7, 0, 0, 0);
            reset.apply(&mut log, next_epoch);
            assert_eq!(log.producers.is_empty(), is_reset, "{case}");
        }
    }
}
