//! Measures a sequential reader's next batches by the index, so that a response can announce them
//! and read them only while it is sent.

use ringlog_base::batch::HEADER_SIZE;
use ringlog_base::types::Offset;

use super::read_types::ReadRequest;
use super::{index_search, reader};
use crate::log::Log;
use crate::log::index::entries::IndexStart;

impl Log {
    /// Returns the size of batches from the request's offset on, and the offset after them. They
    /// are those of the current generation, and have not been verified. Returns `None` unless a
    /// direct read has ended at that offset.
    ///
    /// **Invariant:** the caller awaits this to its end.
    #[doc(hidden)]
    pub async fn measure_ahead(&self, request: &ReadRequest) -> Option<(usize, Offset)> {
        let log = &self.inner;
        let segment = log.core.borrow().segment_of(request.offset)?;
        let position = reader::known_position(log, &segment, request.offset)?;
        // The response could only close its connection, instead of returning the error.
        if segment.has_failed_read.get() {
            return None;
        }
        let (_read, _lease) = (log.directory.cold_reads().begin(), segment.lease());
        let last_header = (segment.written_position.get()).checked_sub(HEADER_SIZE as u64)?;
        let limit = last_header.min(position.saturating_add(request.size_max as u64));
        let fits = index_search::up_to_position(limit);
        let is_readable = index_search::up_to_offset(&segment, request.end_bound - 1);
        let holds = |entry: &_| fits(entry) && is_readable(entry);
        let found = index_search::search(log, &segment, &holds).await.ok()?;
        let end = IndexStart::of(segment.base_offset, found.before);
        if end.position <= position {
            return None;
        }
        let file = reader::open(log, &segment).await.ok()?;
        let next_offset = reader::header_at(&file, end).await?.base_offset;
        let is_valid = next_offset > request.offset && !segment.is_dropped();
        is_valid.then_some(((end.position - position) as usize, next_offset))
    }
}
