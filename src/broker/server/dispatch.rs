//! Dispatches a frame to the handler of its API.

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;

use futures_lite::future;
use ringlog_io::timed;
use ringlog_protocol::metrics::{Stage, StageClock, Unread};
use ringlog_protocol::types::Monotonic;
use ringlog_protocol::{
    Api, CheckedBody, OnDisconnect, OrderingClass, Parsed, RequestHeader, unknown_version_reply,
};

use super::answer::{ReplyFuture, ready};
use super::call::{Call, ELEMENT_RESPONSE_SIZE, QuotaState, SharedClock, UNCOUNTED_SIZE_MAX};
use super::close_reason::{CloseReason, malformed};
use super::connection_memory::RequestCharge;
use super::creators::{Attribute, Creation};
use super::frame_buffer::Frame;
use super::listeners::controller_apis::CONTROLLER_APIS;
use super::node::Node;
use super::quotas::Meter;
use super::session::{Phase, Session};
use super::telemetry::replace_null_metrics;
use super::{authentication, handlers};
use crate::profile::{Client, Run};

/// When a group starts, all its members send their topics or their topology in these requests.
const PACED_APIS: [Api; 3] = [
    Api::ConsumerGroupHeartbeat,
    Api::ShareGroupHeartbeat,
    Api::StreamsGroupHeartbeat,
];

/// Checking the lengths in this many of their bytes costs at most as much as decoding one element.
const CHECKED_BYTES_PER_WORK: usize = 32;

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
    let parsed = RequestHeader::parse(frame.bytes)?;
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
            admit_response(node, session, &header, &body, charge, gone).await?;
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
fn identify(node: &Node, session: &Session, client: &Client, header: &RequestHeader) {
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

/// Waits for the memory needed to decode a request and respond, beyond the charge for its frame. A
/// Produce request keeps waiting even if its client has disconnected.
async fn admit_response(
    node: &Node,
    session: &Session,
    header: &RequestHeader,
    body: &CheckedBody,
    charge: &RequestCharge,
    gone: impl Future<Output = std::io::Error>,
) -> Result<(), CloseReason> {
    let response_size = body.element_count() * ELEMENT_RESPONSE_SIZE;
    let size = (body.decoded_size() + response_size).saturating_sub(body.size());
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
    clock.end_stage(metrics, Stage::Admit, arrival.admitted);
    clock.end_stage(metrics, Stage::ReadFrame, arrival.complete);
    Rc::new(Cell::new(clock))
}
