//! The newest batches of a log, in memory. They are both the queue of pending writes and the cache
//! for fetches near the log end.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use ringlog_io::{BufferFiller, WRITE_UNIT};
use ringlog_protocol::batch::HEAD_SIZE;
use ringlog_protocol::types::{Offset, prefetch};

use crate::log::schedule::{Mark, Run};
use crate::log::segment::Segment;
use crate::log::{BatchToAppend, PREDICTED_SIZE_MIN, ReadBatches, ReadRequest, ReadSource, Rest};

/// A body up to this size is copied into a chunk. A slice would pin its request's frame, which may
/// be far larger, and a response would need two buffers for few bytes.
pub const COPIED_BODY_SIZE_MAX: usize = 4096;

/// Heads and small bodies are put into chunks of this size.
const CHUNK_SIZE: usize = 64 << 10;

/// A search first looks at this many batches from the end.
const NEWEST_COUNT: usize = 4;

/// What a batch in the tail costs beyond its bytes.
const BATCH_OVERHEAD: usize = size_of::<CachedBatch>() + HEAD_SIZE;

/// A batch of the tail.
pub(in crate::log) struct CachedBatch {
    /// The patched first bytes; the whole batch when `body` is empty.
    pub(in crate::log) head: Bytes,
    pub(in crate::log) body: Bytes,
    pub(in crate::log) base_offset: Offset,
    pub(in crate::log) last_offset: Offset,
    pub(in crate::log) segment: Rc<Segment>,
    pub(in crate::log) position: u64,
    /// The bytes that were appended before it since the log was opened.
    pub(in crate::log) bytes: u64,
}

impl CachedBatch {
    pub(in crate::log) fn size(&self) -> usize {
        self.head.len() + self.body.len()
    }

    pub(in crate::log) fn run(&self) -> Run {
        let to = Mark {
            bytes: self.bytes + self.size() as u64,
            end: self.last_offset + 1,
        };
        Run {
            from: self.bytes,
            to,
        }
    }

    /// What the budget is charged for it.
    pub(in crate::log) fn charge(&self) -> usize {
        // A large batch's own buffer has whole units, on average one more than the batch fills.
        let padding = if self.size() >= PREDICTED_SIZE_MIN {
            WRITE_UNIT
        } else {
            0
        };
        self.size() + BATCH_OVERHEAD + padding
    }

    /// Adds a part of its bytes to `target`.
    pub(in crate::log) fn add_to(
        &self,
        target: &mut BufferFiller,
        part: Range<usize>,
        may_share: bool,
    ) {
        let from = part.start;
        let to = part.end;
        let head_size = self.head.len();
        target.extend(&self.head[from.min(head_size)..to.min(head_size)]);
        let in_body = from.saturating_sub(head_size)..to.saturating_sub(head_size);
        if may_share && !in_body.is_empty() {
            target.extend_shared(&self.body, in_body);
        } else {
            target.extend(&self.body[in_body]);
        }
    }
}

/// The newest batches of one log. Batches have numbers that never change, counted from the first
/// that was ever in the tail.
///
/// **Invariant:** every batch that is not written is here.
#[derive(Default)]
pub(in crate::log) struct Tail {
    batches: VecDeque<CachedBatch>,
    /// The batches that were dropped, but that the budget still counts. They precede the others.
    forgotten_count: usize,
    first_number: u64,
    /// The first batch that is not wholly written.
    unwritten_number: u64,
    chunk: BytesMut,
    /// For this many more batches, a large one is expected to follow.
    predicted_count: u8,
}

impl Tail {
    pub(in crate::log) fn starting_at(first_number: u64) -> Tail {
        Tail {
            first_number,
            unwritten_number: first_number,
            ..Tail::default()
        }
    }

    pub(in crate::log) fn push(
        &mut self,
        batch: &BatchToAppend<'_>,
        segment: Rc<Segment>,
        position: u64,
        bytes: u64,
    ) {
        let small = batch.body.len() <= COPIED_BODY_SIZE_MAX;
        let copied_size = HEAD_SIZE + if small { batch.body.len() } else { 0 };
        if self.chunk.capacity() - self.chunk.len() < copied_size {
            self.chunk = BytesMut::with_capacity(CHUNK_SIZE);
        }
        self.chunk.extend_from_slice(&batch.head);
        let body = if small {
            self.chunk.extend_from_slice(batch.body);
            Bytes::new()
        } else {
            batch.buffer.slice_ref(batch.body)
        };
        self.batches.push_back(CachedBatch {
            head: self.chunk.split().freeze(),
            body,
            base_offset: batch.base_offset,
            last_offset: batch.last_offset,
            segment,
            position,
            bytes,
        });
    }

    /// Returns whether the log's predicted position should follow its next batch, of `size` bytes.
    pub(in crate::log) fn is_predicted(&mut self, size: usize) -> bool {
        self.predicted_count = if size >= PREDICTED_SIZE_MIN {
            u8::MAX
        } else {
            self.predicted_count.saturating_sub(1)
        };
        self.predicted_count > 0
    }

    /// Prefetches where the next [`Tail::push`] will probably write.
    pub(in crate::log) fn prefetch_end(&self) {
        prefetch(self.chunk.as_ptr().cast::<[u8; 256]>());
        if let Some(last) = self.batches.back() {
            prefetch(std::ptr::from_ref(last).wrapping_add(1));
        }
    }

    pub(in crate::log) fn next_number(&self) -> u64 {
        self.first_number + self.batches.len() as u64
    }

    pub(in crate::log) fn written_count(&self) -> usize {
        (self.unwritten_number - self.first_number) as usize
    }

    /// Returns the batches that overlap these bytes of the log, which are not written.
    pub(in crate::log) fn batches_in(
        &self,
        bytes: Range<u64>,
    ) -> impl Iterator<Item = &CachedBatch> {
        // Only the unwritten ones are searched: the others have left the CPU's caches.
        let mut low = self.written_count();
        let mut high = self.batches.len();
        while low < high {
            let middle = low.midpoint(high);
            if self.batches[middle].run().to.bytes <= bytes.start {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        (self.batches.range(low..)).take_while(move |it| it.bytes < bytes.end)
    }

    /// Moves the segments' written positions to the log's first `bytes`. Returns the charges of the
    /// batches that this completes.
    pub(in crate::log) fn written_to(&mut self, bytes: u64) -> Vec<usize> {
        let mut charges = Vec::new();
        let unwritten = self.batches.range(self.written_count()..);
        for batch in unwritten.take_while(|it| it.bytes < bytes) {
            let size = (bytes - batch.bytes).min(batch.size() as u64);
            batch.segment.written_position.set(batch.position + size);
            if size == batch.size() as u64 {
                charges.push(batch.charge());
            }
        }
        self.unwritten_number += charges.len() as u64;
        charges
    }

    /// Returns the last offset that `count` calls of [`Tail::evict_front`] would remove.
    pub(in crate::log) fn last_offset_of_oldest(&self, count: usize) -> Option<Offset> {
        let index = count.checked_sub(self.forgotten_count + 1)?;
        self.batches.get(index).map(|it| it.last_offset)
    }

    pub(in crate::log) fn evict_front(&mut self) {
        if self.forgotten_count > 0 {
            self.forgotten_count -= 1;
        } else if self.batches.pop_front().is_some() {
            self.first_number += 1;
        }
    }

    /// Drops the batches below `end`, which are written.
    pub(in crate::log) fn forget_before(&mut self, end: Offset) {
        let count = self
            .batches
            .partition_point(|batch| batch.base_offset < end);
        self.forgotten_count += count;
        self.first_number += count as u64;
        self.batches.drain(..count);
    }

    /// Like [`Tail::forget_before`], if the last `count` of those batches were never charged.
    pub(in crate::log) fn discard_before(&mut self, end: Offset, count: usize) {
        self.forget_before(end);
        self.forgotten_count -= count;
    }

    /// Whether the batch that contains `offset`, an offset of the log, is here.
    pub(in crate::log) fn contains(&self, offset: Offset) -> bool {
        // Most readers are near the end, and the first has long left the CPU's caches.
        let is_at_or_before = |batch: &CachedBatch| batch.base_offset <= offset;
        self.batches
            .iter()
            .rev()
            .take(NEWEST_COUNT)
            .any(is_at_or_before)
            || self.batches.front().is_some_and(is_at_or_before)
    }

    /// Returns the index of the first batch that ends at or after `offset`.
    fn index_of(&self, offset: Offset) -> usize {
        let is_before = |batch: &CachedBatch| batch.last_offset < offset;
        // Most readers are near the end, and each step of a binary search would miss the cache.
        let mut newest = self.batches.iter().enumerate().rev().take(NEWEST_COUNT);
        match newest.find(|(_, batch)| batch.base_offset <= offset) {
            Some((index, batch)) => index + usize::from(is_before(batch)),
            None => self.batches.partition_point(is_before),
        }
    }

    /// Reads whole batches from the one that contains `request.offset`, which must be in the tail.
    /// Beyond `taken_size_max` bytes, they are only measured.
    pub(in crate::log) fn read(&self, request: &ReadRequest, taken_size_max: usize) -> ReadBatches {
        let first = self.index_of(request.offset);
        let mut read = ReadBatches {
            source: ReadSource::Memory,
            ..ReadBatches::empty(request.offset)
        };
        for batch in self.batches.range(first..) {
            let fits = read.size == 0 || read.size + batch.size() <= request.size_max;
            if batch.last_offset >= request.end_bound || !fits {
                break;
            }
            read.size += batch.size();
            if let Some(rest) = &mut read.rest {
                rest.size += batch.size();
            } else if read.size > taken_size_max {
                read.rest = Some(Rest {
                    offset: batch.base_offset,
                    size: batch.size(),
                });
            } else {
                read.chunks.push(batch.head.clone());
                if !batch.body.is_empty() {
                    read.chunks.push(batch.body.clone());
                }
            }
            read.next_offset = batch.last_offset + 1;
        }
        read
    }
}
