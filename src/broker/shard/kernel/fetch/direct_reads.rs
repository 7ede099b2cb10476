//! The direct read of one partition for a response, within the memory that was reserved for it.

use std::cell::Cell;
use std::rc::Rc;

use ringlog_base::batch::{BatchHeader, BatchIter, CrcCheck};
use ringlog_base::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_storage::log::{
    DirectBatches, DirectMode, Log, LogError, ReadBatches, ReadRequest, ReadSource, Rest, Turn,
};

use super::ranges::{COPIED_SIZE_MAX, copied};
use super::split_batches::{self, BatchKey};
use crate::shard::kernel::core::Core;

/// Further reads for a partition that has only empty batches so far.
const EMPTY_READ_COUNT_MAX: usize = 16;

pub(super) struct DirectRead {
    partition: TopicIdPartition,
    /// Only the first batch with records exceeds its size.
    request: ReadRequest,
    /// The client's limit for the partition, in bytes.
    size_max: usize,
    reserved: usize,
    /// Shared by the reads of the query.
    unreserved: Rc<Cell<usize>>,
}

impl DirectRead {
    /// Sets memory aside for `request`, so that another read's large batch cannot take it.
    pub(super) fn reserve(
        partition: TopicIdPartition,
        request: ReadRequest,
        size_max: usize,
        unreserved: &Rc<Cell<usize>>,
    ) -> DirectRead {
        let reserved = request.size_max.min(unreserved.get());
        unreserved.update(|left| left - reserved);
        DirectRead {
            partition,
            request,
            size_max,
            reserved,
            unreserved: Rc::clone(unreserved),
        }
    }

    /// Returns the batches, and the generation in which the log had them.
    pub(super) async fn run(
        self,
        core: &Rc<Core>,
        log: &Log,
        turn: Turn<'_>,
    ) -> Result<(ReadBatches, u64), KafkaErrorCode> {
        let read = log.read_direct(self.request, DirectMode::Fill, turn).await;
        let mut read = read.map_err(|error| report(core, log, &error))?;
        self.pass_empty_batches(log, &mut read).await;
        let batches = self.held_or_deferred(core, read.batches, read.generation);
        Ok((batches, read.generation))
    }

    /// Adds the following batches to those that compaction has emptied. librdkafka doubles its
    /// limit after each response without a record, and fails when that has reached 1 GiB.
    async fn pass_empty_batches(&self, log: &Log, read: &mut DirectBatches) {
        for _ in 0..EMPTY_READ_COUNT_MAX {
            let batches = &mut read.batches;
            let rest = self.request.after(batches.size, batches.next_offset);
            if rest.offset >= rest.end_bound || !is_only_empty(batches) {
                return;
            }
            // Two reads that each hold a turn could wait for each other.
            read.permit = None;
            let turn = log.cold_turn(&rest).await;
            // The next fetch gets an error.
            let Ok(more) = log.read_direct(rest, DirectMode::Fill, turn).await else {
                return;
            };
            let size = batches.size + more.batches.size;
            if more.batches.size == 0 || size > self.size_max || more.generation != read.generation
            {
                return;
            }
            batches.pieces.extend(more.batches.pieces);
            batches.size = size;
            batches.next_offset = more.batches.next_offset;
            read.permit = more.permit;
        }
    }

    /// Defers the batches if the response may not hold them.
    fn held_or_deferred(
        self,
        core: &Rc<Core>,
        mut batches: ReadBatches,
        generation: u64,
    ) -> ReadBatches {
        let size = batches.size;
        if let Some(left) = (self.unreserved.get() + self.reserved).checked_sub(size) {
            self.unreserved.set(left);
            if (1..=COPIED_SIZE_MAX).contains(&size) {
                batches.pieces = vec![copied(&batches.pieces, 0, size)];
            }
            return batches;
        }
        // The fetch offset may lie in a gap at the end of an earlier segment.
        let first = batches.pieces.first();
        let first = first.and_then(|it| BatchHeader::parse(it).ok());
        let offset = (self.request.offset).max(first.map_or(0, |it| it.base_offset));
        if first.is_some_and(|it| it.size_in_bytes() > self.request.size_max) {
            let key = BatchKey {
                partition: self.partition,
                generation,
                offset,
            };
            split_batches::keep(core, key, &batches);
        }
        ReadBatches {
            pieces: Vec::new(),
            rest: Some(Rest { offset, size }),
            ..batches
        }
    }
}

fn is_only_empty(batches: &ReadBatches) -> bool {
    // A piece from the tail cache may begin inside a batch.
    let begins_empty =
        |piece: &[u8]| BatchHeader::parse(piece).is_ok_and(|it| it.record_count == 0);
    let is_empty = |piece: &[u8]| {
        begins_empty(piece) && BatchIter::new(piece, CrcCheck::Skip).all(|it| it.record_count == 0)
    };
    batches.source == ReadSource::Disk && batches.pieces.iter().all(|it| is_empty(it))
}

fn report(core: &Rc<Core>, log: &Log, error: &LogError) -> KafkaErrorCode {
    // Corruption is logged once, where it is found.
    if !matches!(
        error,
        LogError::Corrupt { .. } | LogError::OffsetOutOfRange { .. }
    ) {
        let partition = log.partition();
        logging::warn!(%partition, %error, "failed to read from the log");
    }
    core.report_unreadable(error);
    error.kafka_code()
}
