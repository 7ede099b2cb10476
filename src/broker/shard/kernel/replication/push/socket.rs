//! Sending, receiving and heartbeats, which both ends of a stream do alike.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::or;
use ringlog_io::{Closer, Notify, Reader, Writer};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::replication_stream::{
    Control, Decoded, HEADER_SIZE_MAX, LaneId, LaneMessage, MalformedMessage, Outbox,
};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_state::partition::LaneViolation;

use super::heartbeats::{Heartbeats, Silence};
use super::inbox::{BUFFER_SIZE, Inbox};
use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::core::Core;

pub(super) type Halves = (Reader, Writer, Closer);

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
    #[error("the peer sent the unexpected message {0:?}")]
    Unexpected(Control),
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

    /// Takes a message about the whole stream, other than a heartbeat.
    fn control(&self, message: Control) -> Result<(), StreamError>;

    /// Called once in each heartbeat interval. On a quiet stream, it is called for each pulse and
    /// each metadata change.
    fn tick(&self) -> Result<(), StreamError>;

    fn has_lanes(&self) -> bool;

    /// On the follower: returns the partition of an open lane.
    fn partition_of(&self, _lane: LaneId) -> Option<TopicIdPartition> {
        None
    }

    /// On the leader: returns whether the stream may become quiet.
    fn is_settled(&self) -> bool {
        false
    }

    /// On the follower: returns all partitions to Fetch.
    fn close_lanes(&self) -> Result<(), StreamError> {
        Ok(())
    }
}

/// The part of a stream's socket that other tasks of its shard use.
#[derive(Default)]
pub(super) struct Socket {
    pub(super) outbox: RefCell<Outbox>,
    pub(super) has_work: Notify,
    pub(super) heartbeats: RefCell<Heartbeats>,
    /// The stream is no longer quiet.
    activated: Notify,
    is_sending: Cell<bool>,
    is_paused: Cell<bool>,
    resumed: Notify,
}

impl Socket {
    pub(super) fn send(&self, lane: LaneId, message: LaneMessage) {
        self.outbox.borrow_mut().put(lane, message);
        self.has_work.notify_all();
    }

    pub(super) fn send_control(&self, message: Control) {
        self.outbox.borrow_mut().put_control(message);
        self.has_work.notify_all();
    }

    /// Makes the stream active. The leader calls this for each message that it adds.
    pub(super) fn mark_used(&self, core: &Core) {
        if self.heartbeats.borrow_mut().used(core.reactor.recent()) {
            self.activated.notify_all();
        }
    }

    pub(super) fn is_sending(&self) -> bool {
        self.is_sending.get()
    }

    /// Stops or resumes decoding.
    pub(super) fn set_paused(&self, is_paused: bool) {
        self.is_paused.set(is_paused);
        self.resumed.notify_all();
    }

    /// Runs the stream until it fails. Unless the socket [is sending](Socket::is_sending), the
    /// future can be dropped, and another one can continue with the bytes in `unread`.
    pub(super) async fn run(
        &self,
        core: &Core,
        (reader, writer, _): &mut Halves,
        unread: &mut Inbox,
        end: &dyn End,
    ) -> StreamError {
        let transfer = or(
            self.read(core, reader, unread, end),
            self.write(core, writer, end),
        );
        let Err(error) = or(transfer, self.keep_alive(core, end)).await;
        error
    }

    async fn read(
        &self,
        core: &Core,
        reader: &mut Reader,
        buffer: &mut Inbox,
        end: &dyn End,
    ) -> Result<Infallible, StreamError> {
        let (mut messages, mut missing) = (Vec::new(), 1);
        loop {
            if !buffer.is_empty() {
                missing = self.deliver(core, buffer, &mut messages, end)?;
            }
            let buffer_for = |lane, size| {
                let (positions, of) = (core.budgets.positions.as_ref()?, end.partition_of(lane)?);
                Some(positions.buffer(&core.reactor, of, size, HEADER_SIZE_MAX))
            };
            let size = buffer.read(reader, missing, buffer_for).await?;
            if size == 0 {
                return Err(StreamError::Io(std::io::ErrorKind::UnexpectedEof.into()));
            }
            core.metrics.count(Counter::ReceivedBytes, size as u64);
            while self.is_paused.get() {
                self.resumed.notified().await;
            }
        }
    }

    /// Hands the complete messages to `end`, and returns the bytes that the next one lacks.
    fn deliver(
        &self,
        core: &Core,
        buffer: &mut Inbox,
        messages: &mut Vec<(LaneId, LaneMessage)>,
        end: &dyn End,
    ) -> Result<usize, StreamError> {
        let (mut has_heartbeat, mut ends_with_probe) = (false, false);
        let missing = loop {
            match buffer.decode()? {
                Decoded::Control(Control::Heartbeat) => has_heartbeat = true,
                Decoded::Control(message) => {
                    ends_with_probe = message == Control::Probe && buffer.is_empty();
                    end.control(message)?;
                }
                Decoded::Lane(lane, message) => messages.push((lane, message)),
                Decoded::Incomplete(missing) => break missing,
            }
        };
        let now = core.reactor.recent();
        if self.heartbeats.borrow_mut().heard(now, ends_with_probe) {
            self.activated.notify_all();
        }
        end.receive(messages, has_heartbeat)?;
        Ok(missing)
    }

    async fn write(
        &self,
        core: &Core,
        writer: &mut Writer,
        end: &dyn End,
    ) -> Result<Infallible, StreamError> {
        let mut chunks = Vec::new();
        loop {
            end.fill();
            if self.outbox.borrow().is_empty() {
                self.has_work.notified().await;
                continue;
            }
            if self
                .heartbeats
                .borrow_mut()
                .take_early(core.reactor.recent())
            {
                self.outbox.borrow_mut().put_control(Control::Heartbeat);
            }
            self.outbox.borrow_mut().take_into(&mut chunks);
            self.is_sending.set(true);
            writer.send(&chunks).await?;
            self.is_sending.set(false);
            let size: usize = chunks.iter().map(Bytes::len).sum();
            core.metrics.count(Counter::SentBytes, size as u64);
            chunks.clear();
            if size > BUFFER_SIZE {
                core.reactor.yield_now().await;
            }
        }
    }

    async fn keep_alive(&self, core: &Core, end: &dyn End) -> Result<Infallible, StreamError> {
        loop {
            self.next_tick(core, end).await;
            let now = core.reactor.now();
            let silence = self.heartbeats.borrow().silence(now);
            match silence {
                Silence::Tolerable => {}
                Silence::EndsLanes => end.close_lanes()?,
                Silence::EndsStream(time) => return Err(StreamError::Silent(time)),
            }
            end.tick()?;
            let due = self
                .heartbeats
                .borrow_mut()
                .take_due(now, end.has_lanes(), || end.is_settled());
            if let Some(message) = due {
                self.send_control(message);
            }
        }
    }

    async fn next_tick(&self, core: &Core, end: &dyn End) {
        let timer = self.heartbeats.borrow().timer(end.has_lanes());
        let due = async {
            match timer {
                Some(at) => core.reactor.sleep(at.since(core.reactor.now())).await,
                None => std::future::pending().await,
            }
        };
        if !self.heartbeats.borrow().is_quiet() {
            return due.await;
        }
        let replication = &core.replication;
        let woken = or(
            replication.pulse.next(),
            replication.brokers.changed.notified(),
        );
        or(or(self.activated.notified(), woken), due).await;
    }
}

/// Lowers the minimum retransmission timeout of a stream whose ends have agreed on that.
pub(super) fn retransmit_quickly(closer: &Closer) {
    if let Err(error) = closer.retransmit_quickly() {
        logging::warn!(%error, "failed to lower the retransmission timeout of a stream");
    }
}
