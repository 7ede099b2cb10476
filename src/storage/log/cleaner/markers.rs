//! Decides which transaction markers a compacted log still needs.
//!
//! A marker is needed while a batch of its transaction remains, while a producer snapshot has the
//! transaction open, and while it is the only record of a producer's current epoch. After that it
//! is treated like a tombstone: it stays for `delete.retention.ms`, for readers that have seen the
//! transaction's records.

use std::collections::BTreeSet;

use ringlog_log_state::ProducerState;
use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::{ProducerEpoch, ProducerId};

pub(super) struct Markers {
    /// The producers whose next marker is needed.
    awaited: BTreeSet<ProducerId>,
    /// The active producers that have no batch in their current epoch.
    only_markers: BTreeSet<(ProducerId, ProducerEpoch)>,
    /// The pass reads every segment from the first on, so it sees all batches of a transaction.
    pub(super) is_complete: bool,
}

impl Markers {
    pub(super) fn new(producers: &ProducerState) -> Markers {
        let without_batches = producers.iter().filter(|it| it.batches().is_empty());
        let epochs = without_batches.map(|it| (it.producer_id, it.producer_epoch));
        Markers {
            awaited: BTreeSet::new(),
            only_markers: epochs.collect(),
            is_complete: false,
        }
    }

    /// Records the snapshot at the start of a new segment, from which recovery may replay the log.
    pub(super) fn add_snapshot(&mut self, producers: &ProducerState) {
        let open = producers
            .iter()
            .filter(|it| it.current_txn_first_offset.is_some());
        self.awaited.extend(open.map(|it| it.producer_id));
    }

    /// Records a data batch that stays in the log, even if it is emptied.
    pub(super) fn add_retained(&mut self, batch: &BatchHeader) {
        if batch.is_transactional() {
            self.awaited.insert(batch.producer_id);
        }
    }

    /// Records the next control batch, and returns whether it is needed.
    pub(super) fn is_needed(&mut self, batch: &BatchHeader) -> bool {
        let (id, epoch) = (batch.producer_id, batch.producer_epoch);
        !batch.is_transactional()
            || self.awaited.remove(&id)
            || self.only_markers.contains(&(id, epoch))
    }
}
