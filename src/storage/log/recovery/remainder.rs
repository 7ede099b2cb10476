//! Examines the bytes after a segment's valid batches: torn writes and, in a recycled file, the
//! batches of the segment that used it before.

use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::Offset;

/// Bytes of a header up to and including the magic.
pub const MAGIC_END: usize = 17;

/// Bounds for the batches that may follow the log's end in one of its segments.
#[derive(Clone, Copy, Debug)]
pub struct RestBounds {
    /// The segment's base offset. A batch entirely below it is old: it predates the file's reuse.
    pub base_offset: Offset,
    /// The log end offset. A batch that begins at or after it belongs to a write that survived only
    /// in part.
    pub end_offset: Offset,
    /// Set for a recycled file: nothing was written from this position on since its reuse, and old
    /// batches prove nothing ([`crate::log::written_at_most`]).
    pub written_at_most: Option<u64>,
}

impl RestBounds {
    /// A cheap check before the CRC: magic 2, and an offset that is old or could follow the log's
    /// end.
    pub(super) fn may_be_header(&self, bytes: &[u8]) -> bool {
        let Some(header) = bytes.first_chunk::<MAGIC_END>() else {
            return false;
        };
        let [offset @ .., _, _, _, _, _, _, _, _, magic] = *header;
        let offset = Offset::from_be_bytes(offset);
        let may_come = offset >= self.end_offset && offset - self.end_offset <= i64::from(u32::MAX);
        magic == 2 && (may_come || (0..self.base_offset).contains(&offset))
    }

    /// A second check before the CRC, which needs the whole batch: record bytes that resemble a
    /// header may claim any length. An old batch from which compaction has removed records is
    /// searched like any other bytes.
    pub fn may_be_batch(&self, header: &BatchHeader) -> bool {
        let offset_count = i64::from(header.last_offset_delta) + 1;
        let record_count = i64::from(header.record_count);
        let is_sound = offset_count > 0 && header.codec().is_ok();
        if self.is_old(header) {
            is_sound && record_count == offset_count
        } else {
            let may_come = header.base_offset >= self.end_offset;
            is_sound && may_come && (0..=offset_count).contains(&record_count)
        }
    }

    fn is_old(&self, header: &BatchHeader) -> bool {
        header.base_offset < self.end_offset && header.last_offset() < self.base_offset
    }
}

/// A summary of the bytes after a segment's valid batches.
#[derive(Default)]
pub struct Remainder {
    /// The position after the last byte that is neither zero nor part of an old batch in a recycled
    /// file; the scan's stop if there is none.
    pub nonzero_end: u64,
    /// The known end of the written data. In a recycled file only whole batches count, so it may be
    /// too low there, but never too high.
    pub live_end: u64,
    /// Whole, valid batches of the log, and where the first and the last one begin.
    pub batch_count: u64,
    pub first_batch: Option<u64>,
    pub last_batch: Option<u64>,
    /// Whole batches from before the file's reuse.
    pub old_batch_count: u64,
}

/// Bytes that are checked at a time. Most of the data is zeros.
const LOOK_SIZE: usize = 256;

/// Returns the index after the last nonzero byte, or 0 if there is none.
pub fn end_of_nonzero(bytes: &[u8]) -> usize {
    let mut end = bytes.len();
    for chunk in bytes.rchunks(LOOK_SIZE) {
        // Without an early exit, this compiles to a few vector instructions.
        if chunk.iter().fold(0, |all, byte| all | byte) != 0 {
            let last = chunk.iter().rposition(|&byte| byte != 0);
            return end - chunk.len() + last.map_or(0, |last| last + 1);
        }
        end -= chunk.len();
    }
    0
}

/// Searches a remainder chunk by chunk. The caller reads the chunks and checks the batches.
///
/// The inside of a valid batch is not searched, because a record may hold anything.
pub struct RestWalk {
    bounds: RestBounds,
    rest: Remainder,
    /// The next position to try as the start of a batch.
    next: u64,
    /// The first position that has not been examined.
    unknown: u64,
}

impl RestWalk {
    pub fn new(stop: u64, bounds: RestBounds) -> RestWalk {
        let rest = Remainder {
            nonzero_end: stop,
            live_end: stop,
            ..Remainder::default()
        };
        RestWalk {
            bounds,
            rest,
            next: stop,
            unknown: stop,
        }
    }

    /// Returns the next position in the first `size` bytes of `chunk` at which a batch may begin.
    /// `chunk` starts at position `at`. The caller checks the candidate and calls [`Self::found`].
    pub fn candidate(&mut self, at: u64, chunk: &[u8], size: usize) -> Option<u64> {
        let size = size.min(chunk.len());
        let end = at + size as u64;
        let inside = |position: u64| (position.clamp(at, end) - at) as usize;
        let from = inside(self.next);
        let is_empty = end_of_nonzero(&chunk[inside(self.unknown)..size]) == 0;
        let found = if is_empty {
            None
        } else {
            (from..size).find(|&index| self.bounds.may_be_header(&chunk[index..]))
        };
        let to = found.unwrap_or(size);
        let unknown = inside(self.unknown);
        let nonzero = end_of_nonzero(&chunk[unknown..to.max(unknown)]);
        if nonzero > 0 {
            let end = at + (unknown + nonzero) as u64;
            self.rest.nonzero_end = self.rest.nonzero_end.max(end);
        }
        let position = at + to as u64;
        self.next = self.next.max(position);
        self.unknown = self.unknown.max(position);
        found.map(|_| position)
    }

    /// Takes the candidate's header if it is a whole, valid batch, and `None` otherwise.
    pub fn found(&mut self, header: Option<&BatchHeader>) {
        let (position, rest) = (self.next, &mut self.rest);
        let size = header.map_or(1, |header| header.size_in_bytes() as u64);
        match header {
            Some(header) if self.bounds.is_old(header) => {
                rest.old_batch_count += 1;
                if self.bounds.written_at_most.is_none() {
                    rest.nonzero_end = position + size;
                }
            }
            Some(header) if header.base_offset >= self.bounds.end_offset => {
                rest.batch_count += 1;
                rest.first_batch = rest.first_batch.or(Some(position));
                rest.last_batch = Some(position);
                rest.live_end = position + size;
                rest.nonzero_end = position + size;
            }
            _ => {
                self.next = position + 1;
                return;
            }
        }
        self.next = position + size;
        self.unknown = self.next;
    }

    pub fn end(mut self) -> Remainder {
        if self.bounds.written_at_most.is_none() {
            self.rest.live_end = self.rest.nonzero_end;
        }
        self.rest
    }
}
