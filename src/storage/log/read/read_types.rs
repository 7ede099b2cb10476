//! What readers ask for and get.

use bytes::Bytes;
use ringlog_base::types::{LeaderEpoch, Offset, Timestamp};

/// A read of whole batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadRequest {
    /// The batch that contains this offset comes first.
    pub offset: Offset,
    /// Bytes to return at most; the first batch is returned even if it is larger.
    pub size_max: usize,
    /// Only batches whose last offset is below are returned: the log end, the high watermark, or
    /// the last stable offset.
    pub end_bound: Offset,
}

impl ReadRequest {
    #[doc(hidden)]
    pub fn at_most(self, size_max: usize) -> ReadRequest {
        ReadRequest {
            size_max: self.size_max.min(size_max),
            ..self
        }
    }

    /// Returns what is left of it after `size` bytes, which end before `offset`.
    #[doc(hidden)]
    pub fn after(self, size: usize, offset: Offset) -> ReadRequest {
        ReadRequest {
            offset,
            size_max: self.size_max.saturating_sub(size),
            ..self
        }
    }
}

/// What a call of [`Log::read_direct`](crate::log::Log::read_direct) is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectMode {
    Once,
    /// One chunk of a response of this many bytes. As much is read ahead for the next response.
    PartOf(usize),
    /// The batches that the log had in this generation, as long as their files exist. One of them
    /// must contain the request's offset or follow it.
    AsOf(u64),
}

/// Upper estimates of what a read from disk returns, in bytes; never 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadEstimate {
    /// Of the first chunk. Its first batch can be larger if that part of the index is not cached.
    pub first_size: usize,
    /// Of all chunks, up to the request's size or the end of the segment.
    pub size: usize,
}

/// Where batches were read from; which path served how many bytes is a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadSource {
    Memory,
    Disk,
}

/// Whole batches, one after the other, byte for byte as on disk. Pieces may cross shards.
#[derive(Clone, Debug)]
pub struct ReadBatches {
    pub pieces: Vec<Bytes>,
    /// Bytes of all batches, of `rest` too.
    pub size: usize,
    /// Batches behind the pieces that were only measured: read them from this offset on, up to
    /// `next_offset`.
    pub rest: Option<Rest>,
    pub source: ReadSource,
    /// Offset after the last batch returned. Without batches it is the requested offset, or the
    /// request's bound if compaction has removed everything up to there.
    pub next_offset: Offset,
}

impl ReadBatches {
    pub(in crate::log) fn empty(offset: Offset) -> ReadBatches {
        ReadBatches {
            pieces: Vec::new(),
            size: 0,
            rest: None,
            source: ReadSource::Memory,
            next_offset: offset,
        }
    }
}

/// Whole batches that a read has measured and not taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rest {
    /// Of the first batch.
    pub offset: Offset,
    /// Of all batches, bytes.
    pub size: usize,
}

/// What [`Log::read`](crate::log::Log::read) could do without waiting.
#[derive(Debug)]
pub enum ReadOutcome {
    /// From memory; empty when nothing is there below the bound.
    Batches(ReadBatches),
    /// It is on disk: call [`Log::read_cold`](crate::log::Log::read_cold).
    Cold,
}

/// A record found by its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimestampOffset {
    pub timestamp: Timestamp,
    pub offset: Offset,
    /// Leader epoch of the batch that has it, -1 if none.
    pub leader_epoch: LeaderEpoch,
}
