//! Sizes direct reads by the offset index, so that they do not end within a large batch, which the
//! next read would have to repeat.
//!
//! Every batch begins at most `index.interval.bytes` after an index entry. The sizes are only
//! hints: a wrong index costs further reads, and changes no record.

use ringlog_base::batch::HEADER_SIZE;

use super::read_types::ReadRequest;
use super::reader::{COLD_READ_SIZE, COLD_READ_SIZE_MIN};
use crate::log::Log;
use crate::log::log::LogInner;
use crate::log::segment::Segment;
use crate::log::segment_index::{IndexStart, SegmentIndex};

const SIZE_MAX: u64 = COLD_READ_SIZE as u64;

/// An index with a larger interval says too little about batches.
const INTERVAL_MAX: u64 = 64 << 10;

/// The index of a segment, as a list of batch positions.
struct Boundaries<'a> {
    index: &'a SegmentIndex,
    interval: u64,
    end: u64,
}

impl Boundaries<'_> {
    /// Returns the bytes from `position` to the next entry, or to the end.
    fn span(&self, position: u64) -> u64 {
        let next = self.index.start_after(position);
        let next = next.map_or(self.end, |it| it.position);
        next.saturating_sub(position)
    }
}

fn with_boundaries<T>(
    log: &LogInner,
    segment: &Segment,
    measure: impl FnOnce(Boundaries<'_>) -> T,
) -> Option<T> {
    let interval = log.config.borrow().index_interval_bytes;
    let index = segment
        .loaded_index()
        .filter(|_| interval <= INTERVAL_MAX)?;
    Some(measure(Boundaries {
        index: &index.borrow(),
        interval,
        end: segment.size.get(),
    }))
}

/// Returns the size of a read without the help of an index.
pub(super) fn usual(request: &ReadRequest) -> u64 {
    request.size_max.clamp(COLD_READ_SIZE_MIN, COLD_READ_SIZE) as u64
}

/// Returns the size of a read whose first requested batch begins at `position`.
pub(super) fn at_batch(
    log: &LogInner,
    segment: &Segment,
    position: u64,
    request: &ReadRequest,
) -> u64 {
    let limit = position + (request.size_max as u64).min(SIZE_MAX);
    let size = with_boundaries(log, segment, |it| {
        let last = it.index.start_before(limit + 1).position;
        if limit >= it.end {
            limit - position
        } else if last > position {
            limit.min(last + it.interval) - position
        } else if it.span(position) <= SIZE_MAX {
            it.span(position)
        } else {
            // The batch's header gives the size of the next read.
            INTERVAL_MAX
        }
    });
    // A batch of a cleaned segment is checked against the next header.
    size.map_or(usual(request), |it| (it + HEADER_SIZE as u64).min(SIZE_MAX))
}

/// Returns the size of a read that searches for the requested batch from an index entry.
pub(super) fn at_entry(
    log: &LogInner,
    segment: &Segment,
    start: IndexStart,
    request: &ReadRequest,
) -> u64 {
    if start.last_offset.unwrap_or(segment.base_offset) >= request.offset {
        return at_batch(log, segment, start.position, request);
    }
    // Skipping a large batch needs only its header.
    let headers_size = with_boundaries(log, segment, |it| {
        (it.span(start.position) > COLD_READ_SIZE_MIN as u64).then_some(it.interval)
    });
    (headers_size.flatten()).map_or(usual(request), |it| it + HEADER_SIZE as u64)
}

impl Log {
    /// Estimates the most bytes that [`Log::read_cold`] returns; never 0. The first batch can be
    /// larger if the segment's index is not in memory.
    #[doc(hidden)]
    pub fn cold_read_size(&self, request: &ReadRequest) -> usize {
        let wanted = (request.size_max as u64).min(SIZE_MAX);
        let segment = self.inner.core.borrow().segment_of(request.offset);
        let size = segment.map_or(wanted, |segment| {
            let indexed = with_boundaries(&self.inner, &segment, |it| {
                // The first batch is in one of the two spans after this entry.
                let position = it.index.start_of(request.offset).position;
                let span = it.span(position);
                let size = wanted.max(span).max(it.span(position + span));
                size.min(it.end.saturating_sub(position))
            });
            indexed.unwrap_or(wanted.min(segment.size.get()))
        });
        size.max(1) as usize
    }
}
