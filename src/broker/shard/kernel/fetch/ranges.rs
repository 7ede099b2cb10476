//! Reads the deferred records of a response only when they are due to be sent, so that the response
//! to a slow client holds little memory.
//!
//! # Non-obvious
//! - A batch that is larger than what may be sent at once goes in chunks, which are copies. Between
//!   them the response holds nothing, and the owner keeps the batch if `split_batches` has space.

use std::future::Future;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_storage::log::{DirectMode, ReadBatches, ReadOutcome, ReadRequest, ReadSource};

use super::partition_reads::count_bytes;
use super::query::{DeferredRange, RangeChunk, RangeQuery};
use super::split_batches::{self, BatchKey};
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};

/// Results up to this many bytes are copied, because a slice keeps the whole read buffer in memory.
pub(in crate::shard) const COPIED_SIZE_MAX: usize = 64 << 10;

impl Shard {
    /// Reads the beginning of each range from its owner, in order. Only a range that skips whole
    /// batches can return no bytes. An error means that the batches of the range's generation can
    /// no longer be read. The future yields `None` if the broker stops.
    pub(crate) fn read_ranges(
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
        .map(|query| core.reactor.spawn(read_or_retry(Rc::clone(core), query)))
        .collect();
    let finish = async move {
        let mut outcomes = Vec::with_capacity(reads.len());
        for read in reads {
            outcomes.push(read.await);
        }
        waiting.send_reply(to, outcomes);
    };
    core.reactor.spawn(finish).detach();
}

/// A move between log directories closes the replica briefly.
async fn read_or_retry(core: Rc<Core>, query: RangeQuery) -> Result<RangeChunk, KafkaErrorCode> {
    match read(&core, query).await {
        Err(_) if core.await_switch(query.range.partition).await => {
            Box::pin(read(&core, query)).await
        }
        read => read,
    }
}

async fn read(core: &Rc<Core>, query: RangeQuery) -> Result<RangeChunk, KafkaErrorCode> {
    let RangeQuery { range, size_max } = query;
    // A node that has become isolated still completes the responses that it has begun.
    let replica = core.serving_followers(&range.partition)?;
    let log = replica.log();
    let request = ReadRequest {
        offset: range.offset,
        size_max: range.skipped_size + size_max.min(range.size),
        end_bound: range.end_offset,
    };
    let offsets = range.offset..range.end_offset;
    let is_unchanged = (range.generation).is_none_or(|it| log.is_unchanged_since(it, offsets));
    if is_unchanged && replica.is_remote(range.offset) {
        let batches = replica.history().read(core, &replica, request).await?;
        let batches = batches.ok_or(KafkaErrorCode::REQUEST_TIMED_OUT)?;
        let batches = ReadBatches {
            size: batches.records.len(),
            chunks: vec![batches.records],
            rest: None,
            source: ReadSource::Remote,
            next_offset: batches.next_offset,
        };
        return taken(core, batches, &range, size_max);
    }
    if is_unchanged && let Ok(ReadOutcome::Batches(batches)) = log.read(request) {
        return taken(core, batches, &range, size_max);
    }
    let key = BatchKey::first_of(&range);
    // The permit is held until the batches are trimmed to size.
    let mut permit;
    let batches = match key.and_then(|it| core.fetches.split_batches.take(it)) {
        Some(batch) => batch,
        None => {
            let mode = range.generation.map_or(DirectMode::Once, DirectMode::AsOf);
            permit = log.cold_permit(&request).await;
            let read = log.read_direct(request, mode, &mut permit).await;
            read.map_err(|error| error.kafka_code())?.0
        }
    };
    // Only a single batch exceeds the request's limit.
    if let Some(key) = key.filter(|_| batches.size > request.size_max) {
        split_batches::keep(core, key, &batches);
    }
    taken(core, batches, &range, size_max)
}

/// Returns the next chunk of `range` from batches that were read from its beginning.
fn taken(
    core: &Core,
    batches: ReadBatches,
    range: &DeferredRange,
    size_max: usize,
) -> Result<RangeChunk, KafkaErrorCode> {
    let source = batches.source;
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
            chunks: Vec::new(),
            rest: Some(rest),
        });
    }
    let read = cut(batches, range, size_max);
    count_bytes(core, source, &read.chunks);
    Ok(read)
}

/// Returns at most `size_max` bytes after the skipped part of `batches`, which were read from the
/// beginning of `range`.
fn cut(batches: ReadBatches, range: &DeferredRange, size_max: usize) -> RangeChunk {
    let available = batches.size - range.skipped_size;
    let taken = available.min(size_max);
    let is_cut = taken < available;
    let chunks = if is_cut || range.skipped_size > 0 || taken <= COPIED_SIZE_MAX {
        vec![copied(&batches.chunks, range.skipped_size, taken)]
    } else {
        batches.chunks
    };
    let size = range.size - taken;
    let rest = if is_cut {
        DeferredRange {
            skipped_size: range.skipped_size + taken,
            size,
            // The owner may have to read the whole batch for each chunk.
            preferred_size: match batches.source {
                ReadSource::Disk | ReadSource::Remote => available - taken,
                ReadSource::Memory => 0,
            },
            ..*range
        }
    } else {
        DeferredRange {
            offset: batches.next_offset,
            skipped_size: 0,
            size,
            preferred_size: 0,
            ..*range
        }
    };
    RangeChunk {
        chunks,
        rest: (size > 0).then_some(rest),
    }
}

/// Copies the `size` bytes of `chunks` that follow the first `skipped_size`.
pub(in crate::shard) fn copied(chunks: &[Bytes], mut skipped_size: usize, size: usize) -> Bytes {
    let mut copy = BytesMut::with_capacity(size);
    for chunk in chunks {
        let skipped = skipped_size.min(chunk.len());
        skipped_size -= skipped;
        let left = size - copy.len();
        let part = &chunk[skipped..];
        copy.extend_from_slice(&part[..part.len().min(left)]);
    }
    assert_eq!(copy.len(), size, "there are as many bytes as were measured");
    copy.freeze()
}

#[cfg(test)]
mod tests;
