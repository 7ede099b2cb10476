//! The replication stream, on which a leader pushes batches to a follower.
//!
//! The leader opens it with a Fetch request that has no partitions and a [`Greeting`] in a tagged
//! field. If the response has a [`Grant`], both ends leave Kafka's protocol. Older releases ignore
//! the tag. Each message then starts with a kind byte, and its integers are big-endian.
//!
//! A stream is *adaptive* if the greeting and the grant both have a probe interval, which releases
//! before 0.6.0 ignore. Only then may it carry a [`Control`] other than a heartbeat.
//!
//! Both ends lower TCP's minimum retransmission timeout if the request and the response have
//! [`QUICK_RETRANSMISSION_TAG`], which releases before 0.7.0 ignore.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};

use crate::types::{LeaderEpoch, Offset, TopicId, TopicIdPartition};

/// The tag of the greeting and the grant. A reader ignores further bytes in its value.
const STREAM_TAG: i32 = 10_100;
/// Its value is empty.
pub const QUICK_RETRANSMISSION_TAG: i32 = 10_102;
/// The most bytes of records in one message, as in a Fetch response.
pub const RECORDS_SIZE_MAX: usize = 128 << 20;
/// No message has more bytes besides its records.
pub const HEADER_SIZE_MAX: usize = 40;
/// Smaller buffers of records are copied, which is cheaper than another element of a vectored
/// write.
const COPIED_SIZE_MAX: usize = 512;

const HEARTBEAT: u8 = 0;
const CLOSE: u8 = 1;
const OFFER: u8 = 2;
const ACCEPT: u8 = 3;
const APPEND: u8 = 4;
const STORED: u8 = 5;
const PROBE: u8 = 6;
const WINDOW_REQUEST: u8 = 7;
const WINDOW: u8 = 8;

/// Names one partition in one leader epoch. A stream never reuses an ID.
pub type LaneId = u64;
type Tags = BTreeMap<i32, Bytes>;

/// A leader's description of itself for a follower, besides its ID and broker epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Greeting {
    /// Each of them may open a stream.
    pub shard_count: u32,
    /// The interval at which the leader expects heartbeats.
    pub heartbeat_ms: u32,
    /// The longest interval of probes that suits the leader.
    pub probe_ms: Option<u32>,
}

/// A follower's consent to a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    /// Bytes of records that may be sent and not yet stored. An adaptive stream can lease more.
    pub window_size: u32,
    /// The interval at which both ends send heartbeats.
    pub heartbeat_ms: u32,
    /// The interval at which the leader probes a quiet stream that has lanes.
    pub probe_ms: Option<u32>,
}

fn to_tags(first: u32, second: u32, third: Option<u32>) -> Tags {
    let numbers = [first, second].into_iter().chain(third);
    Tags::from([(STREAM_TAG, numbers.flat_map(u32::to_be_bytes).collect())])
}

fn from_tags(tags: &Tags) -> Option<(u32, u32, Option<u32>)> {
    let mut value = &tags.get(&STREAM_TAG)?[..];
    let mut next = || value.try_get_u32().ok().filter(|it| *it > 0);
    Some((next()?, next()?, next()))
}

impl Greeting {
    pub fn to_tags(self) -> Tags {
        to_tags(self.shard_count, self.heartbeat_ms, self.probe_ms)
    }

    pub fn from_tags(tags: &Tags) -> Option<Greeting> {
        let (shard_count, heartbeat_ms, probe_ms) = from_tags(tags)?;
        Some(Greeting {
            shard_count,
            heartbeat_ms,
            probe_ms,
        })
    }
}

impl Grant {
    pub fn to_tags(self) -> Tags {
        to_tags(self.window_size, self.heartbeat_ms, self.probe_ms)
    }

    pub fn from_tags(tags: &Tags) -> Option<Grant> {
        let (window_size, heartbeat_ms, probe_ms) = from_tags(tags)?;
        Some(Grant {
            window_size,
            heartbeat_ms,
            probe_ms,
        })
    }
}

/// A leader's offsets in an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PushedOffsets {
    /// The follower's log must end here before the append.
    pub from: Offset,
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
}

/// How far a follower has stored a log, as safely as the topic requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredOffsets {
    pub end: Offset,
    pub log_start_offset: Offset,
}

/// A message about one lane.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LaneMessage {
    /// From the leader: it can push this partition.
    Offer {
        partition: TopicIdPartition,
        leader_epoch: LeaderEpoch,
    },
    /// From the follower: it has stopped fetching, and its log ends here.
    Accept {
        end: Offset,
        last_epoch: LeaderEpoch,
    },
    /// From the leader. It has no records if only the offsets have changed.
    Append(PushedOffsets, Bytes),
    /// From the follower.
    Stored(StoredOffsets),
    /// From either end: the partition returns to Fetch.
    Close,
}

/// A leader's request for another window, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WindowRequest {
    pub wanted_size: u32,
    /// The leader uses no more than this until it has the response.
    pub held_size: u32,
}

/// A message about the whole stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Control {
    /// From either end. Those that follow each other while the socket is full take a byte each.
    Heartbeat,
    /// From the leader: the follower responds with one heartbeat, and sends no further ones until
    /// the leader sends another message.
    Probe,
    /// From the leader.
    WindowRequest(WindowRequest),
    /// From the follower: the size of the window from now on, in response to a request.
    Window(u32),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decoded {
    Control(Control),
    Lane(LaneId, LaneMessage),
    /// The next message lacks at least this many bytes.
    Incomplete(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MalformedMessage {
    #[error("received a message of the unknown kind {0}")]
    Kind(u8),
    #[error("received {0} bytes of records, but the limit is {RECORDS_SIZE_MAX}")]
    TooLarge(usize),
}

/// Removes the first message from `buffer` if it is complete.
pub fn decode(buffer: &mut BytesMut) -> Result<Decoded, MalformedMessage> {
    let Some((&kind, mut rest)) = buffer.split_first() else {
        return Ok(Decoded::Incomplete(1));
    };
    if kind > WINDOW {
        return Err(MalformedMessage::Kind(kind));
    }
    let Ok((mut decoded, size)) = decode_header(kind, &mut rest) else {
        return Ok(Decoded::Incomplete(1));
    };
    if size > RECORDS_SIZE_MAX {
        return Err(MalformedMessage::TooLarge(size));
    }
    if size > rest.len() {
        return Ok(Decoded::Incomplete(size - rest.len()));
    }
    let header_size = buffer.len() - rest.len();
    buffer.advance(header_size);
    if let (Decoded::Lane(_, LaneMessage::Append(_, records)), 1..) = (&mut decoded, size) {
        *records = buffer.split_to(size).freeze();
    }
    Ok(decoded)
}

/// Returns the lane, the offsets and the received records of the append that `buffer` begins with.
pub fn begun_append(buffer: &[u8]) -> Option<(LaneId, PushedOffsets, &[u8])> {
    let mut rest = buffer.strip_prefix(&[APPEND])?;
    match decode_lane_header(APPEND, &mut rest).ok()?.0 {
        Decoded::Lane(lane, LaneMessage::Append(offsets, _)) => Some((lane, offsets, rest)),
        _ => None,
    }
}

/// Returns a message without its records, and their size.
fn decode_header(kind: u8, from: &mut &[u8]) -> Result<(Decoded, usize), TryGetError> {
    let control = match kind {
        HEARTBEAT => Control::Heartbeat,
        PROBE => Control::Probe,
        WINDOW_REQUEST => Control::WindowRequest(WindowRequest {
            wanted_size: from.try_get_u32()?,
            held_size: from.try_get_u32()?,
        }),
        WINDOW => Control::Window(from.try_get_u32()?),
        _ => return decode_lane_header(kind, from),
    };
    Ok((Decoded::Control(control), 0))
}

fn decode_lane_header(kind: u8, from: &mut &[u8]) -> Result<(Decoded, usize), TryGetError> {
    let (lane, mut size) = (from.try_get_u64()?, 0);
    let message = match kind {
        OFFER => LaneMessage::Offer {
            partition: TopicIdPartition {
                topic_id: TopicId(from.try_get_u128()?.to_be_bytes()),
                partition: from.try_get_i32()?,
            },
            leader_epoch: from.try_get_i32()?,
        },
        ACCEPT => LaneMessage::Accept {
            end: from.try_get_i64()?,
            last_epoch: from.try_get_i32()?,
        },
        APPEND => {
            let offsets = PushedOffsets {
                from: from.try_get_i64()?,
                high_watermark: from.try_get_i64()?,
                log_start_offset: from.try_get_i64()?,
            };
            size = from.try_get_u32()? as usize;
            LaneMessage::Append(offsets, Bytes::new())
        }
        STORED => LaneMessage::Stored(StoredOffsets {
            end: from.try_get_i64()?,
            log_start_offset: from.try_get_i64()?,
        }),
        _ => LaneMessage::Close,
    };
    Ok((Decoded::Lane(lane, message), size))
}

/// The messages for the next send.
#[derive(Default)]
pub struct Outbox {
    chunks: Vec<Bytes>,
    /// The bytes after `chunks`.
    buffer: BytesMut,
}

impl Outbox {
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.buffer.is_empty()
    }

    pub fn put_control(&mut self, message: Control) {
        let out = &mut self.buffer;
        match message {
            Control::Heartbeat => out.put_u8(HEARTBEAT),
            Control::Probe => out.put_u8(PROBE),
            Control::WindowRequest(request) => {
                out.put_u8(WINDOW_REQUEST);
                out.put_u32(request.wanted_size);
                out.put_u32(request.held_size);
            }
            Control::Window(size) => {
                out.put_u8(WINDOW);
                out.put_u32(size);
            }
        }
    }

    pub fn put(&mut self, lane: LaneId, message: LaneMessage) {
        match message {
            LaneMessage::Offer {
                partition,
                leader_epoch,
            } => {
                let out = self.begin(OFFER, lane);
                out.put_slice(&partition.topic_id.0);
                out.put_i32(partition.partition);
                out.put_i32(leader_epoch);
            }
            LaneMessage::Accept { end, last_epoch } => {
                let out = self.begin(ACCEPT, lane);
                out.put_i64(end);
                out.put_i32(last_epoch);
            }
            LaneMessage::Append(offsets, records) => self.put_append(lane, offsets, vec![records]),
            LaneMessage::Stored(stored) => {
                let out = self.begin(STORED, lane);
                out.put_i64(stored.end);
                out.put_i64(stored.log_start_offset);
            }
            LaneMessage::Close => _ = self.begin(CLOSE, lane),
        }
    }

    /// Adds an append whose records are in several buffers.
    pub fn put_append(&mut self, lane: LaneId, offsets: PushedOffsets, records: Vec<Bytes>) {
        let size: usize = records.iter().map(Bytes::len).sum();
        assert!(size <= RECORDS_SIZE_MAX, "an append of {size} bytes");
        let out = self.begin(APPEND, lane);
        out.put_i64(offsets.from);
        out.put_i64(offsets.high_watermark);
        out.put_i64(offsets.log_start_offset);
        out.put_u32(size as u32);
        for chunk in records {
            if chunk.len() <= COPIED_SIZE_MAX {
                self.buffer.put_slice(&chunk);
            } else {
                self.end_chunk();
                self.chunks.push(chunk);
            }
        }
    }

    /// Moves all messages to `chunks`.
    pub fn take_into(&mut self, chunks: &mut Vec<Bytes>) {
        self.end_chunk();
        chunks.append(&mut self.chunks);
    }

    fn begin(&mut self, kind: u8, lane: LaneId) -> &mut BytesMut {
        self.buffer.reserve(HEADER_SIZE_MAX);
        self.buffer.put_u8(kind);
        self.buffer.put_u64(lane);
        &mut self.buffer
    }

    fn end_chunk(&mut self) {
        if !self.buffer.is_empty() {
            self.chunks.push(self.buffer.split().freeze());
        }
    }
}

#[cfg(test)]
mod tests;
