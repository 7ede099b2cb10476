//! The result of a fetch for one partition.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use ringlog_protocol::batch::{
    BatchHeader, BatchIter, CrcCheck, DECOMPRESSED_SIZE_MAX, Decompressor, Record, RecordIter,
    ScanEnd,
};
use ringlog_protocol::types::{Offset, PartitionIndex, ProducerId, TopicPartition};

use crate::error::ClientError;

/// Whole batches of one partition. A result without batches signals the end of the log, once each
/// time that the position reaches it.
#[derive(Clone, Debug)]
pub struct FetchedPartition {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
    /// The offset that was asked for; the first batch may begin before it.
    pub fetch_offset: Offset,
    /// The offset after the last batch.
    pub next_offset: Offset,
    /// The readable end when the broker responded: the high watermark, or the last stable offset
    /// for `read_committed`. At the end of the log, it is at or below `next_offset`.
    pub end_offset: Offset,
    /// -1 while the leader of a tiered partition has not read it from the remote store.
    pub log_start_offset: Offset,
    /// The batches as stored in the log.
    pub records: Bytes,
    /// The transactions whose records are skipped, sorted by first offset.
    pub(super) aborted: Vec<Aborted>,
}

/// An aborted transaction: its producer's records from `first_offset` to the next marker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Aborted {
    pub(super) producer_id: ProducerId,
    pub(super) first_offset: Offset,
}

impl FetchedPartition {
    /// Wraps the valid batches at the start of `records`. Also returns the corruption after them.
    pub(crate) fn from_batches(
        partition: &TopicPartition,
        records: Bytes,
        crc_check: CrcCheck,
    ) -> (FetchedPartition, Option<ClientError>) {
        let mut fetched = FetchedPartition {
            topic: Arc::clone(&partition.topic),
            partition: partition.partition,
            fetch_offset: 0,
            next_offset: 0,
            end_offset: 0,
            log_start_offset: 0,
            records,
            aborted: Vec::new(),
        };
        let error = fetched.truncate_to_valid(crc_check);
        (fetched, error)
    }

    /// Returns whether the log had no more records when the broker responded.
    pub fn is_end(&self) -> bool {
        self.next_offset >= self.end_offset
    }

    /// The batches, control batches and those of aborted transactions included.
    pub fn batches(&self) -> BatchIter<'_> {
        BatchIter::new(&self.records, CrcCheck::Skip)
    }

    /// Calls `each` for the records from `fetch_offset` on, until it breaks. Control records are
    /// left out, and aborted ones where only committed records are read. [`ClientError::Corrupt`]
    /// when records cannot be read.
    pub fn for_each_record(
        &self,
        decompressor: &mut Decompressor,
        mut each: impl FnMut(&Record<'_>) -> ControlFlow<()>,
    ) -> Result<(), ClientError> {
        let mut transactions = Transactions::new(&self.aborted);
        for batch in self.batches() {
            if transactions.is_aborted(&batch) || batch.is_control() {
                continue;
            }
            let records = decompressor.records(&batch, DECOMPRESSED_SIZE_MAX);
            let corrupt = |fault| self.corrupt(batch.base_offset, fault);
            let records = records.map_err(corrupt)?;
            for record in RecordIter::new(batch.header(), &records) {
                let record = record.map_err(corrupt)?;
                if record.offset >= self.fetch_offset && each(&record).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns the batches whose records [`FetchedPartition::for_each_record`] visits.
    pub(crate) fn visible_batches(&self) -> Vec<Bytes> {
        let mut transactions = Transactions::new(&self.aborted);
        self.batches()
            .filter(|batch| !transactions.is_aborted(batch) && !batch.is_control())
            .map(|batch| self.records.slice_ref(batch.bytes()))
            .collect()
    }

    /// Truncates `records` after the last valid batch, and sets `next_offset` from it. Returns the
    /// error at that position, unless it is only a partial batch.
    pub(super) fn truncate_to_valid(&mut self, crc_check: CrcCheck) -> Option<ClientError> {
        let given = self.records.len();
        let mut batches = BatchIter::new(&self.records, crc_check);
        let mut next_offset = self.fetch_offset;
        for batch in &mut batches {
            next_offset = batch.next_offset();
        }
        let (size, end) = (batches.position(), batches.end());
        // Batches that do not advance the position would be fetched again for ever.
        if size > 0 && next_offset <= self.fetch_offset {
            self.records.clear();
            let reason = format!("the fetched batches end at offset {next_offset}");
            return Some(self.corrupt(self.fetch_offset, reason));
        }
        self.records.truncate(size);
        self.next_offset = next_offset;
        let reason = match end {
            Some(ScanEnd::Truncated { needed }) if size == 0 => {
                format!("only {given} of {needed} bytes were received")
            }
            Some(ScanEnd::Zeros) => "found zeros instead of a batch header".to_owned(),
            Some(ScanEnd::Corrupt(fault)) => fault.to_string(),
            Some(ScanEnd::Complete | ScanEnd::Truncated { .. }) | None => return None,
        };
        Some(self.corrupt(next_offset, reason))
    }

    fn corrupt(&self, offset: Offset, reason: impl ToString) -> ClientError {
        let (topic, partition) = (&self.topic, self.partition);
        ClientError::Corrupt {
            subject: format!("{topic}-{partition} at offset {offset}").into(),
            reason: reason.to_string().into(),
        }
    }
}

/// Identifies the batches of aborted transactions, like Kafka's `CompletedFetch`.
struct Transactions<'a> {
    /// The aborted transactions that begin after the last batch.
    coming: &'a [Aborted],
    /// The producers whose current transaction is aborted.
    open: BTreeSet<ProducerId>,
}

impl Transactions<'_> {
    fn new(aborted: &[Aborted]) -> Transactions<'_> {
        Transactions {
            coming: aborted,
            open: BTreeSet::new(),
        }
    }

    /// Must be called for every batch, in order.
    fn is_aborted(&mut self, batch: &BatchHeader) -> bool {
        while let Some((next, others)) = self.coming.split_first()
            && next.first_offset <= batch.last_offset()
        {
            self.open.insert(next.producer_id);
            self.coming = others;
        }
        if batch.is_control() {
            // For a producer in an aborted transaction, this marker ends it.
            self.open.remove(&batch.producer_id);
            return false;
        }
        batch.is_transactional() && self.open.contains(&batch.producer_id)
    }
}
