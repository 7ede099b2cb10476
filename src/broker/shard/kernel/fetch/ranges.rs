//! Reading what an answer has promised, when it comes to it: an answer that a client reads slowly
//! pins only what is being sent.
//!
//! # Non-obvious
//! - A batch that is larger than what may be sent at once goes in chunks, which are copies. Between
//!   them the response holds nothing, and the owner keeps the batch if `split_batches` has space.

use std::future::Future;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use ringlog_base::types::KafkaErrorCode;
use ringlog_storage::log::{ReadBatches, ReadOutcome, ReadRequest, ReadSource};

use super::partition_reads::{Source, count_bytes, read_in_turn};
use super::query::{DeferredRange, RangeChunk, RangeQuery};
use super::split_batches::{self, BatchKey};
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::replicas::replica::Replica;

/// Up to this size, bytes, what is returned is a copy: a slice keeps all that was read with it.
pub(in crate::shard) const COPIED_SIZE_MAX: usize = 64 << 10;

impl Shard {
    /// Reads the beginning of each range from its owner, in order. Only a range that skips whole
    /// batches can return no bytes. An error means that the batches of the range's generation can
    /// no longer be read. The future yields `None` if the broker stops.
    pub(crate) fn query_ranges(
        &self,
        queries: Vec<RangeQuery>,
    ) -> impl Future<Output = Option<Vec<Result<RangeChunk, KafkaErrorCode>>>> + use<> {
        self.core
            .ask_owners(queries, |it| it.range.partition, start)
    }
}

/// Reads ranges of partitions that this shard owns.
fn start(
    core: &Rc<Core>,
    to: ReplyTo<Vec<Result<RangeChunk, KafkaErrorCode>>>,
    queries: Vec<RangeQuery>,
) {
    let waiting = Rc::clone(core);
    let reads: Vec<_> = queries
        .into_iter()
        .map(|query| {
            let replica = core.serving(&query.range.partition);
            core.reactor.spawn(read(Rc::clone(core), replica, query))
        })
        .collect();
    let finish = async move {
        let mut outcomes = Vec::with_capacity(reads.len());
        for read in reads {
            outcomes.push(read.await);
        }
        waiting.answer(to, outcomes);
    };
    core.reactor.spawn(finish).detach();
}

async fn read(
    core: Rc<Core>,
    replica: Result<Rc<Replica>, KafkaErrorCode>,
    query: RangeQuery,
) -> Result<RangeChunk, KafkaErrorCode> {
    let replica = replica?;
    let log = replica.log();
    let RangeQuery { range, size_max } = query;
    let request = ReadRequest {
        offset: range.offset,
        size_max: range.skipped_size + size_max.min(range.size),
        end_bound: range.end_offset,
    };
    let failed = |error: ringlog_storage::log::LogError| error.kafka_code();
    let changed_since = || {
        let offsets = range.offset..range.end_offset;
        let generation = range.generation;
        generation.filter(|&generation| !log.is_unchanged_since(generation, offsets))
    };
    if replica.is_remote(range.offset) && changed_since().is_none() {
        let batches = replica.history().read(&core, &replica, request).await?;
        let batches = batches.ok_or(KafkaErrorCode::REQUEST_TIMED_OUT)?;
        let batches = ReadBatches {
            size: batches.records.len(),
            pieces: vec![batches.records],
            rest: None,
            source: ReadSource::Disk,
            next_offset: batches.next_offset,
        };
        return taken(&core, Source::Remote, batches, &range, size_max);
    }
    let key = BatchKey::first_of(&range);
    let take = |batches: ReadBatches| {
        if let Some(generation) = changed_since() {
            return Err(generation);
        }
        // Only a single batch exceeds the request's limit.
        if let Some(key) = key.filter(|_| batches.size > request.size_max) {
            split_batches::keep(&core, key, &batches);
        }
        let source = batches.source.into();
        Ok(taken(&core, source, batches, &range, size_max))
    };
    let current = match (changed_since(), log.read(request).map_err(failed)?) {
        (Some(generation), _) => Err(generation),
        (None, ReadOutcome::Batches(batches)) => take(batches),
        (None, ReadOutcome::Cold) => match key.and_then(|it| core.fetches.split_batches.take(it)) {
            Some(batch) => take(batch),
            None => {
                let turn = log.cold_turn(&request).await;
                let read = read_in_turn(log, request, turn, take).await;
                read.map_err(failed)?
            }
        },
    };
    let generation = match current {
        Ok(read) => return read,
        Err(generation) => generation,
    };
    let earlier = log.read_as_of(generation, request).await.map_err(failed)?;
    let (batches, _permit) = earlier.ok_or(KafkaErrorCode::OFFSET_OUT_OF_RANGE)?;
    taken(&core, batches.source.into(), batches, &range, size_max)
}

/// What is given of batches that were read from the beginning of a range on.
fn taken(
    core: &Core,
    source: Source,
    batches: ReadBatches,
    range: &DeferredRange,
    size_max: usize,
) -> Result<RangeChunk, KafkaErrorCode> {
    // Within one generation, the measured batches are either unchanged or deleted.
    let size = batches.size.saturating_sub(range.skipped_size);
    if batches.size == 0 || size > range.size {
        return Err(KafkaErrorCode::OFFSET_OUT_OF_RANGE);
    }
    if size == 0 {
        let rest = DeferredRange {
            offset: batches.next_offset,
            skipped_size: range.skipped_size - batches.size,
            ..*range
        };
        return Ok(RangeChunk {
            pieces: Vec::new(),
            rest: Some(rest),
        });
    }
    let read = cut(batches, range, size_max);
    count_bytes(core, source, &read.pieces);
    Ok(read)
}

/// What is taken of batches that were read from the beginning of a range on: at most `size_max`
/// bytes behind those that it skips.
fn cut(batches: ReadBatches, range: &DeferredRange, size_max: usize) -> RangeChunk {
    let available = batches.size - range.skipped_size;
    let taken = available.min(size_max);
    let is_cut = taken < available;
    let pieces = match is_cut || range.skipped_size > 0 || taken <= COPIED_SIZE_MAX {
        true => vec![copied(&batches.pieces, range.skipped_size, taken)],
        false => batches.pieces,
    };
    let size = range.size - taken;
    let rest = match is_cut {
        true => DeferredRange {
            skipped_size: range.skipped_size + taken,
            size,
            // The owner may have to read the whole batch for each chunk.
            preferred_size: match batches.source {
                ReadSource::Disk => available - taken,
                ReadSource::Memory => 0,
            },
            ..*range
        },
        false => DeferredRange {
            offset: batches.next_offset,
            skipped_size: 0,
            size,
            preferred_size: 0,
            ..*range
        },
    };
    RangeChunk {
        pieces,
        rest: (size > 0).then_some(rest),
    }
}

/// `size` bytes of the pieces behind those that are skipped.
pub(in crate::shard) fn copied(pieces: &[Bytes], mut skipped_size: usize, size: usize) -> Bytes {
    let mut copy = BytesMut::with_capacity(size);
    for piece in pieces {
        let skipped = skipped_size.min(piece.len());
        skipped_size -= skipped;
        let left = size - copy.len();
        let part = &piece[skipped..];
        copy.extend_from_slice(&part[..part.len().min(left)]);
    }
    assert_eq!(copy.len(), size, "there are as many bytes as were measured");
    copy.freeze()
}

#[cfg(test)]
mod tests;
