//! Where the sequential readers of a log continue, and the reads that run ahead of them.

use std::collections::VecDeque;
use std::rc::Rc;

use ringlog_io::Semaphore;
use ringlog_protocol::types::Offset;

use crate::log::read_caches::cold_reads::AheadData;

/// Where a sequential reader continues.
pub(in crate::log) struct ReadAhead {
    pub(in crate::log) next_offset: Offset,
    pub(in crate::log) segment_base_offset: Offset,
    pub(in crate::log) position: u64,
    pub(in crate::log) chunks: Chunks,
}

pub(in crate::log) struct Chunk {
    pub(in crate::log) position: u64,
    /// Where the next chunk begins, if the index has that position.
    pub(in crate::log) end: Option<u64>,
    pub(in crate::log) data: Rc<AheadData>,
}

/// The consecutive parts of a segment that are read ahead for one reader.
pub(in crate::log) struct Chunks {
    pub(in crate::log) queue: VecDeque<Chunk>,
    pub(in crate::log) in_flight: Semaphore,
}
