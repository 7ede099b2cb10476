//! Feeds the records of a coordinator's log to its loader.

use ringlog_protocol::batch::{BatchError, BatchHeader, ControlRecord, Record};
use ringlog_protocol::types::Offset;

use super::machine::{Loader, StoredRecord, Unreadable};

/// A load in progress.
pub struct Replay<L> {
    pub loader: L,
    pub record_count: u64,
    /// How many records were skipped. Their checksums are valid, so they were written by a newer
    /// Kafka, or by a producer before the topic was closed to producers.
    pub skipped_count: u64,
    pub first_skipped: Option<(Offset, Unreadable)>,
}

impl<L: Loader> Replay<L> {
    pub fn new(loader: L) -> Replay<L> {
        Replay {
            loader,
            record_count: 0,
            skipped_count: 0,
            first_skipped: None,
        }
    }

    pub fn record(&mut self, header: &BatchHeader, record: &Record<'_>) -> Result<(), BatchError> {
        self.record_count += 1;
        if header.is_control() {
            if let ControlRecord::EndTransaction { is_commit, .. } = ControlRecord::parse(record)? {
                self.loader.end_transaction(header.producer_id, is_commit);
            }
            return Ok(());
        }
        let stored = StoredRecord {
            offset: record.offset,
            transaction: header.is_transactional().then_some(header.producer_id),
            key: record.key.unwrap_or_default(),
            value: record.value,
        };
        if let Err(reason) = self.loader.replay(stored) {
            self.skipped_count += 1;
            self.first_skipped.get_or_insert((record.offset, reason));
        }
        Ok(())
    }
}
