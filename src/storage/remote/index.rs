//! The index of a remote segment: where its batches are, and which transactions in it were aborted.

use std::ops::Range;

use bytes::{Buf, BufMut};
use ringlog_log_state::{AbortedTransaction, FormatError};
use ringlog_protocol::types::{Offset, Timestamp};

use super::envelope::{self, invalid, list, put_count};
use super::manifest::RemoteSegment;

const MAGIC: &[u8; 8] = b"RINGLOGI";

/// The largest index object, in bytes. It fits two million aborted transactions.
pub const INDEX_SIZE_MAX: usize = 64 << 20;

/// Consecutive whole batches, which are downloaded and verified together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Chunk {
    /// The offset after its last batch. The next chunk continues there.
    pub end_offset: Offset,
    pub max_timestamp: Timestamp,
    /// The number of the object that holds it.
    pub part: u32,
    /// Its first byte in that object.
    pub position: u32,
    pub size: u32,
    /// Unlike the CRCs of its batches, this covers their offsets, lengths and leader epochs.
    pub crc: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SegmentIndex {
    pub chunks: Vec<Chunk>,
    /// Every aborted transaction that overlaps the segment, wherever its marker is, in the order of
    /// the markers. A read therefore needs no other segment.
    pub aborted: Vec<AbortedTransaction>,
}

impl SegmentIndex {
    /// Returns the object, and the CRC by which the manifest identifies it.
    pub fn encode(&self) -> (Vec<u8>, u32) {
        let mut bytes = envelope::begin(MAGIC, self.memory_size() + 8);
        put_count(&mut bytes, self.chunks.len());
        for chunk in &self.chunks {
            bytes.put_i64(chunk.end_offset);
            bytes.put_i64(chunk.max_timestamp);
            for field in [chunk.part, chunk.position, chunk.size, chunk.crc] {
                bytes.put_u32(field);
            }
        }
        put_count(&mut bytes, self.aborted.len());
        for it in &self.aborted {
            bytes.put_i64(it.producer_id);
            bytes.put_i64(it.first_offset);
            bytes.put_i64(it.last_offset);
            bytes.put_i64(it.last_stable_offset);
        }
        let bytes = envelope::finish(bytes);
        let crc = envelope::stored_crc(&bytes).expect("it was just added");
        (bytes, crc)
    }

    /// Returns where the segment of a valid index ends.
    pub fn end_offset_in(bytes: &[u8]) -> Option<Offset> {
        let index = SegmentIndex::parse(bytes).ok()?;
        index.chunks.last().map(|it| it.end_offset)
    }

    fn parse(bytes: &[u8]) -> Result<Self, FormatError> {
        envelope::open(MAGIC, bytes, |payload| {
            let chunks = list(payload, |it| {
                Ok(Chunk {
                    end_offset: it.try_get_i64()?,
                    max_timestamp: it.try_get_i64()?,
                    part: it.try_get_u32()?,
                    position: it.try_get_u32()?,
                    size: it.try_get_u32()?,
                    crc: it.try_get_u32()?,
                })
            })?;
            let aborted = list(payload, |it| {
                Ok(AbortedTransaction {
                    producer_id: it.try_get_i64()?,
                    first_offset: it.try_get_i64()?,
                    last_offset: it.try_get_i64()?,
                    last_stable_offset: it.try_get_i64()?,
                })
            })?;
            Ok(SegmentIndex { chunks, aborted })
        })
    }

    /// Decodes the index of `segment`, and rejects that of any other.
    pub fn decode(bytes: &[u8], segment: &RemoteSegment) -> Result<Self, FormatError> {
        let index = SegmentIndex::parse(bytes)?;
        if envelope::stored_crc(bytes) != Some(segment.index_crc) {
            return Err(invalid("it is not the index that the manifest lists"));
        }
        if !index.covers(segment) {
            return Err(invalid("its chunks do not cover the segment"));
        }
        Ok(index)
    }

    fn covers(&self, segment: &RemoteSegment) -> bool {
        let (mut offset, mut part, mut position) = (segment.id.base_offset, 0, 0);
        for chunk in &self.chunks {
            let expected = if chunk.part == part { position } else { 0 };
            let is_next = chunk.end_offset > offset && u64::from(chunk.position) == expected;
            if !is_next || chunk.size == 0 {
                return false;
            }
            (offset, part) = (chunk.end_offset, chunk.part);
            position = expected + u64::from(chunk.size);
        }
        offset == segment.end_offset
    }

    /// Adds the transactions that it does not list as aborted yet.
    pub fn abort(&mut self, transactions: &[AbortedTransaction]) {
        self.aborted.extend(transactions);
        self.aborted.sort_by_key(|it| it.first_offset);
        self.aborted.dedup_by_key(|it| it.first_offset);
        self.aborted.sort_by_key(|it| it.last_offset);
    }

    pub fn memory_size(&self) -> usize {
        size_of_val(&self.chunks[..]) + size_of_val(&self.aborted[..])
    }

    /// Returns the position in `chunks` of the chunk that holds `offset`.
    pub fn chunk_of(&self, offset: Offset) -> usize {
        self.chunks.partition_point(|it| it.end_offset <= offset)
    }

    /// Returns the offsets of the chunks `slots`, in a segment that begins at `base_offset`.
    pub fn offsets(&self, base_offset: Offset, slots: &Range<usize>) -> Range<Offset> {
        let before = slots.start.checked_sub(1);
        let start = before.map_or(base_offset, |before| self.chunks[before].end_offset);
        start..self.chunks[slots.end - 1].end_offset
    }
}
