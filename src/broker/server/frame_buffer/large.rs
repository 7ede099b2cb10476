//! Receives a large Produce frame, with each large batch at its predicted file position.

use std::io::{ErrorKind, Result};

use bytes::{Buf, Bytes, BytesMut};
use ringlog_io::{Reactor, Reader, ReceiveBuffer};
use ringlog_protocol::types::{TopicId, TopicIdPartition};
use ringlog_protocol::{FRAME_PREFIX_SIZE, ProduceScan, ScannedTopic};
use ringlog_storage::log::{PREDICTED_SIZE_MIN, Positions};

use super::{Frame, FrameBuffer};

/// The read of a batch takes this many more bytes, which usually include the next batch's size.
const LOOKAHEAD_SIZE: usize = 64;

/// The rest of a frame is received whole after this many batches, or bytes between two of them.
const BATCH_COUNT_MAX: usize = 256;
const FIELDS_SIZE_MAX: usize = 2 << 10;

/// The context that selects the memory for batches.
pub(in crate::server) struct Destination<'a> {
    pub(in crate::server) reactor: &'a Reactor,
    pub(in crate::server) positions: &'a Positions,
    pub(in crate::server) topic_id_of: &'a dyn Fn(&str) -> Option<TopicId>,
}

/// A frame that is arriving.
struct Arriving<'a> {
    /// The bytes that were read and not yet taken. They may include later frames.
    buffer: &'a mut BytesMut,
    reader: &'a mut Reader,
    size: usize,
    /// The frame's bytes that were not yet taken.
    left: usize,
    went_on: &'a dyn Fn(usize),
}

impl FrameBuffer {
    /// Like [`FrameBuffer::frame`].
    pub(in crate::server) async fn large_frame(
        &mut self,
        reader: &mut Reader,
        size: usize,
        went_on: &dyn Fn(usize),
        to: Destination<'_>,
    ) -> Result<Frame> {
        self.buffer.advance(FRAME_PREFIX_SIZE);
        self.is_new = false;
        let mut arriving = Arriving {
            buffer: &mut self.buffer,
            reader,
            size,
            left: size,
            went_on,
        };
        let (fields, batches) = arriving.take_batches(&to).await?;
        let rest_size = arriving.left;
        let mut memory = to.reactor.receive_buffer(fields.len() + rest_size, 0);
        memory.extend(&fields);
        let bytes = arriving.take(memory, rest_size).await?;
        Ok(Frame { bytes, batches })
    }
}

impl Arriving<'_> {
    /// Takes batches while large ones are likely. Returns the bytes around them, and the batches.
    async fn take_batches(&mut self, to: &Destination<'_>) -> Result<(Vec<u8>, Vec<Bytes>)> {
        let (mut fields, mut batches) = (Vec::new(), Vec::new());
        let (mut scan, mut topic_id) = (ProduceScan::default(), None);
        while batches.len() < BATCH_COUNT_MAX {
            let size_max = self.left.min(FIELDS_SIZE_MAX);
            let arrived = self.buffer.len().min(size_max);
            let next = match scan.next_batch(&self.buffer[..arrived]) {
                Ok(Some(next)) if next.size <= self.left - next.start => next,
                Err(_) if arrived < size_max => {
                    (self.went_on)(self.size - self.left + arrived);
                    if self.reader.read(self.buffer, size_max - arrived).await? == 0 {
                        return Err(ErrorKind::UnexpectedEof.into());
                    }
                    continue;
                }
                _ => break,
            };
            let (start, size, partition) = (next.start, next.size, next.partition);
            scan = next.after;
            if size.max(self.left / (scan.remaining_count() + 1)) < PREDICTED_SIZE_MIN {
                break;
            }
            topic_id = match next.topic {
                ScannedTopic::Same => topic_id,
                ScannedTopic::Id(id) => Some(id),
                ScannedTopic::Name(name) => str::from_utf8(name).ok().and_then(to.topic_id_of),
            };
            let Some(topic_id) = topic_id else { break };
            next.emptied
                .iter()
                .for_each(|it| fields.extend_from_slice(it));
            self.buffer.advance(start);
            self.left -= start;
            let of = TopicIdPartition {
                topic_id,
                partition,
            };
            let extra_size = LOOKAHEAD_SIZE.min(self.left - size);
            let memory = to.positions.buffer(to.reactor, of, size, extra_size);
            batches.push(self.take(memory, size).await?);
        }
        Ok((fields, batches))
    }

    /// Appends the frame's next `size` bytes to `memory`.
    async fn take(&mut self, mut memory: ReceiveBuffer, size: usize) -> Result<Bytes> {
        let (end, arrived) = (memory.filled_size() + size, size.min(self.buffer.len()));
        memory.extend(&self.buffer[..arrived]);
        self.buffer.advance(arrived);
        self.left -= size;
        while memory.filled_size() < end {
            let missing_size = self.left + end - memory.filled_size();
            (self.went_on)(self.size - missing_size);
            self.reader.expect(missing_size);
            self.reader.read_into(&mut memory).await?;
        }
        Ok(memory.freeze(end, self.buffer))
    }
}

#[cfg(test)]
mod tests;
