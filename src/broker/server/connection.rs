//! One connection: a reader that hands requests to the dispatcher, and a writer that sends the
//! answers in the order of the requests.
//!
//! # Non-obvious
//! - The reader goes on with the next request as soon as this one's messages to other shards are
//!   enqueued; it never waits for an answer. Order of effects is kept by the mesh (FIFO), order of
//!   answers by the queue between reader and writer.
//! - Memory for a frame is taken from the shard's budget before the frame is read, that for its
//!   answer before it is handled. What the answer does not need is given back when it is there, the
//!   rest when it has been sent.
//! - While others wait for memory, a connection that holds much of it must go on: what it sends has
//!   to come at a pace that brings it in time, its long polls end, and it takes its answers at such
//!   a pace.
//! - Who has ended its side of the stream has gone, as for Kafka: what it wanted to read is not
//!   waited for, or a disk that hangs would keep each connection of a client that comes again and
//!   again. What has begun to change something goes on.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_base::metrics::{
    Distribution, RequestStage, ShardCounter, ShardGauge, TrafficCounter, Unread,
};
use ringlog_base::protocol::{
    Api, FRAME_PREFIX_SIZE, OnDisconnect, OrderingClass, request_frame_size,
};
use ringlog_base::types::{Monotonic, ShardId};
use ringlog_runtime::io::{Accepted, Closer, Notify, Reader, SentBytes, Stream, Writer};

use super::affinity::Affinity;
use super::answer::Answer;
use super::authentication::{open_session, paced};
use super::connection_memory::{ConnectionMemory, RequestCharge};
use super::connections::{ConnectionCounts, REAP_INTERVAL};
use super::dispatch::{self, Arrival, CloseReason, Dispatched, ReplyFuture, SharedClock, lap};
use super::follower_memory::FOLLOWER_HEAD_SIZE;
use super::frame_buffer::{Destination, Frame, FrameBuffer};
use super::node::Node;
use super::replication_stream;
use super::request_memory::{Part, RequestMemory, RequestPermit};
use super::session::{GREETING_SIZE_MAX, Phase, Session};
use crate::profile::Client;

/// Requests of one connection that were read and not yet answered.
const REQUESTS_IN_FLIGHT_MAX: usize = 128;

/// Ready answers are sent together up to this many bytes.
const GATHER_SIZE_MAX: usize = 1 << 20;

/// A request that began to arrive must have arrived whole after this time, and a large one after
/// the time that it takes at [`REQUEST_RATE_MIN`] more.
pub(super) const REQUEST_ARRIVAL_TIME_MAX: Duration = Duration::from_secs(30);

/// Bytes a second.
const REQUEST_RATE_MIN: u32 = 1 << 20;

/// While others wait for memory, a request that holds some goes when it is so far behind the pace
/// at which it would just be there in time. One that will be is let through, however slow: to close
/// it would only bring it back, from its beginning.
const STALLED_TIME_MAX: Duration = Duration::from_secs(2);

/// While others wait for memory, a client goes that is so far behind with taking its answers. Over
/// a slow network the kernel takes much at a time.
const UNREAD_TIME_MAX: Duration = Duration::from_secs(30);

/// What the reaper looks at, and how it ends a connection.
pub(super) struct ConnectionState {
    pub(super) peer: SocketAddr,
    session: Rc<Session>,
    pub(super) client: Client,
    pub(super) traffic: TrafficCounter,
    affinity: Affinity,
    closer: Closer,
    last_activity: Cell<Monotonic>,
    /// When the request that has begun to arrive must be there; `None` between requests, and while
    /// one waits for memory.
    arrival_deadline: Cell<Option<Monotonic>>,
    /// When more must have come of the request that is arriving, if others wait for its memory;
    /// `None` when none has memory.
    stalled_at: Cell<Option<Monotonic>>,
    /// Where that memory is.
    arriving_in: Cell<Part>,
    /// A request is arriving, or waits for memory.
    is_receiving: Cell<bool>,
    queue: RefCell<VecDeque<Queued>>,
    changed: Notify,
    pub(super) memory: Rc<ConnectionMemory>,
    reader_done: Cell<bool>,
    /// The reader has seen the end of the stream.
    is_client_gone: Cell<bool>,
    client_gone: Notify,
    stop_reading: Cell<bool>,
    /// Requests that were read and whose answers are not sent yet.
    unanswered: Cell<usize>,
    /// Something is being sent.
    is_sending: Cell<bool>,
    sent: SentBytes,
    /// What had been sent when a send began or the reaper saw more of it sent, and when that was.
    seen_sent: Cell<(u64, Monotonic)>,
    /// What had been sent at the reaper's last look, and how far the client was behind.
    pace: Cell<(u64, Duration)>,
}

/// Why a connection is to be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Overdue {
    /// A request began to arrive and did not go on.
    HalfRequest,
    /// The same, earlier: others wait for its memory.
    Stalled,
    /// The client does not read its answers.
    Unread,
    /// It reads them too slowly: others wait for their memory.
    Slow,
    /// The client has not authenticated in time.
    Unauthenticated,
    /// Nobody waits for anything.
    Idle,
}

struct Queued {
    reply: ReplyFuture,
    on_disconnect: OnDisconnect,
    clock: SharedClock,
    charge: Rc<RequestCharge>,
}

impl ConnectionState {
    fn new(
        peer: SocketAddr,
        session: Session,
        closer: Closer,
        sent: SentBytes,
        now: Monotonic,
    ) -> ConnectionState {
        ConnectionState {
            peer,
            session: Rc::new(session),
            client: Client::new(peer),
            traffic: TrafficCounter::default(),
            affinity: Affinity::default(),
            closer,
            last_activity: Cell::new(now),
            arrival_deadline: Cell::new(None),
            stalled_at: Cell::new(None),
            arriving_in: Cell::default(),
            is_receiving: Cell::new(false),
            queue: RefCell::new(VecDeque::new()),
            changed: Notify::new(),
            memory: Rc::default(),
            reader_done: Cell::new(false),
            is_client_gone: Cell::new(false),
            client_gone: Notify::new(),
            stop_reading: Cell::new(false),
            unanswered: Cell::new(0),
            is_sending: Cell::new(false),
            sent,
            seen_sent: Cell::new((0, now)),
            pace: Cell::default(),
        }
    }

    /// Why the connection should be closed now, if it should. Asked at each look of the reaper,
    /// which says whether others wait for memory that this one holds.
    pub(super) fn overdue(&self, node: &Node, is_in_the_way: bool) -> Option<Overdue> {
        let now = node.reactor.now();
        let behind = self.time_behind();
        if self.session.is_overdue(now) {
            return Some(Overdue::Unauthenticated);
        }
        let is_late = self.arrival_deadline.get().is_some_and(|at| now > at);
        if is_late {
            return Some(Overdue::HalfRequest);
        }
        let is_stalled = self.stalled_at.get().is_some_and(|at| now > at);
        // It holds memory for its frame, and no other yet.
        if is_stalled && node.request_memory.is_wanted(self.arriving_in.get()) {
            return Some(Overdue::Stalled);
        }
        let idle_max = node.config.connections_max_idle;
        let is_too_long = |time| idle_max.is_some_and(|max| time > max);
        if self.is_sending.get() {
            if is_too_long(self.unread_time(now)) {
                return Some(Overdue::Unread);
            }
            let is_slow = is_in_the_way && behind > UNREAD_TIME_MAX;
            return is_slow.then_some(Overdue::Slow);
        }
        let is_busy = self.is_receiving.get() || self.unanswered.get() > 0;
        let is_idle = !is_busy && is_too_long(self.quiet_time(now));
        is_idle.then_some(Overdue::Idle)
    }

    /// How long the client has taken nothing of what is being sent.
    fn unread_time(&self, now: Monotonic) -> Duration {
        let (seen, since) = self.seen_sent.get();
        let sent = self.sent.get();
        if sent != seen {
            self.seen_sent.set((sent, now));
            return Duration::ZERO;
        }
        now.since(since)
    }

    /// How far the client is behind with taking its answers. As many bytes as its requests hold are
    /// to be taken in the time that one request of that size may take to arrive.
    fn time_behind(&self) -> Duration {
        let (seen, behind) = self.pace.get();
        let (sent, held) = (self.sent.get(), self.memory.held().max(1));
        let taken = (sent - seen) as f64 / held as f64;
        let caught_up = arrival_time_max(held).mul_f64(taken.min(1.0));
        let behind = match (self.is_sending.get(), self.unanswered.get()) {
            // At most so much that who goes on after a long pause has soon made up for it.
            (true, _) => (behind + REAP_INTERVAL).min(UNREAD_TIME_MAX + REAP_INTERVAL),
            (false, 0) => Duration::ZERO,
            // A long poll before the next answer makes up for nothing.
            (false, _) => behind,
        };
        let behind = behind.saturating_sub(caught_up);
        self.pace.set((sent, behind));
        behind
    }

    /// How long nothing has come or gone.
    pub(super) fn quiet_time(&self, now: Monotonic) -> Duration {
        now.since(self.last_activity.get())
    }

    /// The request that is arriving must be there in time.
    fn expect_arrival(&self, now: Monotonic, size: usize) {
        self.arrival_deadline
            .set(Some(now + arrival_time_max(size)));
    }

    /// So much has come of a request of `size` bytes that got its memory then.
    fn has_come(&self, admitted: Monotonic, come: usize, size: usize) {
        let share = arrival_time_max(size) * come as u32 / size.max(1) as u32;
        self.stalled_at
            .set(Some(admitted + STALLED_TIME_MAX + share));
    }

    /// Answers what was read, reads nothing more, and then ends.
    pub(super) fn stop_reading(&self) {
        self.stop_reading.set(true);
        self.changed.notify_all();
    }

    async fn told_to_stop_reading(&self) {
        loop {
            let changed = self.changed.notified();
            if self.stop_reading.get() {
                return;
            }
            changed.await;
        }
    }

    /// Completes when the client has gone.
    async fn gone<T>(&self) -> Result<T, CloseReason> {
        loop {
            let gone = self.client_gone.notified();
            if self.is_client_gone.get() {
                let end = std::io::ErrorKind::UnexpectedEof;
                return Err(CloseReason::Io(end.into()));
            }
            gone.await;
        }
    }

    async fn fewer_unanswered_than(&self, count: usize) {
        loop {
            let changed = self.changed.notified();
            if self.unanswered.get() < count || self.stop_reading.get() {
                return;
            }
            changed.await;
        }
    }

    async fn room_for_request(&self, node: &Node) {
        self.fewer_unanswered_than(REQUESTS_IN_FLIGHT_MAX).await;
        let window = &self.session.produce_window;
        let must_wait =
            || !window.borrow_mut().has_room(node.reactor.recent()) && !self.stop_reading.get();
        if must_wait() {
            node.shard.metrics().count_one(ShardCounter::ProducePauses);
            while must_wait() {
                let changed = self.changed.notified();
                if node.reactor.timeout(REAP_INTERVAL, changed).await.is_none() {
                    // The responses may be ready, and wait for a long poll before them.
                    self.memory.give_way();
                }
            }
        }
    }

    fn answered(&self, count: usize) {
        self.unanswered.set(self.unanswered.get() - count);
        self.changed.notify_all();
    }

    pub(super) fn close(&self) {
        self.closer.close();
    }
}

/// How long a request of `size` bytes may take to arrive.
fn arrival_time_max(size: usize) -> Duration {
    REQUEST_ARRIVAL_TIME_MAX + Duration::from_secs(size as u64) / REQUEST_RATE_MIN
}

/// Serves a connection until it ends, or returns it with the shard that it moves to.
pub(super) async fn serve(
    node: Rc<Node>,
    counts: &ConnectionCounts,
    stream: Stream,
    listener: usize,
) -> Option<(ShardId, Accepted)> {
    let peer = stream.peer_address();
    let (stream, session) = open_session(&node, stream, listener).await?;
    let halves = match stream.split() {
        Ok(halves) => halves,
        Err(error) => {
            logging::warn!(%peer, %error, "connection closed: failed to set up its socket");
            return None;
        }
    };
    if let Some(handshake) = session.handshake() {
        handshake.close_with(&halves.2);
    }
    serve_session(node, counts, session, halves, FrameBuffer::new()).await
}

/// Like [`serve`], after the TLS handshake. `frames` holds the bytes that were already read.
pub(super) async fn serve_session(
    node: Rc<Node>,
    counts: &ConnectionCounts,
    session: Session,
    (mut reader, writer, closer): (Reader, Writer, Closer),
    frames: FrameBuffer,
) -> Option<(ShardId, Accepted)> {
    let (peer, now) = (session.peer, node.reactor.now());
    let state = ConnectionState::new(peer, session, closer, writer.sent_bytes(), now);
    let state = Rc::new(state);
    if node.shard.recorder().is_enabled() {
        reader.track_arrivals();
    }
    let registration = node.connections.register(Rc::clone(&state));
    let metrics = node.shard.metrics();
    metrics.adjust_gauge(ShardGauge::Connections, 1);
    let sending = node
        .reactor
        .spawn(send_replies(Rc::clone(&node), Rc::clone(&state), writer));
    let end = read_requests(&node, counts, &state, &mut reader, frames).await;
    state.reader_done.set(true);
    state.changed.notify_all();
    let has_ended = match &end {
        Ok(_) => !state.stop_reading.get() && state.session.stream.get().is_none(),
        Err(reason) => matches!(reason, CloseReason::Io(_)),
    };
    if has_ended {
        state.is_client_gone.set(true);
        state.client_gone.notify_all();
    }
    if let Err(reason) = &end {
        // What was answered before still goes out.
        reason.log(peer);
        if reason.is_malformed() {
            node.shard
                .metrics()
                .count_one(ShardCounter::RequestsMalformed);
        }
    }
    let writer = sending.await;
    node.shard
        .take_subscription(state.session.subscription_id.take());
    // A shutdown must not count as a failed delivery. The next leader starts without locks.
    if !node.connections.is_stopping() {
        node.shard
            .close_share_sessions(&state.session.share_connection);
    }
    drop(registration);
    if let Some((granted, writer)) = state.session.stream.get().zip(writer) {
        let halves = (reader, writer, state.closer.clone());
        Box::pin(replication_stream::serve(
            &node,
            &state.session,
            granted,
            halves,
        ))
        .await;
    }
    metrics.adjust_gauge(ShardGauge::Connections, -1);
    end.ok().flatten()
}

/// Waits for the next request of a connection that should move, and detaches its socket with that
/// request unread. `None` if the connection stays.
async fn leave(
    node: &Node,
    counts: &ConnectionCounts,
    state: &ConnectionState,
    reader: &mut Reader,
) -> Option<(ShardId, Accepted)> {
    let here = node.reactor.shard();
    let to = state.affinity.take_destination(here)?;
    // A session's keys and principal stay on this shard.
    if !state.session.security.is_plaintext() || !counts.has_room(to.index()) {
        return None;
    }
    let stopped = async {
        state.told_to_stop_reading().await;
        false
    };
    // Share sessions end with the connection's task.
    let is_movable = !state.session.share_connection.is_used();
    let is_readable = is_movable && future::or(stopped, reader.can_detach()).await;
    let pause = state.session.throttle.time_left(node.reactor.now());
    if !is_readable || state.unanswered.get() > 0 || !pause.is_zero() {
        return None;
    }
    let socket = reader.detach(state.peer)?;
    counts.moved(here.index(), to.index());
    Some((to, socket))
}

async fn read_requests(
    node: &Rc<Node>,
    counts: &ConnectionCounts,
    state: &ConnectionState,
    reader: &mut Reader,
    mut frames: FrameBuffer,
) -> Result<Option<(ShardId, Accepted)>, CloseReason> {
    loop {
        state.room_for_request(node).await;
        if frames.is_empty()
            && let Some(moved) = leave(node, counts, state, reader).await
        {
            return Ok(Some(moved));
        }
        // Who stops answers what it has read; half a request was not read.
        let next = future::or(read_request(node, state, &mut frames, reader), async {
            state.told_to_stop_reading().await;
            Ok(None)
        });
        let Some(Received {
            frame,
            memory,
            arrival,
        }) = next.await?
        else {
            return Ok(None);
        };
        let unanswered = state.unanswered.get();
        state.affinity.request_read(frame.size(), unanswered);
        let charge = RequestCharge::new(&state.memory, memory);
        let gone = frames.ended(reader);
        let client = (&state.session, &state.client);
        let dispatching = dispatch::dispatch(node, client, &charge, frame, arrival, gone);
        let Dispatched {
            reply,
            on_disconnect,
            clock,
            ordering,
        } = match state.session.is_authenticated() {
            true => dispatching.await?,
            false => Box::pin(paced(node, &state.session, dispatching)).await?,
        };
        state.unanswered.set(state.unanswered.get() + 1);
        state.queue.borrow_mut().push_back(Queued {
            reply,
            on_disconnect,
            clock,
            charge,
        });
        state.changed.notify_all();
        if state.session.stream.get().is_some() {
            return Ok(None);
        }
        if ordering == OrderingClass::OnReply {
            let answered = async {
                state.fewer_unanswered_than(1).await;
                Ok(())
            };
            // Only the reader can notice a disconnect.
            let gone = async { Err(CloseReason::Io(frames.ended(reader).await)) };
            match on_disconnect {
                OnDisconnect::Cancel => future::or(answered, gone).await?,
                _ => answered.await?,
            }
            if state.session.phase.get() == Phase::Rejected {
                return Err(CloseReason::Unauthenticated);
            }
        }
    }
}

/// A request as it came.
struct Received {
    frame: Frame,
    memory: RequestPermit,
    arrival: Arrival,
}

/// Reads the next request when there is memory for it; `None` at the end of the stream.
async fn read_request(
    node: &Node,
    state: &ConnectionState,
    frames: &mut FrameBuffer,
    reader: &mut Reader,
) -> Result<Option<Received>, CloseReason> {
    let ready_at = node.reactor.recent();
    if !frames.begins(reader).await.map_err(CloseReason::Io)? {
        return Ok(None);
    }
    let mut began = node.reactor.now();
    let arrived_at = reader.arrived_at().unwrap_or(began);
    node.shard
        .recorder()
        .request_began(arrived_at.max(ready_at), began);
    state.is_receiving.set(true);
    state.expect_arrival(began, 0);
    let prefix = frames.prefix(reader).await.map_err(CloseReason::Io)?;
    let size = frame_size(node, &state.session, prefix)?;
    state.arrival_deadline.set(None);
    let pause = state.session.throttle.time_left(began);
    if !pause.is_zero() {
        let paused = async {
            node.reactor.sleep(pause).await;
            Ok(())
        };
        future::or(paused, gone(frames, reader, size)).await?;
        began = node.reactor.now();
    }
    state.expect_arrival(began, 0);
    let (budget, charged_size) = budget_of(node, &state.session, frames, reader, size).await?;
    state.arrival_deadline.set(None);
    let admitted = async { Ok(state.memory.admit(node, budget, charged_size).await) };
    let memory = future::or(admitted, gone(frames, reader, size)).await?;
    let admitted = node.reactor.recent();
    state.expect_arrival(admitted, size);
    state.arriving_in.set(memory.part);
    let went_on = |come| state.has_come(admitted, come, size);
    let frame = read_frame(node, &state.session, frames, reader, size, went_on).await;
    let frame = frame.map_err(CloseReason::Io)?;
    state.stalled_at.set(None);
    state.arrival_deadline.set(None);
    state.is_receiving.set(false);
    let complete = node.reactor.now();
    state.last_activity.set(complete);
    state.session.request_arrived.notify_all();
    let metrics = node.shard.metrics();
    metrics.count(
        ShardCounter::ReceivedBytes,
        (FRAME_PREFIX_SIZE + size) as u64,
    );
    state.traffic.add_in(FRAME_PREFIX_SIZE + size, 1);
    Ok(Some(Received {
        frame,
        memory,
        arrival: Arrival {
            unread: Unread::new(arrived_at..began, ready_at, state.session.throttle.paused()),
            began,
            admitted,
            complete,
        },
    }))
}

async fn read_frame(
    node: &Node,
    session: &Session,
    frames: &mut FrameBuffer,
    reader: &mut Reader,
    size: usize,
    went_on: impl Fn(usize),
) -> std::io::Result<Frame> {
    if frames.may_be_large_produce(size)
        && session.frame_size_max().is_none()
        && let Some(positions) = node.shard.positions()
    {
        let to = Destination {
            reactor: &node.reactor,
            positions,
            topic_id_of: &|name| Some(node.shard.topic_by_name(name)?.topic_id),
        };
        return Box::pin(frames.large_frame(reader, size, &went_on, to)).await;
    }
    frames.frame(reader, size, went_on).await.map(Frame::whole)
}

/// Checks a frame's size against the limit of the session's phase.
fn frame_size(node: &Node, session: &Session, prefix: [u8; 4]) -> Result<usize, CloseReason> {
    let size_max = session.frame_size_max();
    let size_max = size_max.unwrap_or(node.config.socket_request_max_bytes);
    let size = u32::from_be_bytes(prefix) as usize;
    // A raw token may be shorter than a request header.
    if session.phase.get() == Phase::RawExchange && size <= size_max {
        return Ok(size);
    }
    request_frame_size(prefix, size_max).map_err(|error| match prefix {
        // The start of a TLS handshake record.
        [0x16, 0x03, ..] => CloseReason::UnexpectedTls,
        _ => error.into(),
    })
}

/// Returns the budget that a frame of `size` bytes is charged to, and the charge.
async fn budget_of<'a>(
    node: &'a Node,
    session: &Session,
    frames: &mut FrameBuffer,
    reader: &mut Reader,
    size: usize,
) -> Result<(&'a RequestMemory, usize), CloseReason> {
    // Unauthenticated clients take nothing from the others' budget. Their small frames are free,
    // like the read buffer, so that stalled ones cannot keep new clients out.
    if !session.is_authenticated() {
        let charged_size = if size > GREETING_SIZE_MAX { size } else { 0 };
        return Ok((&node.gate.memory, charged_size));
    }
    let Some(reserved) = &node.follower_memory else {
        return Ok((&node.request_memory, size));
    };
    let head = frames.head(reader, size.min(FOLLOWER_HEAD_SIZE)).await;
    let budget = reserved.for_frame(head.map_err(CloseReason::Io)?, size);
    let budget = budget.filter(|_| node.may_replicate(session));
    Ok((budget.unwrap_or(&node.request_memory), size))
}

/// Completes when the client has gone whose request of `size` bytes waits for memory. What it has
/// sent to be stored is waited for all the same, if all of it is there.
async fn gone<T>(
    frames: &mut FrameBuffer,
    reader: &mut Reader,
    size: usize,
) -> Result<T, CloseReason> {
    let error = frames.ended(reader).await;
    let produce = Api::Produce.code().to_be_bytes();
    if frames
        .whole(size)
        .is_some_and(|frame| frame.starts_with(&produce))
    {
        return future::pending().await;
    }
    Err(CloseReason::Io(error))
}

/// The next queued answer; `None` when the reader has ended and everything is answered.
async fn next_queued(state: &ConnectionState) -> Option<Queued> {
    loop {
        let changed = state.changed.notified();
        if let Some(queued) = state.queue.borrow_mut().pop_front() {
            return Some(queued);
        }
        if state.reader_done.get() {
            return None;
        }
        changed.await;
    }
}

/// Returns the writer if the connection continues as a replication stream.
async fn send_replies(
    node: Rc<Node>,
    state: Rc<ConnectionState>,
    mut writer: Writer,
) -> Option<Writer> {
    let mut carried: Option<Queued> = None;
    loop {
        let first = match carried.take() {
            Some(queued) => queued,
            None => match next_queued(&state).await {
                Some(queued) => queued,
                None if state.session.stream.get().is_some() => return Some(writer),
                None => break,
            },
        };
        let sent = send_one_gather(&node, &state, first, &mut carried, &mut writer).await;
        state.last_activity.set(node.reactor.recent());
        match sent {
            Ok(count) => state.answered(count),
            Err(reason) => {
                reason.log(state.peer);
                break;
            }
        }
        if state.session.is_stranded() {
            state.stop_reading();
        }
    }
    // Ends the reader too, which may wait for bytes that nobody would answer.
    state.queue.borrow_mut().clear();
    state.stop_reading();
    state.closer.close();
    None
}

/// Awaits one answer, adds those behind it that are ready already, and sends them together.
/// Returns how many.
async fn send_one_gather(
    node: &Node,
    state: &ConnectionState,
    first: Queued,
    carried: &mut Option<Queued>,
    writer: &mut Writer,
) -> Result<usize, CloseReason> {
    let Queued {
        reply,
        on_disconnect,
        clock,
        charge,
    } = first;
    let mut answer = match on_disconnect {
        OnDisconnect::Cancel => future::or(reply, state.gone()).await?,
        _ => reply.await?,
    };
    charge.shrink_to(answer.size_beside_records());
    lap(node, &clock, RequestStage::ReplyQueue);
    let mut answered = vec![(clock, charge)];
    let mut failed = None;
    while !answer.has_deferred() && answer.ready_size() < GATHER_SIZE_MAX {
        let Some(mut next) = state.queue.borrow_mut().pop_front() else {
            break;
        };
        match poll_once(&mut next.reply).await {
            None => {
                *carried = Some(next);
                break;
            }
            Some(Ok(more)) => {
                next.charge.shrink_to(more.size_beside_records());
                lap(node, &next.clock, RequestStage::ReplyQueue);
                answer.append(more);
                answered.push((next.clock, next.charge));
            }
            Some(Err(reason)) => {
                failed = Some(reason);
                break;
            }
        }
    }
    send(node, state, answer, writer).await?;
    for (clock, _) in &answered {
        lap(node, clock, RequestStage::Send);
        let clock = clock.get();
        node.shard
            .recorder()
            .request_finished(&clock, &state.client);
        state.affinity.request_answered(&clock);
        clock.finish(node.shard.metrics(), clock.last_lap_at());
    }
    failed.map_or(Ok(answered.len()), Err)
}

/// Sends an answer, window by window.
async fn send(
    node: &Node,
    state: &ConnectionState,
    mut answer: Answer,
    writer: &mut Writer,
) -> Result<(), CloseReason> {
    let deferred_read = &state.client.deferred_read;
    deferred_read.set(Duration::ZERO);
    let mut reading_since = answer.has_deferred().then(|| node.reactor.now());
    while let Some(window) = future::or(answer.next_window(node), state.gone()).await? {
        let now = reading_since.map_or(node.reactor.recent(), |_| node.reactor.now());
        deferred_read.update(|time| time + now.since(reading_since.unwrap_or(now)));
        state.seen_sent.set((state.sent.get(), now));
        state.is_sending.set(true);
        let sent = match &window.file {
            Some(file) => node.zero_copy.send(writer, &window.pieces, file).await,
            None => writer.send(&window.pieces).await,
        };
        state.is_sending.set(false);
        sent.map_err(CloseReason::Io)?;
        let size = window.size();
        let metrics = node.shard.metrics();
        metrics.count(ShardCounter::SentBytes, size as u64);
        state.traffic.add_out(size);
        metrics.record(Distribution::SendSize, size as u64);
        reading_since = reading_since.map(|_| node.reactor.now());
    }
    Ok(())
}

async fn poll_once(reply: &mut ReplyFuture) -> Option<Result<Answer, CloseReason>> {
    future::poll_once(Pin::new(reply)).await
}
