//! Sizes direct reads by the offset index, so that they do not end within a large batch, which the
//! next read would have to repeat.
//!
//! Every batch begins at most `index.interval.bytes` after an index entry. The sizes are only
//! hints: a wrong index costs further reads, and changes no record.

use std::rc::Rc;

use ringlog_log_state::OffsetIndexEntry;
use ringlog_protocol::batch::HEADER_SIZE;

use super::index_search::{self, search_cached, up_to_offset, up_to_position};
use super::reader::COLD_READ_SIZE_MIN;
use crate::log::index::entries::IndexStart;
use crate::log::log::LogInner;
use crate::log::read_caches::cold_reads::AHEAD_SIZE_MAX;
use crate::log::segment::Segment;
use crate::log::{COLD_READ_SIZE, Log, ReadEstimate, ReadRequest};

const SIZE_MAX: u64 = COLD_READ_SIZE as u64;

/// An index with a larger interval is too sparse to locate batches.
const INTERVAL_MAX: u64 = 64 << 10;

/// The cached part of a segment's index, as a list of batch positions.
struct Boundaries<'a> {
    log: &'a LogInner,
    segment: &'a Segment,
    interval: u64,
    end: u64,
}

impl Boundaries<'_> {
    /// Returns the position of the last entry for which a condition holds.
    fn last(&self, holds: &dyn Fn(&OffsetIndexEntry) -> bool) -> Option<u64> {
        let found = search_cached(self.log, self.segment, holds)?;
        Some(found.before.map_or(0, |it| it.position.into()))
    }

    /// Returns the bytes from `position` to the next entry, or to the end.
    fn span(&self, position: u64) -> Option<u64> {
        let next = search_cached(self.log, self.segment, &up_to_position(position))?.after;
        let next = next.map_or(self.end, |it| it.position.into());
        Some(next.saturating_sub(position))
    }
}

fn boundaries<'a>(log: &'a LogInner, segment: &'a Segment) -> Option<Boundaries<'a>> {
    let interval = log.config.borrow().index_interval_bytes;
    (interval <= INTERVAL_MAX).then_some(Boundaries {
        log,
        segment,
        interval,
        end: segment.size.get(),
    })
}

/// Caches the entries for a sequential read of `size` bytes at `position`, and for the next one.
pub(super) async fn prepare(log: &LogInner, segment: &Rc<Segment>, position: u64, size: usize) {
    let ahead = (size as u64).min(AHEAD_SIZE_MAX as u64);
    for position in [position, position + 2 * SIZE_MAX, position + ahead] {
        // A sequential reader also works without them.
        let _ = index_search::start_after(log, segment, position).await;
    }
}

/// Returns the size of a read without the help of an index.
pub(in crate::log) fn usual(size_max: usize) -> usize {
    size_max.clamp(COLD_READ_SIZE_MIN, COLD_READ_SIZE)
}

/// Returns the size of a read whose first requested batch begins at `position`.
pub(super) fn at_batch(log: &LogInner, segment: &Segment, position: u64, size_max: usize) -> u64 {
    let limit = position + (size_max as u64).min(SIZE_MAX);
    let size = boundaries(log, segment).and_then(|it| {
        let last = it.last(&up_to_position(limit))?;
        Some(if limit >= it.end {
            limit - position
        } else if last > position {
            limit.min(last + it.interval) - position
        } else {
            // Otherwise the batch's header gives the size of the next read.
            let span = it.span(position)?;
            if span <= SIZE_MAX { span } else { INTERVAL_MAX }
        })
    });
    // A batch of a cleaned segment is checked against the next header.
    let size = size.map(|it| SIZE_MAX.min(it + HEADER_SIZE as u64));
    size.unwrap_or(usual(size_max) as u64)
}

/// Returns the last known start of a batch whose header a full read at `position` includes.
pub(super) fn chunk_end(log: &LogInner, segment: &Segment, position: u64) -> Option<u64> {
    let limit = position + SIZE_MAX - HEADER_SIZE as u64;
    let end = boundaries(log, segment)?.last(&up_to_position(limit));
    end.filter(|&it| it > position)
}

/// Returns the size of a read that searches for the requested batch from an index entry.
pub(super) fn at_entry(
    log: &LogInner,
    segment: &Segment,
    start: IndexStart,
    request: &ReadRequest,
) -> u64 {
    if start.last_offset.unwrap_or(segment.base_offset) >= request.offset {
        return at_batch(log, segment, start.position, request.size_max);
    }
    // Skipping a large batch needs only its header.
    let headers_size = boundaries(log, segment).and_then(|it| {
        (it.span(start.position)? > COLD_READ_SIZE_MIN as u64).then_some(it.interval)
    });
    headers_size.map_or(usual(request.size_max) as u64, |it| it + HEADER_SIZE as u64)
}

impl Log {
    /// Estimates the size of a read from disk, without waiting.
    pub fn estimate_read(&self, request: &ReadRequest) -> ReadEstimate {
        let segment = self.inner.core.borrow().segment_of(request.offset);
        let (span, left) = segment.map_or((0, u64::MAX), |segment| {
            let indexed = boundaries(&self.inner, &segment).and_then(|it| {
                // The first batch is in one of the two spans after this entry.
                let position = it.last(&up_to_offset(&segment, request.offset))?;
                let span = it.span(position)?;
                let span = span.max(it.span(position + span)?);
                Some((span, it.end.checked_sub(position)?))
            });
            indexed.unwrap_or((0, segment.size.get()))
        });
        let up_to = |size_max: usize| (size_max as u64).max(span).min(left).max(1) as usize;
        ReadEstimate {
            first_size: up_to(request.size_max.min(COLD_READ_SIZE)),
            size: up_to(request.size_max),
        }
    }
}
