//! The files of a shard's journal: their names, the header and the frames of both rings.
//!
//! A ring is addressed by *positions* that only grow. Byte `p` lies at `p % ring_size`, after the
//! header in the direct ring's file.

use std::ops::Range;

use bytes::Bytes;
use ringlog_protocol::batch::{BatchHeader, BatchView, CRC_START, HEADER_SIZE};
use ringlog_protocol::types::{Offset, TopicId, TopicIdPartition};

use super::journal_link::JournalId;

/// The start of every journal file's name in a log directory; the shard and the ring follow.
const JOURNAL_PREFIX: &str = "ringlog-journal-";

/// In a partition's directory: batches from a journal that the partition could not yet replay.
pub const UNREPLAYED_FILE: &str = "ringlog-unreplayed";

/// In a log directory: the names of its partitions that the last startup found in no directory, one
/// on each line. An empty [`UNREPLAYED_FILE`] accepts the loss of one.
pub const ABSENT_FILE: &str = "ringlog-absent";

/// The direct ring's file starts with two copies of the header, one in each unit.
pub const JOURNAL_HEADER_SIZE: usize = 2 * UNIT;

const UNIT: usize = 4096;
const MAGIC: &[u8; 8] = b"RINGLOGJ";
const VERSION: u32 = 1;
const HEADER_FIELDS_SIZE: usize = 44;
const RING_SIZE_MAX: u64 = 1 << 30;

/// A frame takes at most this fraction of a ring.
pub const FRAME_DIVISOR: u64 = 16;

pub const FRAME_HEADER_SIZE: usize = 36;
const FRAME_ALIGNMENT: usize = 4;

/// A scan ends after this many bytes without a valid frame, plus the size of the largest frame.
const SEARCH_SIZE: usize = 256 << 10;

/// One of the two rings of a journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ring {
    /// Written through a shared mapping.
    Cached,
    /// Written with direct I/O.
    Direct,
}

impl Ring {
    pub const ALL: [Ring; 2] = [Ring::Cached, Ring::Direct];

    pub fn file_name(self, shard: u16) -> String {
        match self {
            Ring::Cached => format!("{JOURNAL_PREFIX}{shard}.cached"),
            Ring::Direct => format!("{JOURNAL_PREFIX}{shard}.direct"),
        }
    }

    /// Returns where `position` lies in the file, and the bytes from there to the ring's end.
    pub fn locate(self, position: u64, ring_size: u64) -> (u64, u64) {
        let base = match self {
            Ring::Cached => 0,
            Ring::Direct => JOURNAL_HEADER_SIZE as u64,
        };
        let inside = position % ring_size;
        (base + inside, ring_size - inside)
    }
}

/// Returns the shard whose journal has its header in the file called `name`.
pub fn journal_shard(name: &str) -> Option<u16> {
    let (shard, ring) = parse_ring_name(name)?;
    (ring == Ring::Direct).then_some(shard)
}

/// Returns the shard and the ring of a journal's file.
pub fn parse_ring_name(name: &str) -> Option<(u16, Ring)> {
    let (shard, _) = name.strip_prefix(JOURNAL_PREFIX)?.split_once('.')?;
    let shard = shard.parse().ok()?;
    let ring = Ring::ALL
        .into_iter()
        .find(|it| it.file_name(shard) == name)?;
    Some((shard, ring))
}

/// Records which part of each ring recovery must replay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalHeader {
    /// Random, so that no record value can imitate a frame.
    pub salt: u64,
    pub ring_size: u64,
    /// The position of the first frame that is still needed, indexed by [`Ring`].
    pub starts: [u64; 2],
    /// Whether the journal has a cached ring. Release 0.3.0 does not record that.
    pub has_cached_ring: Option<bool>,
}

impl JournalHeader {
    /// Returns the name by which logs refer to the journal.
    pub fn id(&self) -> JournalId {
        self.has_cached_ring
            .map_or(JournalId::UNLINKED, |_| JournalId(self.salt))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut unit = [&MAGIC[..], &VERSION.to_be_bytes()].concat();
        for field in [self.salt, self.ring_size, self.starts[0], self.starts[1]] {
            unit.extend(field.to_be_bytes());
        }
        unit.extend(crc32c::crc32c(&unit).to_be_bytes());
        if let Some(has_cached_ring) = self.has_cached_ring {
            unit.push(1 + u8::from(has_cached_ring));
            unit.extend(crc32c::crc32c(&unit).to_be_bytes());
        }
        unit.resize(UNIT, 0);
        unit.repeat(2)
    }

    /// Returns the newer valid copy at the start of a direct ring's file.
    pub fn decode(bytes: &[u8]) -> Option<JournalHeader> {
        let copies = bytes.chunks(UNIT).take(2).filter_map(Self::decode_copy);
        copies.max_by_key(|header| (header.starts, header.has_cached_ring))
    }

    fn decode_copy(unit: &[u8]) -> Option<JournalHeader> {
        let (fields, rest) = unit.split_at_checked(HEADER_FIELDS_SIZE)?;
        let is_valid = rest.starts_with(&crc32c::crc32c(fields).to_be_bytes())
            && fields.starts_with(MAGIC)
            && fields[8..].starts_with(&VERSION.to_be_bytes());
        let field = |index: usize| u64::from_be_bytes(array_at(fields, 12 + 8 * index));
        let (extended, crc) = unit.split_at_checked(HEADER_FIELDS_SIZE + 5)?;
        let ring_count = extended[HEADER_FIELDS_SIZE + 4];
        let is_extended =
            ring_count > 0 && crc.starts_with(&crc32c::crc32c(extended).to_be_bytes());
        let header = JournalHeader {
            salt: field(0),
            ring_size: field(1),
            starts: [field(2), field(3)],
            has_cached_ring: is_extended.then_some(ring_count > 1),
        };
        let is_in_range = (1..=RING_SIZE_MAX).contains(&header.ring_size)
            && header.starts.iter().all(|&start| start < 1 << 63);
        (is_valid && is_in_range).then_some(header)
    }
}

fn array_at<const N: usize>(bytes: &[u8], position: usize) -> [u8; N] {
    *bytes[position..]
        .first_chunk()
        .expect("the size is checked")
}

/// Returns the bytes that a batch of `batch_size` bytes takes in a ring.
pub fn frame_size(batch_size: usize) -> usize {
    (FRAME_HEADER_SIZE + batch_size).next_multiple_of(FRAME_ALIGNMENT)
}

/// Encodes what precedes a batch, given in two parts, at `position` of a ring. The checksum ends
/// with the batch's own, which covers the rest.
pub fn frame_header(
    salt: u64,
    position: u64,
    partition: TopicIdPartition,
    [head, body]: [&[u8]; 2],
) -> [u8; FRAME_HEADER_SIZE] {
    const FIELDS_SIZE: usize = FRAME_HEADER_SIZE - 4;
    let mut covered = [0; FIELDS_SIZE + CRC_START];
    covered[..8].copy_from_slice(&(position ^ salt).to_be_bytes());
    covered[8..24].copy_from_slice(&partition.topic_id.0);
    covered[24..28].copy_from_slice(&partition.partition.to_be_bytes());
    covered[28..32].copy_from_slice(&((head.len() + body.len()) as u32).to_be_bytes());
    let from_head = head.len().min(CRC_START);
    covered[FIELDS_SIZE..][..from_head].copy_from_slice(&head[..from_head]);
    covered[FIELDS_SIZE + from_head..].copy_from_slice(&body[..CRC_START - from_head]);
    let crc = ringlog_protocol::batch::checksum(&covered);
    covered[FIELDS_SIZE..][..4].copy_from_slice(&crc.to_be_bytes());
    array_at(&covered, 0)
}

/// Finds the frames of a ring while its bytes are read, from the ring's start on.
///
/// The scan steps over padding, torn frames and corruption, so one bad frame costs no other
/// partition its records. It does not check the batches' own checksums.
pub struct FrameScan {
    ring: Ring,
    header: JournalHeader,
    bytes: Vec<u8>,
    next: usize,
    /// The end of the last frame that was found.
    found_end: usize,
    is_complete: bool,
    frames: Vec<(TopicIdPartition, Range<usize>)>,
}

impl FrameScan {
    pub fn new(ring: Ring, header: JournalHeader) -> FrameScan {
        FrameScan {
            ring,
            header,
            bytes: Vec::new(),
            next: 0,
            found_end: 0,
            is_complete: false,
            frames: Vec::new(),
        }
    }

    /// Returns the position in the file and the size of the next read; `None` at the end.
    pub fn wanted(&self, size_max: usize) -> Option<(u64, usize)> {
        let (read_size, ring_size) = (self.bytes.len() as u64, self.header.ring_size);
        let position = self.header.starts[self.ring as usize] + read_size;
        let (in_file, to_end) = self.ring.locate(position, ring_size);
        let size = to_end.min(ring_size - read_size).min(size_max as u64);
        (!self.is_complete && size > 0).then_some((in_file, size as usize))
    }

    /// Takes the result of that read, which is empty at the end of the file.
    pub fn add(&mut self, read: &[u8]) {
        self.bytes.extend_from_slice(read);
        self.is_complete = read.is_empty();
        let start = self.header.starts[self.ring as usize];
        let search_size = SEARCH_SIZE + (self.header.ring_size / FRAME_DIVISOR) as usize;
        while self.next + FRAME_HEADER_SIZE + CRC_START <= self.bytes.len() {
            let position = start + self.next as u64;
            // Most of a search is spent here.
            let may_be_frame = self.bytes[self.next + 7] == (position ^ self.header.salt) as u8;
            if may_be_frame && let Some((partition, size)) = self.frame_at(self.next, position) {
                let from = self.next + FRAME_HEADER_SIZE;
                self.frames.push((partition, from..from + size));
                self.next += frame_size(size);
                self.found_end = self.next;
            } else if self.next - self.found_end < search_size {
                self.next += FRAME_ALIGNMENT;
            } else {
                self.is_complete = true;
                return;
            }
        }
    }

    /// Returns a frame's partition and the size of its batch, which is 0 if the frame is corrupt.
    fn frame_at(&self, index: usize, position: u64) -> Option<(TopicIdPartition, usize)> {
        let frame = &self.bytes[index..];
        if u64::from_be_bytes(array_at(frame, 0)) != position ^ self.header.salt {
            return None;
        }
        let fields_size = FRAME_HEADER_SIZE - 4;
        let crc = crc32c::crc32c(&frame[..fields_size]);
        let crc = crc32c::crc32c_append(crc, &frame[FRAME_HEADER_SIZE..][..CRC_START]);
        let partition = TopicIdPartition {
            topic_id: TopicId(array_at(frame, 8)),
            partition: i32::from_be_bytes(array_at(frame, 24)),
        };
        let size = u32::from_be_bytes(array_at(frame, 28)) as usize;
        let is_valid = array_at(frame, fields_size) == crc.to_be_bytes() && size >= HEADER_SIZE;
        Some((partition, if is_valid { size } else { 0 }))
    }

    /// Returns the position after the last frame that was found, or else the ring's start.
    pub fn end(&self) -> u64 {
        self.header.starts[self.ring as usize] + self.found_end as u64
    }

    /// Returns the batches in the order of their frames. Those of torn or corrupt frames are
    /// incomplete or empty.
    pub fn finish(self) -> impl Iterator<Item = (TopicIdPartition, Bytes)> {
        let bytes = Bytes::from(self.bytes);
        let frames = self.frames.into_iter();
        frames.map(move |(partition, range)| {
            (
                partition,
                bytes.slice(range.start..range.end.min(bytes.len())),
            )
        })
    }
}

/// Sorts batches of one partition by offset, and drops duplicates, those that end before `from`
/// and those that fail their checksum.
pub fn order_batches(batches: Vec<Bytes>, from: Offset) -> Vec<(BatchHeader, Bytes)> {
    let valid = batches.into_iter().filter_map(|bytes| {
        let batch = BatchView::parse(&bytes).ok()?;
        let is_wanted = batch.size_in_bytes() == bytes.len() && batch.last_offset() >= from;
        let header = (is_wanted && batch.check_crc().is_ok()).then(|| *batch.header())?;
        Some((header, bytes))
    });
    let mut ordered: Vec<_> = valid.collect();
    ordered.sort_by_key(|(header, _)| header.base_offset);
    ordered.dedup_by_key(|(header, _)| header.base_offset);
    ordered
}

/// Returns the batches that continue a log which ends at `end`, in order.
pub fn continuing_batches(batches: Vec<Bytes>, mut end: Offset) -> Vec<(BatchHeader, Bytes)> {
    let mut ordered = order_batches(batches, end);
    ordered.retain(|(header, _)| {
        let is_next = header.base_offset == end;
        end = if is_next { header.next_offset() } else { end };
        is_next
    });
    ordered
}

/// Splits the contents of an [`UNREPLAYED_FILE`] into its batches.
pub fn split_batches(mut rest: Bytes) -> Vec<Bytes> {
    let mut batches = Vec::new();
    while let Ok(size) = BatchView::parse(&rest).map(|batch| batch.size_in_bytes()) {
        batches.push(rest.split_to(size));
    }
    batches
}

#[cfg(test)]
mod tests;
