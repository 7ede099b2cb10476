//! Verifying the batches in a buffer. Runs off the reactor.

use ringlog_protocol::batch::{BatchHeader, HEADER_SIZE};
use ringlog_protocol::types::Offset;

use crate::log::read::continuity::Continuity;
use crate::log::segment::runs::Run;

/// The valid batches at the start of a buffer.
pub(super) struct Scan {
    /// One run per batch. Each starts at the offset and position where the one before it ends.
    pub(super) batches: Vec<Run>,
    /// How to continue, unless the scan stopped at a corrupt batch.
    pub(super) next: Option<ScanStart>,
}

/// Where a scan starts.
#[derive(Clone, Copy)]
pub(super) struct ScanStart {
    pub(super) position: u64,
    pub(super) continuity: Continuity,
    /// Bytes needed to make progress: a header, or the batch if its size is known.
    pub(super) size_min: usize,
}

/// Verifies the batches that end at or after `offset`; only the headers of earlier ones. `bytes`
/// are those at `start`.
pub(super) fn scan(bytes: &[u8], mut start: ScanStart, offset: Offset) -> Scan {
    let mut batches: Vec<Run> = Vec::new();
    let mut rest = bytes;
    let next = loop {
        start.size_min = HEADER_SIZE;
        if rest.len() < HEADER_SIZE {
            break Some(start);
        }
        let mut continuity = start.continuity;
        let header = BatchHeader::parse(rest).ok();
        let Some(header) = header.filter(|header| continuity.follow(header).is_ok()) else {
            break None;
        };
        let size = header.size_in_bytes();
        if header.last_offset() >= offset {
            let needed = size + continuity.lookahead_size();
            let Some(batch) = rest.get(..needed) else {
                start.size_min = needed;
                break Some(start);
            };
            if continuity.check_bytes(batch).is_err() {
                break None;
            }
            let first_offset = header.base_offset.min(offset);
            batches.push(Run {
                offset: batches.last().map_or(first_offset, |last| last.next_offset),
                next_offset: header.last_offset() + 1,
                position: start.position,
                size: size as u64,
                is_one_batch: true,
                has_records: header.record_count > 0,
            });
        }
        start.position += size as u64;
        start.continuity = continuity;
        rest = rest.get(size..).unwrap_or_default();
    };
    Scan { batches, next }
}
