//! The state that decides whether a partition accepts a producer's transactional batch or marker.

use ringlog_protocol::types::{ProducerEpoch, ProducerId};

use super::ProducerState;

/// One producer at the end of a partition's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionStatus {
    pub producer_epoch: ProducerEpoch,
    /// The coordinator epoch of the last marker; -1 before the first.
    pub coordinator_epoch: i32,
    /// The producer has transactional batches after its last marker.
    pub is_open: bool,
}

impl TransactionStatus {
    /// A producer that the partition does not know.
    pub const UNKNOWN: TransactionStatus = TransactionStatus {
        producer_epoch: -1,
        coordinator_epoch: -1,
        is_open: false,
    };

    pub fn of(producers: &ProducerState, producer_id: ProducerId) -> TransactionStatus {
        let entry = producers.get(producer_id);
        entry.map_or(TransactionStatus::UNKNOWN, |entry| TransactionStatus {
            producer_epoch: entry.producer_epoch,
            coordinator_epoch: entry.coordinator_epoch,
            is_open: entry.current_txn_first_offset.is_some(),
        })
    }

    /// Returns the status after further batches, which on their own give the status `later`.
    pub fn followed_by(self, later: TransactionStatus) -> TransactionStatus {
        TransactionStatus {
            coordinator_epoch: self.coordinator_epoch.max(later.coordinator_epoch),
            ..later
        }
    }
}
