//! A response that is being sent, and the memory that it may pin.
//!
//! # Non-obvious
//! - A response holds only the records that the shard's budget for responses has granted. The rest
//!   are slices of files, or ranges of offsets that are read one window at a time: at most
//!   [`WINDOW_SIZE_MAX`] or one larger batch. Under pressure windows shrink to [`WINDOW_SIZE_MIN`]
//!   and split batches.
//! - If pages leave the cache before they are sent, the rest of their slice becomes a range. It is
//!   thus read off the shard, and verified again.
//! - If deferred records are truncated, or their files are removed, the frame cannot be completed
//!   and the connection is closed.

pub(super) mod metadata_listings;

use std::collections::VecDeque;
use std::pin::Pin;

use bytes::Bytes;
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{Api, FRAME_PREFIX_SIZE, FrameChunk, throttle_time_position};

use super::close_reason::CloseReason;
use super::response_memory::{Reservation, ResponseMemory, WINDOW_SIZE_MAX, WINDOW_SIZE_MIN};
use crate::shard::{
    DeferredRange, DeferredRecords, RangeChunk, RangeQuery, ResidentRecords, Shard,
};

/// A part of a response.
enum Chunk {
    Bytes(Bytes),
    Range(DeferredRange),
    File(Box<ResidentRecords>),
}

impl Chunk {
    fn is_file(&self) -> bool {
        matches!(self, Chunk::File(_))
    }
}

/// A response as a sequence of parts. It is empty if the protocol requires no response.
#[derive(Default)]
pub(super) struct ResponseParts {
    chunks: VecDeque<Chunk>,
    /// The memory reserved for the records in `chunks`.
    memory: Vec<Reservation>,
    is_for_follower: bool,
}

impl From<Bytes> for ResponseParts {
    fn from(frame: Bytes) -> ResponseParts {
        ResponseParts {
            chunks: VecDeque::from([Chunk::Bytes(frame)]),
            ..ResponseParts::default()
        }
    }
}

impl ResponseParts {
    /// Builds a response from a frame and the records that fill its gaps, in order. `memory` is the
    /// charge for the records that it holds.
    pub(super) fn with_deferred(
        frame: Vec<FrameChunk>,
        deferred: impl IntoIterator<Item = DeferredRecords>,
        memory: Option<Reservation>,
    ) -> ResponseParts {
        let mut deferred = deferred.into_iter();
        let mut chunks = VecDeque::with_capacity(frame.len());
        for chunk in frame {
            let size = match chunk {
                FrameChunk::Bytes(bytes) => {
                    chunks.push_back(Chunk::Bytes(bytes));
                    continue;
                }
                FrameChunk::Gap { size } => size,
            };
            let records = deferred.next().expect("records for each gap");
            assert_eq!(records.size(), size, "the records fill their gap");
            match records {
                DeferredRecords::Range(range) => chunks.push_back(Chunk::Range(range)),
                DeferredRecords::File(file) => chunks.push_back(Chunk::File(file)),
            }
        }
        ResponseParts {
            chunks,
            memory: memory.into_iter().collect(),
            is_for_follower: false,
        }
    }

    /// Lets its windows use the memory that is reserved for followers.
    pub(super) fn for_follower(self, is_for_follower: bool) -> ResponseParts {
        ResponseParts {
            is_for_follower,
            ..self
        }
    }

    /// Queues what is left of the last window's records.
    pub(super) fn continue_after(&mut self, file: ResidentRecords) {
        let ResidentRecords { records, range } = file;
        if records.slice.size() > 0 {
            self.chunks.push_front(Chunk::Range(DeferredRange {
                skipped_size: range.size - records.size(),
                size: records.size(),
                ..range
            }));
        } else if !records.tail.is_empty() {
            self.chunks.push_front(Chunk::Bytes(records.tail));
        }
    }

    /// Appends another response to this one.
    pub(super) fn append(&mut self, mut other: ResponseParts) {
        self.chunks.append(&mut other.chunks);
        self.memory.append(&mut other.memory);
        self.is_for_follower |= other.is_for_follower;
    }

    /// Returns the bytes of the whole response.
    pub(super) fn size(&self) -> usize {
        let sizes = self.chunks.iter().map(|chunk| match chunk {
            Chunk::Bytes(bytes) => bytes.len(),
            Chunk::Range(deferred) => deferred.size,
            Chunk::File(file) => file.records.size(),
        });
        sizes.sum()
    }

    /// Overwrites the response's `throttle_time_ms`, if it has one among its leading fields.
    pub(super) fn set_throttle_time(&mut self, api: Api, version: i16, time_ms: i32) {
        let Some(Chunk::Bytes(first)) = self.chunks.front_mut() else {
            return;
        };
        let frame = first.get(FRAME_PREFIX_SIZE..).unwrap_or_default();
        let position = throttle_time_position(api, version, frame);
        let end = position.map(|position| FRAME_PREFIX_SIZE + position + size_of::<i32>());
        if let Some(end) = end.filter(|&end| end <= first.len()) {
            let mut head = first.split_to(end).to_vec();
            head[end - size_of::<i32>()..].copy_from_slice(&time_ms.to_be_bytes());
            if first.is_empty() {
                self.chunks.pop_front();
            }
            self.chunks.push_front(Chunk::Bytes(head.into()));
        }
    }

    /// Returns the size of the leading parts that are already in memory.
    pub(super) fn ready_size(&self) -> usize {
        let ready = self.chunks.iter().map_while(|chunk| match chunk {
            Chunk::Bytes(bytes) => Some(bytes.len()),
            Chunk::Range(_) | Chunk::File(_) => None,
        });
        ready.sum()
    }

    /// Returns the bytes that the response holds, except records, which count against the response
    /// memory.
    pub(super) fn size_beside_records(&self) -> usize {
        let there = self.chunks.iter().map(|chunk| match chunk {
            Chunk::Bytes(bytes) => bytes.len(),
            Chunk::File(file) => file.records.tail.len(),
            Chunk::Range(_) => 0,
        });
        let records: usize = self.memory.iter().map(Reservation::size).sum();
        there.sum::<usize>().saturating_sub(records)
    }

    /// Returns whether some of its records are not in memory.
    pub(super) fn has_deferred(&self) -> bool {
        let is_ready = |chunk: &Chunk| matches!(chunk, Chunk::Bytes(_));
        !self.chunks.iter().all(is_ready)
    }

    /// Takes the next window to send, or returns `None` at the end.
    pub(super) async fn next_window(
        &mut self,
        shard: &Shard,
        budget: &ResponseMemory,
    ) -> Result<Option<Window>, CloseReason> {
        if self.chunks.is_empty() {
            return Ok(None);
        }
        let ready = self.take_ready();
        if let Some(Chunk::File(file)) = self.chunks.pop_front_if(|chunk| chunk.is_file()) {
            // Later parts may hold records, so the charge stays with the response.
            return Ok(Some(Window {
                chunks: ready,
                file: Some(file),
                _memory: Vec::new(),
            }));
        }
        if !ready.is_empty() {
            return Ok(Some(Window {
                chunks: ready,
                file: None,
                _memory: std::mem::take(&mut self.memory),
            }));
        }
        self.read_window(shard, budget).await.map(Some)
    }

    /// Reads the ranges at the front, as far as there is memory.
    async fn read_window(
        &mut self,
        shard: &Shard,
        budget: &ResponseMemory,
    ) -> Result<Window, CloseReason> {
        let wanted = budget.allowed(self.window_size(budget), self.is_for_follower);
        let mut memory = budget.reserve(wanted);
        let mut left = memory.size().max(WINDOW_SIZE_MIN);
        let (mut queries, mut pending) = (Vec::new(), Vec::new());
        let mut fits = |chunk: &mut Chunk| match *chunk {
            Chunk::Bytes(_) => left > 0,
            Chunk::File(_) => false,
            Chunk::Range(range) => {
                let wanted = range.size.min(left);
                let read = budget.begin_read(shard, range.partition, wanted);
                // Only the first range may be split: reading part of a batch costs a copy.
                if read.size() < range.size && !queries.is_empty() {
                    return false;
                }
                let size_max = read.size().max(WINDOW_SIZE_MIN).min(wanted);
                left = if size_max < range.size {
                    0
                } else {
                    left - size_max
                };
                queries.push(RangeQuery { range, size_max });
                pending.push(read);
                true
            }
        };
        let slots = std::iter::from_fn(|| self.chunks.pop_front_if(&mut fits)).collect();
        memory.resize(pending.iter().map(Reservation::size).sum());
        let reads = shard.read_ranges(queries).await;
        let chunks = self.fill(slots, reads.ok_or(CloseReason::Stopping)?)?;
        memory.resize(chunks.iter().map(Bytes::len).sum());
        Ok(Window {
            chunks,
            file: None,
            _memory: vec![memory],
        })
    }

    /// Returns the preferred size of the next window, in bytes.
    fn window_size(&self, budget: &ResponseMemory) -> usize {
        let preferred_size = match self.chunks.front() {
            Some(Chunk::Range(deferred)) => deferred.preferred_size,
            _ => 0,
        };
        preferred_size.clamp(WINDOW_SIZE_MAX, budget.batch_size_max())
    }

    fn take_ready(&mut self) -> Vec<Bytes> {
        let mut ready = Vec::new();
        while let Some(Chunk::Bytes(bytes)) = self
            .chunks
            .pop_front_if(|chunk| matches!(chunk, Chunk::Bytes(_)))
        {
            ready.push(bytes);
        }
        ready
    }

    /// Replaces ranges with the bytes that were read. Everything after the first incompletely read
    /// range waits for the next window.
    fn fill(
        &mut self,
        slots: Vec<Chunk>,
        reads: Vec<Result<RangeChunk, KafkaErrorCode>>,
    ) -> Result<Vec<Bytes>, CloseReason> {
        let mut reads = reads.into_iter();
        let mut chunks = Vec::new();
        let mut slots = slots.into_iter();
        while let Some(slot) = slots.next() {
            match slot {
                Chunk::Range(_) => {}
                Chunk::Bytes(bytes) => {
                    chunks.push(bytes);
                    continue;
                }
                Chunk::File(_) => unreachable!("slots end before a file slice"),
            }
            let read = reads.next().expect("a read for each range");
            let read = read.map_err(CloseReason::RecordsGone)?;
            chunks.extend(read.chunks);
            if let Some(range) = read.rest {
                let waiting: Vec<Chunk> = slots.collect();
                for chunk in waiting.into_iter().rev() {
                    self.chunks.push_front(chunk);
                }
                self.chunks.push_front(Chunk::Range(range));
                break;
            }
        }
        Ok(chunks)
    }
}

/// The bytes of one send. Dropping it releases their memory.
pub(super) struct Window {
    pub(super) chunks: Vec<Bytes>,
    /// Its slice is sent after `chunks`, and it then goes to [`ResponseParts::continue_after`].
    pub(super) file: Option<Box<ResidentRecords>>,
    _memory: Vec<Reservation>,
}

impl Window {
    /// Size in bytes.
    pub(super) fn size(&self) -> usize {
        let file_size = self.file.as_ref().map_or(0, |it| it.records.slice.size());
        self.chunks.iter().map(Bytes::len).sum::<usize>() + file_size
    }
}

/// Produces the response to a request. It runs after all earlier responses of the connection.
///
/// **Invariant:** a large response is built in this future, not earlier. Otherwise a client that
/// sends requests and reads nothing could keep a hundred of them in memory.
pub(super) type ReplyFuture = Pin<Box<dyn Future<Output = Result<ResponseParts, CloseReason>>>>;

/// Wraps a response that is already complete.
pub(super) fn ready(response: impl Into<ResponseParts>) -> ReplyFuture {
    Box::pin(std::future::ready(Ok(response.into())))
}
