//! Sending, receiving and heartbeats, which both ends of a stream do alike.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_lite::future::or;

use crate::io::{Closer, Notify, Reader, Writer};
use crate::metrics::ShardCounter;
use crate::partition::LaneViolation;
use crate::protocol::replication_stream::{
    Decoded, HEADER_SIZE_MAX, LaneId, LaneMessage, MalformedMessage, Outbox, decode,
};
use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::core::Core;
use crate::types::{KafkaErrorCode, Monotonic};

/// Small messages share a buffer of this size.
const BUFFER_SIZE: usize = 64 << 10;
/// A buffer with less free space is replaced, and a message that lacks more gets one of its own.
const SPARE_SIZE_MIN: usize = 16 << 10;
const HEARTBEAT_MS_MIN: u32 = 10;
const HEARTBEAT_MS_MAX: u32 = 500;

/// Why a stream did not open, or has ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error(transparent)]
    Connect(#[from] BrokerCallError),
    #[error("it runs an older release, or has replica.push.enable=false")]
    Unsupported,
    #[error("the follower responded with {0}")]
    Rejected(KafkaErrorCode),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the peer has been silent for {} ms", .0.as_millis())]
    Silent(Duration),
    #[error(transparent)]
    Malformed(#[from] MalformedMessage),
    #[error(transparent)]
    Violation(#[from] LaneViolation),
    #[error("the peer sent a message that only this end may send")]
    WrongDirection,
    #[error("the leader offered a lane twice")]
    ReusedLane,
    #[error("the leader's SASL session has expired, or it has lost CLUSTER_ACTION")]
    Unauthorized,
    #[error("the peer has restarted, or this broker is stopping")]
    Obsolete,
}

/// What one end does with a stream.
pub(super) trait End {
    /// Adds to the outbox just before a send.
    fn fill(&self) {}

    /// Takes the messages of one read, and whether a heartbeat was among them.
    fn receive(
        &self,
        messages: &mut Vec<(LaneId, LaneMessage)>,
        has_heartbeat: bool,
    ) -> Result<(), StreamError>;

    /// Called once in each heartbeat interval.
    fn tick(&self) -> Result<(), StreamError>;
}

/// The part of a stream's socket that other tasks of its shard use.
#[derive(Default)]
pub(super) struct Socket {
    pub(super) outbox: RefCell<Outbox>,
    pub(super) has_work: Notify,
    heard_at: Cell<Monotonic>,
    has_heard: Cell<bool>,
}

/// Returns the longest heartbeat interval that suits this node.
pub(super) fn heartbeat_ms(core: &Core) -> u32 {
    let wait_ms = core.replication.config.replica_fetch_wait_max.as_millis();
    u32::try_from(wait_ms)
        .map_or(HEARTBEAT_MS_MAX, |it| it.min(HEARTBEAT_MS_MAX))
        .max(HEARTBEAT_MS_MIN)
}

impl Socket {
    pub(super) fn send(&self, lane: LaneId, message: LaneMessage) {
        self.outbox.borrow_mut().put(lane, message);
        self.has_work.notify_all();
    }

    /// Runs the stream until it fails, and closes the connection.
    pub(super) async fn run(
        &self,
        core: &Core,
        (reader, writer, closer): (Reader, Writer, Closer),
        heartbeat_ms: u32,
        end: &dyn End,
    ) -> StreamError {
        self.heard_at.set(core.reactor.now());
        let interval = Duration::from_millis(heartbeat_ms.max(HEARTBEAT_MS_MIN).into());
        let transfer = or(self.read(core, reader, end), self.write(core, writer, end));
        let Err(error) = or(transfer, self.keep_alive(core, interval, end)).await;
        closer.close();
        error
    }

    async fn read(
        &self,
        core: &Core,
        mut reader: Reader,
        end: &dyn End,
    ) -> Result<Infallible, StreamError> {
        let (mut buffer, mut messages, mut missing) = (BytesMut::new(), Vec::new(), 1);
        loop {
            let size_max = make_room(&mut buffer, missing);
            let size = reader.read(&mut buffer, size_max).await?;
            if size == 0 {
                return Err(StreamError::Io(std::io::ErrorKind::UnexpectedEof.into()));
            }
            self.heard_at.set(core.reactor.recent());
            self.has_heard.set(true);
            core.metrics.count(ShardCounter::ReceivedBytes, size as u64);
            let mut has_heartbeat = false;
            missing = loop {
                match decode(&mut buffer)? {
                    Decoded::Heartbeat => has_heartbeat = true,
                    Decoded::Lane(lane, message) => messages.push((lane, message)),
                    Decoded::Incomplete(missing) => break missing,
                }
            };
            end.receive(&mut messages, has_heartbeat)?;
        }
    }

    async fn write(
        &self,
        core: &Core,
        mut writer: Writer,
        end: &dyn End,
    ) -> Result<Infallible, StreamError> {
        let mut pieces = Vec::new();
        loop {
            end.fill();
            self.outbox.borrow_mut().take_into(&mut pieces);
            if pieces.is_empty() {
                self.has_work.notified().await;
                continue;
            }
            writer.send(&pieces).await?;
            let size: usize = pieces.iter().map(Bytes::len).sum();
            core.metrics.count(ShardCounter::SentBytes, size as u64);
            pieces.clear();
            if size > BUFFER_SIZE {
                core.reactor.yield_now().await;
            }
        }
    }

    async fn keep_alive(
        &self,
        core: &Core,
        interval: Duration,
        end: &dyn End,
    ) -> Result<Infallible, StreamError> {
        let silence_max = core.replication.silence_max().max(2 * interval);
        loop {
            core.reactor.sleep(interval).await;
            let silence = core.reactor.now().since(self.heard_at.get());
            if silence > silence_max {
                return Err(StreamError::Silent(silence));
            }
            end.tick()?;
            // The leader speaks first, so that it reads the response to its greeting alone.
            if self.has_heard.get() {
                self.outbox.borrow_mut().put_heartbeat();
                self.has_work.notify_all();
            }
        }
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
