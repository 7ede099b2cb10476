//! Dispatches a frame to the handler of its API.

use std::cell::Cell;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_base::metrics::{RequestStage, StageClock, Unread};
use ringlog_base::protocol::{
    Api, CheckedBody, EncodeError, FrameError, Header, MalformedFrame, OnDisconnect, OrderingClass,
    Parsed, Unencodable, unknown_version_reply,
};
use ringlog_base::types::{KafkaErrorCode, Monotonic, TopicIdPartition};
use ringlog_runtime::io::timed;

use super::answer::Answer;
use super::authentication;
use super::connection_memory::RequestCharge;
use super::controller_listener::CONTROLLER_APIS;
use super::creators::{Attribute, Creation};
use super::frame_buffer::Frame;
use super::handlers;
use super::node::Node;
use super::quotas::Meter;
use super::session::{Phase, Session};
use super::telemetry::replace_null_metrics;
use crate::profile::{Client, Run};

/// When a group starts, all its members send their topics or their topology in these requests.
const PACED_APIS: [Api; 3] = [
    Api::ConsumerGroupHeartbeat,
    Api::ShareGroupHeartbeat,
    Api::StreamsGroupHeartbeat,
];

/// Checking the lengths in this many of their bytes costs at most as much as decoding one element.
const CHECKED_BYTES_PER_WORK: usize = 32;

/// Memory beyond a request's size is not counted up to this many bytes, which covers nearly all
/// requests.
const UNCOUNTED_SIZE_MAX: usize = 4 << 10;

/// The bytes needed to respond to one element of a request's arrays. A few bytes that name a
/// partition turn into a result, a response structure and a part of the response frame.
const ELEMENT_ANSWER_SIZE: usize = 256;

const PROBE_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Produces the response to a request. It runs after all earlier responses of the connection.
///
/// **Invariant:** a large response is built in this future, not earlier. Otherwise a client that
/// sends requests and reads nothing could keep a hundred of them in memory.
pub(super) type ReplyFuture = Pin<Box<dyn Future<Output = Result<Answer, CloseReason>>>>;

/// Why a connection is closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error("{0}")]
    Io(std::io::Error),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("unsupported version {version} of {api}")]
    UnsupportedVersion { api: Api, version: i16 },
    #[error("malformed {api} request: {error}")]
    Malformed { api: Api, error: MalformedFrame },
    #[error(
        "the {api} request needs {size} bytes of memory, but the limit is {capacity}; send smaller \
         requests or raise shard.request.memory.bytes"
    )]
    TooLarge {
        api: Api,
        size: usize,
        capacity: usize,
    },
    #[error("cannot encode the response: {0}")]
    Encode(#[from] Unencodable),
    #[error("a Produce request with acks=0 failed: {0}")]
    UnacknowledgedProduce(String),
    #[error("records in a response became unavailable before they were sent: {0}")]
    RecordsGone(KafkaErrorCode),
    #[error("the client speaks TLS, but this listener does not; check its security.protocol")]
    UnexpectedTls,
    #[error("the client speaks HTTP; send health checks and scrapes to metrics.listener")]
    UnexpectedHttp,
    #[error("the controller listener does not serve {0}; connect the client to a broker")]
    NotForController(Api),
    /// The audit log has the reason.
    #[error("authentication failed")]
    Unauthenticated,
    /// An error would have the client repeat its request here, and librdkafka then gives up.
    #[error("this broker is cut off from the cluster, so the client must ask another one")]
    Isolated,
    #[error("the broker is shutting down")]
    Stopping,
}

impl From<EncodeError> for CloseReason {
    fn from(error: EncodeError) -> CloseReason {
        CloseReason::Encode(error.into())
    }
}

impl CloseReason {
    /// Returns whether the client sent data that cannot be parsed.
    pub(super) fn is_malformed(&self) -> bool {
        matches!(
            self,
            CloseReason::Frame(_)
                | CloseReason::UnsupportedVersion { .. }
                | CloseReason::Malformed { .. }
                | CloseReason::UnexpectedTls
                | CloseReason::UnexpectedHttp
        )
    }

    /// Logs the reason in one line. A disconnect by the peer is logged only at debug level.
    pub(super) fn log(&self, node: &Node, peer: SocketAddr) {
        let warnings = node.connections.probe_warnings();
        match self {
            CloseReason::UnexpectedHttp => self.log_probe(node, peer, &warnings.next_http_at),
            CloseReason::UnexpectedTls => self.log_probe(node, peer, &warnings.next_tls_at),
            CloseReason::Io(error) => logging::debug!(%peer, %error, "connection ended"),
            CloseReason::Isolated | CloseReason::Stopping | CloseReason::Unauthenticated => {
                logging::debug!(%peer, "connection ended: {self}");
            }
            _ => logging::warn!(%peer, "connection closed: {self}"),
        }
    }

    fn log_probe(&self, node: &Node, peer: SocketAddr, next_warning_at: &Cell<Monotonic>) {
        let now = node.reactor.now();
        if now < next_warning_at.get() {
            return logging::debug!(%peer, "connection closed: {self}");
        }
        next_warning_at.set(now + PROBE_WARNING_INTERVAL);
        logging::warn!(%peer, "connection closed: {self} (a shard warns of this once a minute)");
    }
}

/// When a shard may again warn of a client with another protocol. Health checks repeat for ever.
#[derive(Default)]
pub(super) struct ProbeWarnings {
    next_http_at: Cell<Monotonic>,
    next_tls_at: Cell<Monotonic>,
}

/// The times of a request's arrival.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) unread: Unread,
    /// When its first bytes arrived.
    pub(super) began: Monotonic,
    /// When it got its memory.
    pub(super) admitted: Monotonic,
    /// When its last byte arrived.
    pub(super) complete: Monotonic,
}

/// A request's stage clock, shared by the successive stages of its handling.
pub(super) type SharedClock = Rc<Cell<StageClock>>;

/// A request on its way to its handler.
pub(super) struct Call {
    pub(super) node: Rc<Node>,
    pub(super) header: Header,
    pub(super) clock: SharedClock,
    pub(super) session: Rc<Session>,
    pub(super) charge: Rc<RequestCharge>,
    pub(super) quota: QuotaState,
}

/// What the client's quotas mean for a Produce, Fetch or ShareFetch request.
#[derive(Default)]
pub(super) struct QuotaState {
    /// How far the client was ahead of its quota when the request started.
    pub(super) throttle_time: Duration,
    pub(super) fetch_size_max: Option<usize>,
}

impl Call {
    /// Reserves memory for `element_count` elements of `size` bytes beyond the request's own, until
    /// the response is ready. Returns `false` if that is not available.
    ///
    /// **Invariant:** this does not wait, because two requests that already hold memory could
    /// deadlock.
    pub(super) fn has_room_for(&self, element_count: usize, size: usize) -> bool {
        let size = element_count * (size + ELEMENT_ANSWER_SIZE);
        if size <= UNCOUNTED_SIZE_MAX {
            return true;
        }
        let memory = self.node.memory_to_decode(&self.header, &self.session);
        let permit = memory.try_acquire(size);
        permit.map(|permit| self.charge.add(permit)).is_some()
    }

    /// Ends a stage of this request.
    pub(super) fn lap(&self, stage: RequestStage) {
        lap(&self.node, &self.clock, stage);
    }

    /// Names what the request is about, in case it turns out to be slow.
    pub(super) fn set_subject(&self, first: Option<TopicIdPartition>, partition_count: usize) {
        if let Some(first) = first {
            let mut clock = self.clock.get();
            clock.set_subject(first, partition_count);
            self.clock.set(clock);
        }
    }
}

/// Ends a stage of a request on this shard.
pub(super) fn lap(node: &Node, clock: &SharedClock, stage: RequestStage) {
    let mut running = clock.get();
    let now = node.reactor.now();
    running.end_stage(node.shard.metrics(), stage, now);
    node.shard.recorder().tick(now);
    clock.set(running);
}

/// A request whose messages to other shards are enqueued.
pub(super) struct Dispatched {
    pub(super) reply: ReplyFuture,
    pub(super) on_disconnect: OnDisconnect,
    pub(super) clock: SharedClock,
    pub(super) ordering: OrderingClass,
}

/// Parses the header and starts the request's handler. A wait for memory ends when `gone` reports
/// that the client has disconnected.
pub(super) async fn dispatch(
    node: &Rc<Node>,
    (session, client): (&Rc<Session>, &Client),
    charge: &Rc<RequestCharge>,
    frame: Frame,
    arrival: Arrival,
    gone: impl Future<Output = std::io::Error>,
) -> Result<Dispatched, CloseReason> {
    if session.phase.get() == Phase::RawExchange {
        admit(node, session, Api::SaslAuthenticate, arrival)?;
        return Ok(Dispatched {
            reply: Box::pin(authentication::raw_step(node, session, frame.bytes)).await?,
            on_disconnect: OnDisconnect::Finish,
            clock: start_clock(node, Api::SaslAuthenticate, arrival),
            ordering: OrderingClass::OnReply,
        });
    }
    let parsed = Header::parse(frame.bytes)?;
    let (api, version) = parsed.api_and_version();
    admit(node, session, api, arrival)?;
    match parsed {
        Parsed::UnsupportedVersion {
            api: Api::ApiVersions,
            correlation_id,
            ..
        } => Ok(Dispatched {
            reply: ready(unknown_version_reply(correlation_id)),
            on_disconnect: OnDisconnect::Finish,
            clock: start_clock(node, Api::ApiVersions, arrival),
            ordering: OrderingClass::OnDispatch,
        }),
        Parsed::Request { header, body } => {
            let row = header.api_key.row();
            identify(node, session, client, &header);
            let clock = start_clock(node, header.api_key, arrival);
            pace(node, api, body.len() / CHECKED_BYTES_PER_WORK).await;
            let body = header
                .api_key
                .check_request(header.api_version, replace_null_metrics(&header, body))
                .map_err(|error| malformed(&header, error))?
                .with_batches(frame.batches);
            admit_answer(node, session, &header, &body, charge, gone).await?;
            pace(node, api, body.element_count()).await;
            let call = Call {
                node: Rc::clone(node),
                header,
                clock: Rc::clone(&clock),
                session: Rc::clone(session),
                charge: Rc::clone(charge),
                quota: QuotaState::default(),
            };
            let reply = match Meter::of(&call) {
                Some(meter) => Box::pin(meter.handle(call, body, handlers::handle)).await?,
                None => handlers::handle(call, body).await?,
            };
            Ok(Dispatched {
                reply: with_runs_recorded(node, client, api, reply),
                on_disconnect: row.on_disconnect,
                clock,
                ordering: row.ordering,
            })
        }
        _ => Err(CloseReason::UnsupportedVersion { api, version }),
    }
}

/// Records how long a handler occupies the shard. For Produce and Fetch, the stages show that
/// without further clock reads.
#[inline]
fn with_runs_recorded(
    node: &Rc<Node>,
    client: &Client,
    api: Api,
    reply: ReplyFuture,
) -> ReplyFuture {
    if matches!(api, Api::Produce | Api::Fetch) || !node.shard.recorder().is_enabled() {
        return reply;
    }
    let (node, client_id) = (Rc::clone(node), client.id());
    Box::pin(async move {
        let run = Run::Request {
            client_id: &client_id,
            api_key: api.code(),
        };
        timed(&node.reactor, reply, |time| {
            node.shard.recorder().ran(run, time)
        })
        .await
    })
}

/// Waits for permission to do `work` on a request of [`PACED_APIS`].
async fn pace(node: &Node, api: Api, work: usize) {
    if PACED_APIS.contains(&api) {
        node.shard.pace_coordinator_message(work).await;
    }
}

/// Records the client ID of a request.
fn identify(node: &Node, session: &Session, client: &Client, header: &Header) {
    let id = header.client_id.as_deref().unwrap_or_default();
    client.set_id(id);
    if session.has_uncounted_handshake.take() {
        let now = node.reactor.recent();
        node.creators
            .add(now, Creation::Handshake, Attribute::ClientId, id);
    }
}

/// Ends a connection whose client may not send this request now.
fn admit(node: &Node, session: &Session, api: Api, arrival: Arrival) -> Result<(), CloseReason> {
    if session.is_on_controller && !CONTROLLER_APIS.contains(&api) {
        return Err(CloseReason::NotForController(api));
    }
    session.admit(api, arrival.began).map_err(|reason| {
        authentication::reject(node, session, None, &reason);
        CloseReason::Unauthenticated
    })
}

pub(super) fn malformed(header: &Header, error: MalformedFrame) -> CloseReason {
    CloseReason::Malformed {
        api: header.api_key,
        error,
    }
}

/// Waits for the memory needed to decode a request and respond, beyond the charge for its frame. A
/// Produce request keeps waiting even if its client has disconnected.
async fn admit_answer(
    node: &Node,
    session: &Session,
    header: &Header,
    body: &CheckedBody,
    charge: &RequestCharge,
    gone: impl Future<Output = std::io::Error>,
) -> Result<(), CloseReason> {
    let answer_size = body.element_count() * ELEMENT_ANSWER_SIZE;
    let size = (body.decoded_size() + answer_size).saturating_sub(body.size());
    if size <= UNCOUNTED_SIZE_MAX {
        return Ok(());
    }
    let memory = node.memory_to_decode(header, session);
    let capacity = memory.capacity();
    if size > capacity {
        let api = header.api_key;
        return Err(CloseReason::TooLarge {
            api,
            size,
            capacity,
        });
    }
    let admitted = async { Ok(node.admit(memory, size).await) };
    let permit = match header.api_key {
        Api::Produce => admitted.await,
        _ => future::or(admitted, async { Err(CloseReason::Io(gone.await)) }).await,
    };
    charge.add(permit?);
    Ok(())
}

fn start_clock(node: &Node, key: Api, arrival: Arrival) -> SharedClock {
    let metrics = node.shard.metrics();
    let mut clock = StageClock::start(key.code(), arrival.began);
    clock.unread = arrival.unread;
    clock.end_stage(metrics, RequestStage::Admit, arrival.admitted);
    clock.end_stage(metrics, RequestStage::ReadFrame, arrival.complete);
    Rc::new(Cell::new(clock))
}

/// Wraps a response that is already complete.
pub(super) fn ready(answer: impl Into<Answer>) -> ReplyFuture {
    Box::pin(std::future::ready(Ok(answer.into())))
}
