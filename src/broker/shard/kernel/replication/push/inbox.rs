//! The bytes of a stream that were read, and are no complete message yet.

use bytes::BytesMut;
use ringlog_io::{Reader, ReceiveBuffer};
use ringlog_protocol::replication_stream::{
    Decoded, HEADER_SIZE_MAX, LaneId, LaneMessage, MalformedMessage, PushedOffsets, begun_append,
    decode,
};
use ringlog_storage::log::PREDICTED_SIZE_MIN;

/// Small messages share a buffer of this size.
pub(super) const BUFFER_SIZE: usize = 64 << 10;
/// A buffer with less free space is replaced, and a message that lacks more gets one of its own.
const SPARE_SIZE_MIN: usize = 16 << 10;
/// The size of a read between large appends. The records in it are copied.
const BULK_HEAD_SIZE: usize = 2 << 10;

#[derive(Default)]
pub(super) struct Inbox {
    /// It is empty while `large` arrives.
    buffer: BytesMut,
    large: Option<LargeAppend>,
    expects_large: bool,
}

/// An append whose records arrive in the memory from which they will be written.
struct LargeAppend {
    lane: LaneId,
    offsets: PushedOffsets,
    size: usize,
    records: ReceiveBuffer,
}

impl Inbox {
    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty() && self.large.is_none()
    }

    /// Removes the first message if it is complete.
    pub(super) fn decode(&mut self) -> Result<Decoded, MalformedMessage> {
        let Some(large) = self.large.take_if(|it| it.records.filled_size() >= it.size) else {
            return decode(&mut self.buffer);
        };
        let records = large.records.freeze(large.size, &mut self.buffer);
        Ok(Decoded::Lane(
            large.lane,
            LaneMessage::Append(large.offsets, records),
        ))
    }

    /// Reads more of a message that lacks `missing` bytes. `buffer_for` may return the memory for a
    /// lane's records and the next header. Dropping the future loses no bytes.
    pub(super) async fn read(
        &mut self,
        reader: &mut Reader,
        missing: usize,
        buffer_for: impl FnOnce(LaneId, usize) -> Option<ReceiveBuffer>,
    ) -> std::io::Result<usize> {
        if let Some((lane, offsets, received)) = begun_append(&self.buffer)
            && let size @ PREDICTED_SIZE_MIN.. = received.len() + missing
            && let Some(mut records) = buffer_for(lane, size)
        {
            records.extend(received);
            self.buffer.clear();
            self.large = Some(LargeAppend {
                lane,
                offsets,
                size,
                records,
            });
            self.expects_large = true;
        }
        if let Some(large) = &mut self.large {
            reader.expect(large.size.saturating_sub(large.records.filled_size()));
            return reader.read_into(&mut large.records).await;
        }
        reader.expect(missing);
        let mut size_max = make_room(&mut self.buffer, missing);
        if self.expects_large {
            size_max = size_max.min(missing + BULK_HEAD_SIZE);
        }
        let size = reader.read(&mut self.buffer, size_max).await?;
        self.expects_large &= size < size_max;
        Ok(size)
    }
}

/// Prepares a read for a message that lacks `missing` bytes, and returns the read's size limit.
/// A large message's buffer also takes the next header, so that bulk data is not copied.
fn make_room(buffer: &mut BytesMut, missing: usize) -> usize {
    let (needed, wanted) = match missing {
        SPARE_SIZE_MIN.. => (missing, missing + HEADER_SIZE_MAX),
        _ if buffer.is_empty() => (SPARE_SIZE_MIN, BUFFER_SIZE),
        _ => (missing, BUFFER_SIZE),
    };
    if !buffer.try_reclaim(needed) {
        let mut larger = BytesMut::with_capacity(buffer.len() + wanted);
        larger.extend_from_slice(buffer);
        *buffer = larger;
    }
    wanted.min(buffer.capacity() - buffer.len())
}
