//! The direct read of one partition for a response, within the memory that was reserved for it.

use std::cell::Cell;
use std::rc::Rc;

use ringlog_protocol::batch::{BatchHeader, BatchIter, CrcCheck};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_storage::log::{
    COLD_READ_SIZE_MIN, DirectMode, FILL_TIME_MAX, Log, LogError, ReadBatches, ReadPermit,
    ReadRequest, ReadSource, Rest,
};

use super::ranges::{COPIED_SIZE_MAX, copied};
use super::split_batches::{self, BatchKey};
use crate::shard::kernel::core::Core;

/// Reads for a partition that has only empty batches so far.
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
        mut permit: ReadPermit<'_>,
    ) -> Result<(ReadBatches, u64), KafkaErrorCode> {
        let deadline = core.reactor.now() + FILL_TIME_MAX;
        let mode = DirectMode::PartOf(self.request.size_max);
        let read = log.read_direct(self.request, mode, &mut permit).await;
        let (mut batches, generation) = read.map_err(|error| report(core, log, &error))?;
        while batches.size > 0 && batches.next_offset < self.request.end_bound {
            let rest = self.request.after(batches.size, batches.next_offset);
            // librdkafka doubles its limit after each response without records, and fails at 1 GiB.
            let size_max = if batches.chunks.len() < EMPTY_READ_COUNT_MAX && is_only_empty(&batches)
            {
                self.size_max
            } else if core.reactor.now() < deadline && has_space(log, &rest) {
                self.request.size_max
            } else {
                break;
            };
            // Chunks that were read ahead would be verified without a pause.
            core.reactor.yield_now().await;
            // After an error, the next fetch begins with that batch and reports it.
            let Ok((more, current)) = log.read_direct(rest, mode, &mut permit).await else {
                break;
            };
            if more.size == 0 || batches.size + more.size > size_max || current != generation {
                break;
            }
            batches.chunks.extend(more.chunks);
            batches.size += more.size;
            batches.next_offset = more.next_offset;
        }
        Ok((self.held_or_deferred(core, batches, generation), generation))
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
                batches.chunks = vec![copied(&batches.chunks, 0, size)];
            }
            return batches;
        }
        // The fetch offset may lie in a gap at the end of an earlier segment.
        let first = batches.chunks.first();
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
            chunks: Vec::new(),
            rest: Some(Rest { offset, size }),
            ..batches
        }
    }
}

/// Returns whether the rest of a request is worth a read, and has space for the next batch.
fn has_space(log: &Log, rest: &ReadRequest) -> bool {
    rest.size_max >= COLD_READ_SIZE_MIN && log.estimate_read(rest).first_size <= rest.size_max
}

/// Returns whether compaction has emptied all batches.
fn is_only_empty(batches: &ReadBatches) -> bool {
    // A chunk from the tail cache may begin inside a batch.
    let begins_empty =
        |chunk: &[u8]| BatchHeader::parse(chunk).is_ok_and(|it| it.record_count == 0);
    let is_empty = |chunk: &[u8]| {
        begins_empty(chunk) && BatchIter::new(chunk, CrcCheck::Skip).all(|it| it.record_count == 0)
    };
    batches.source == ReadSource::Disk && batches.chunks.iter().all(|it| is_empty(it))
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
