//! Read requests and their results.

use bytes::Bytes;
use ringlog_protocol::types::{LeaderEpoch, Offset, Timestamp};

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
    pub fn at_most(self, size_max: usize) -> ReadRequest {
        ReadRequest {
            size_max: self.size_max.min(size_max),
            ..self
        }
    }

    /// Returns the remaining request after `size` bytes, which end before `offset`.
    pub fn after(self, size: usize, offset: Offset) -> ReadRequest {
        ReadRequest {
            offset,
            size_max: self.size_max.saturating_sub(size),
            ..self
        }
    }
}

/// The purpose of a call to [`Log::read_direct`](crate::log::Log::read_direct).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectMode {
    Once,
    /// One chunk of a response of this many bytes. As much is read ahead for the next response.
    PartOf(usize),
    /// The batches that the log had in this generation, as long as their files exist. One of them
    /// must contain the request's offset or follow it.
    AsOf(u64),
}

/// Upper estimates of the size of a read from disk, in bytes; never 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadEstimate {
    /// The size of the first chunk. Its first batch can be larger if that part of the index is not
    /// cached.
    pub first_size: usize,
    /// The size of all chunks, up to the request's size or the end of the segment.
    pub size: usize,
}

/// Where batches were read from. A metric counts the bytes of each path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadSource {
    Memory,
    Disk,
    /// The object store. A log does not read from it.
    Remote,
}

/// Consecutive whole batches, byte for byte as on disk. The buffers may cross shards.
#[derive(Clone, Debug)]
pub struct ReadBatches {
    pub chunks: Vec<Bytes>,
    /// Bytes of all batches, including `rest`.
    pub size: usize,
    /// Batches after `chunks` that were only measured. Read them from their offset up to
    /// `next_offset`.
    pub rest: Option<Rest>,
    pub source: ReadSource,
    /// Offset after the last batch returned. Without batches it is the requested offset, or the
    /// request's bound if compaction has removed everything up to there.
    pub next_offset: Offset,
}

impl ReadBatches {
    pub(super) fn empty(offset: Offset) -> ReadBatches {
        ReadBatches {
            chunks: Vec::new(),
            size: 0,
            rest: None,
            source: ReadSource::Memory,
            next_offset: offset,
        }
    }
}

/// Whole batches that a read has measured but not returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rest {
    /// The offset of the first batch.
    pub offset: Offset,
    /// The size of all batches in bytes.
    pub size: usize,
}

/// The result of [`Log::read`](crate::log::Log::read), which never waits.
#[derive(Debug)]
pub enum ReadOutcome {
    /// Batches from memory; empty if there are none below the bound.
    Batches(ReadBatches),
    /// The batches are on disk: call [`Log::read_cold`](crate::log::Log::read_cold).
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

/// Bytes that [`Log::read_cold`](crate::log::Log::read_cold) returns at most, unless the first
/// batch is larger.
pub const COLD_READ_SIZE: usize = 1 << 20;
