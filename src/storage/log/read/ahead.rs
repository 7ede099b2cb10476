//! Remembers where sequential readers continue, and reads their next bytes ahead, so that the disk
//! works while a client receives its response.

use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;
use ringlog_io::{IoClass, Semaphore};
use ringlog_protocol::batch::HEADER_SIZE;
use ringlog_protocol::types::Offset;

use super::read_size;
use super::reader::{COLD_READ_SIZE_MIN, Source};
use crate::log::COLD_READ_SIZE;
use crate::log::segment::align_down;
use crate::log::state::read_ahead::{Chunk, Chunks, ReadAhead};

/// Sequential readers of one log whose position is remembered.
const READER_COUNT_MAX: usize = 64;

/// Chunks of one reader that are in flight at a time, so that other readers are not starved.
const IN_FLIGHT_COUNT_MAX: usize = 2;

impl ReadAhead {
    /// Removes and returns the reader that continues at the request's offset.
    pub(super) fn take(source: &Source<'_>) -> Option<ReadAhead> {
        // The positions would be those of its replacement, which has the same base offset.
        if source.segment.is_dropped() {
            return None;
        }
        let mut readers = source.log.read_ahead.borrow_mut();
        let wanted = (source.segment.base_offset, source.request.offset);
        let is_it = |it: &mut ReadAhead| (it.segment_base_offset, it.next_offset) == wanted;
        readers.extract_if(.., is_it).next()
    }
}

impl Chunks {
    pub(super) fn new() -> Chunks {
        Chunks {
            queue: VecDeque::new(),
            in_flight: Semaphore::new(IN_FLIGHT_COUNT_MAX),
        }
    }

    /// Returns the bytes at `position`, if they are read ahead.
    pub(super) async fn take(&mut self, position: u64) -> Option<std::io::Result<Bytes>> {
        let chunk = self.queue.pop_front_if(|it| it.position == position)?;
        let reading = chunk.data.take()?;
        Some(reading.await)
    }

    /// Records that the reader continues at `position`. With `unused`, the bytes from there on that
    /// the last read has brought, also reads ahead.
    pub(super) fn remember(
        mut self,
        source: &Source<'_>,
        position: u64,
        next_offset: Offset,
        unused: Option<Bytes>,
    ) {
        if source.segment.is_dropped() {
            return;
        }
        if let Some(unused) = unused {
            self.advance(source, position, unused);
        }
        let mut readers = source.log.read_ahead.borrow_mut();
        if readers.len() == READER_COUNT_MAX {
            readers.remove(0);
        }
        readers.push(ReadAhead {
            next_offset,
            segment_base_offset: source.segment.base_offset,
            position,
            chunks: self,
        });
    }

    fn advance(&mut self, source: &Source<'_>, position: u64, unused: Bytes) {
        self.queue.retain(|it| it.position >= position);
        let end = self.queue.front().map(|it| it.position);
        if end != Some(position) {
            let is_useful = match end {
                Some(end) => end <= position + unused.len() as u64,
                None => source.ahead_size > COLD_READ_SIZE && unused.len() >= COLD_READ_SIZE_MIN,
            };
            let reads = source.log.directory.cold_reads();
            if is_useful && let Some(data) = reads.reserve_ahead(true) {
                let ready = std::future::ready(Ok(unused));
                data.replace(Some(source.log.reactor.spawn(ready)));
                self.queue.push_front(Chunk {
                    position,
                    end,
                    data,
                });
            } else {
                self.queue.clear();
            }
        }
        while let Some(chunk) = self.start_next(source, position) {
            self.queue.push_back(chunk);
        }
    }

    /// Starts to read one more chunk, unless the queue covers the next response.
    fn start_next(&self, source: &Source<'_>, reader_position: u64) -> Option<Chunk> {
        let (log, segment, ahead_size) = (source.log, source.segment, source.ahead_size);
        let goal = reader_position.saturating_add(ahead_size as u64);
        let position = match self.queue.back() {
            Some(last) => last.end.filter(|&end| end < goal)?,
            None => reader_position,
        };
        let end = read_size::chunk_end(log, segment, position);
        let end = end.filter(|_| ahead_size > COLD_READ_SIZE);
        let is_first = self.queue.is_empty();
        let size = match end {
            // A batch of a cleaned segment is checked against the next header.
            Some(end) => end - position + HEADER_SIZE as u64,
            None if is_first => read_size::at_batch(log, segment, position, ahead_size),
            None => return None,
        };
        // The next write changes the last unit.
        if position + size > align_down(segment.written_position.get()) {
            return None;
        }
        let data = log.directory.cold_reads().reserve_ahead(is_first)?;
        let (file, in_flight) = (source.file.clone(), self.in_flight.clone());
        let wanted = Rc::downgrade(&data);
        let metrics = log.directory.metrics().clone();
        let work = metrics.events().current_work();
        data.replace(Some(log.reactor.spawn(async move {
            let _permit = in_flight.acquire(1).await;
            if wanted.strong_count() == 0 {
                return Ok(Bytes::new());
            }
            let read = || file.read_at(position, size as usize, IoClass::Background);
            match work {
                Some(work) => metrics.events().during(work, read).await,
                None => read().await,
            }
        })));
        Some(Chunk {
            position,
            end,
            data,
        })
    }
}
