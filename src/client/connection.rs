//! One socket to one broker, with pipelined requests and in-order responses.

mod authentication;
mod liveness;
mod setup;
mod upgrade;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_lite::future::or;
use kafka_protocol::protocol::Request;
use ringlog_io::{
    Boxed, Closer, Notify, OneshotReceiver, OneshotSender, Permit, Reactor, Reader, Semaphore,
    Stream, Writer, oneshot,
};
use ringlog_protocol::layout::Versions;
use ringlog_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic};
use ringlog_protocol::{
    Api, EncodeError, FRAME_PREFIX_SIZE, StrBytes, decode_response, encode_request,
    leading_throttle_time_ms, response_correlation_id, response_frame_size,
};

use self::authentication::{HANDSHAKE_VERSION, Session};
use self::upgrade::Upgrade;
use super::cluster_view::BrokerAddress;
use super::error::ClientError;
use super::options::ClientOptions;
use super::security::ClientSecurity;
use super::throttle;

/// Largest response that is read, bytes: two full fetches of the default `fetch.max.bytes`.
const RESPONSE_SIZE_MAX: usize = 128 << 20;

/// Most bytes taken from the socket at once, and fewest asked for.
const READ_SIZE_MAX: usize = 1 << 20;
const READ_SIZE_MIN: usize = 64 << 10;

/// The position of the error code in an ApiVersions response, after the correlation ID.
const API_VERSIONS_ERROR_POSITION: usize = 4;

/// Version 5 adds nothing that the client uses, and most brokers would need a second request.
pub(super) const API_VERSIONS_VERSION: i16 = 4;

/// A connection after its handshake. Clones share it; it closes when the last one is dropped.
#[derive(Clone)]
pub struct Connection {
    handle: Rc<Handle>,
}

/// Closes the connection when the user's last clone is dropped, although its tasks still hold
/// [`Shared`].
struct Handle {
    shared: Rc<Shared>,
    versions: Vec<(Api, Versions)>,
    transaction_version: i16,
    features_epoch: i64,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.end(ClientError::Closed);
    }
}

struct Shared {
    reactor: Reactor,
    /// `host:port`, for messages.
    peer: Arc<str>,
    /// The host as it was addressed, which is part of its Kerberos principal.
    host: String,
    client_id: String,
    request_timeout: Duration,
    security: ClientSecurity,
    closer: Closer,
    slots: Semaphore,
    /// There is something to write, or the connection has ended.
    work: Notify,
    state: RefCell<State>,
}

struct State {
    next_correlation_id: i32,
    outgoing: VecDeque<Outgoing>,
    /// In the order of sending, which is also that of the responses.
    in_flight: VecDeque<InFlight>,
    /// How many requests at the end of `in_flight` are still in `outgoing`.
    unwritten_count: usize,
    response_count: u64,
    received_at: Monotonic,
    /// A request's timeout restarts whenever bytes arrive.
    waits_while_receiving: bool,
    session: Session,
    upgrade: Upgrade,
    /// Whether a task watches the deadlines.
    is_watched: bool,
    /// The end of the broker's throttle time. No request is written before it.
    throttled_until: Monotonic,
    ended: Option<ClientError>,
}

struct Outgoing {
    chunks: Vec<Bytes>,
    /// For a request without a response: notified when the request is written.
    written: Option<OneshotSender<()>>,
}

struct InFlight {
    correlation_id: i32,
    api: Api,
    timeout: Duration,
    deadline: Monotonic,
    answer: OneshotSender<Result<Bytes, ClientError>>,
    _slot: Option<Permit>,
}

impl Connection {
    /// Connects to the first of the host's addresses that accepts a connection, and asks for its
    /// API versions. The connection is plaintext and unauthenticated.
    pub async fn open(
        reactor: &Reactor,
        address: &BrokerAddress,
        options: &ClientOptions,
    ) -> Result<Connection, ClientError> {
        Connection::open_with(reactor, address, options, &ClientSecurity::default()).await
    }

    /// As [`Connection::open`], with TLS and SASL as `security` selects. The connection
    /// re-authenticates by itself before its SASL session expires.
    ///
    /// # Errors
    /// See [`ClientError::is_authentication_failure`].
    pub async fn open_with(
        reactor: &Reactor,
        address: &BrokerAddress,
        options: &ClientOptions,
        security: &ClientSecurity,
    ) -> Result<Connection, ClientError> {
        Connection::establish(reactor, address, options, security).await
    }

    /// Boxes the handshake, so that the futures of its callers stay small.
    fn establish<'a>(
        reactor: &'a Reactor,
        address: &'a BrokerAddress,
        options: &'a ClientOptions,
        security: &'a ClientSecurity,
    ) -> Boxed<'a, Result<Connection, ClientError>> {
        Box::pin(async move {
            let peer: Arc<str> = address.to_string().into();
            let failed = |reason: std::io::Error| ClientError::Connection {
                peer: Arc::clone(&peer),
                reason: reason.to_string().into(),
            };
            let resolved = reactor.resolve(&address.host, address.port).await;
            let mut last = std::io::Error::other("the host name does not resolve to an address");
            for socket_address in resolved.map_err(failed)? {
                let connected = reactor.connect(socket_address, options.connect_timeout);
                let mut stream = match connected.await {
                    Ok(stream) => stream,
                    Err(error) => {
                        last = error;
                        continue;
                    }
                };
                if let Some(tls) = &security.tls {
                    let (host, timeout) = (&address.host, options.connect_timeout);
                    // Boxed, so that the futures of plaintext callers stay small.
                    let secured = setup::start_tls(reactor, stream, tls, host, &peer, timeout);
                    stream = Box::pin(secured).await?;
                }
                return Connection::start(reactor, stream, address, options, security).await;
            }
            Err(failed(last))
        })
    }

    async fn start(
        reactor: &Reactor,
        stream: Stream,
        address: &BrokerAddress,
        options: &ClientOptions,
        security: &ClientSecurity,
    ) -> Result<Connection, ClientError> {
        let peer: Arc<str> = address.to_string().into();
        let (reader, writer, closer) = stream.split().map_err(|error| ClientError::Connection {
            peer: Arc::clone(&peer),
            reason: error.to_string().into(),
        })?;
        let shared = Rc::new(Shared {
            reactor: reactor.clone(),
            peer,
            host: address.host.clone(),
            client_id: options.client_id.clone(),
            request_timeout: options.request_timeout,
            security: security.clone(),
            closer,
            slots: Semaphore::new(options.in_flight_max),
            work: Notify::new(),
            state: RefCell::new(State {
                next_correlation_id: 0,
                outgoing: VecDeque::new(),
                in_flight: VecDeque::new(),
                unwritten_count: 0,
                response_count: 0,
                received_at: reactor.now(),
                waits_while_receiving: false,
                session: Session::default(),
                upgrade: Upgrade::default(),
                is_watched: false,
                throttled_until: Monotonic::default(),
                ended: None,
            }),
        });
        reactor
            .spawn(read_loop(Rc::clone(&shared), reader))
            .detach();
        reactor
            .spawn(write_loop(Rc::clone(&shared), writer))
            .detach();
        // From here on an early return drops the handle and with it the connection.
        let mut handle = Handle {
            shared,
            versions: Vec::new(),
            transaction_version: 0,
            features_epoch: -1,
        };
        let response = handshake(&handle.shared).await?;
        handle.versions = versions_of(&response);
        handle.features_epoch = response.finalized_features_epoch;
        let mut features = response.finalized_features.iter();
        let feature = features.find(|it| it.name.as_str() == "transaction.version");
        handle.transaction_version = feature.map_or(0, |it| it.max_version_level);
        let connection = Connection {
            handle: Rc::new(handle),
        };
        if security.sasl.is_some() {
            Box::pin(connection.authenticate()).await?;
        }
        Ok(connection)
    }

    async fn authenticate(&self) -> Result<(), ClientError> {
        let handshake = self.version(Api::SaslHandshake, HANDSHAKE_VERSION);
        match (handshake, self.version(Api::SaslAuthenticate, i16::MAX)) {
            (Ok(HANDSHAKE_VERSION), Ok(version)) => self.handle.shared.authenticate(version).await,
            _ => Err(ClientError::authentication(
                &self.peer(),
                "the broker does not support SaslAuthenticate; upgrade it, or set \
                 security.protocol to PLAINTEXT or SSL",
            )),
        }
    }

    /// `host:port`
    pub fn peer(&self) -> Arc<str> {
        Arc::clone(&self.handle.shared.peer)
    }

    /// Returns why the connection has ended, or `None` while it is open.
    pub fn ended(&self) -> Option<ClientError> {
        self.handle.shared.state.borrow().ended.clone()
    }

    /// Returns the finalized level of `transaction.version` when the connection was opened.
    pub(super) fn transaction_version(&self) -> i16 {
        self.handle.transaction_version
    }

    /// Returns the epoch of the finalized features when the connection was opened.
    #[doc(hidden)]
    pub fn features_epoch(&self) -> i64 {
        self.handle.features_epoch
    }

    /// Returns the newest version of `api` that both sides support and that is at most `max`.
    #[doc(hidden)]
    pub fn version(&self, api: Api, max: i16) -> Result<i16, ClientError> {
        let ours = api.row().served;
        let theirs = self.handle.versions.iter().find(|(key, _)| *key == api);
        let newest = theirs.map(|(_, theirs)| {
            let newest = theirs.max.min(ours.max).min(max);
            (newest >= theirs.min.max(ours.min)).then_some(newest)
        });
        newest.flatten().ok_or_else(|| self.lacks(api))
    }

    /// Returns the newest version of request `R` that both sides support, up to `max`.
    #[doc(hidden)]
    pub fn version_of<R: Request>(&self, max: i16) -> Result<i16, ClientError> {
        self.version(Api::of::<R>(), max)
    }

    /// Returns the error for a broker that has no version of `api` that can express the request.
    pub(super) fn lacks(&self, api: Api) -> ClientError {
        ClientError::UnsupportedApi {
            peer: self.peer(),
            api,
        }
    }

    /// Sends a request and waits for its response, within `request.timeout.ms`. Waits for a free
    /// slot first when `max.in.flight.requests.per.connection` are under way.
    #[doc(hidden)]
    pub async fn call<R: Request>(
        &self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.call_within(version, request, self.handle.shared.request_timeout)
            .await
    }

    /// As [`Connection::call`], with a deadline of its own: for long polls.
    #[doc(hidden)]
    pub async fn call_within<R: Request>(
        &self,
        version: i16,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let shared = &self.handle.shared;
        let slot = shared.slots.acquire(1).await;
        let api = Api::of::<R>();
        let response = shared.send(slot, api, timeout, &|correlation_id, client_id| {
            let frame = encode_request(version, correlation_id, Some(client_id), request)?;
            Ok(vec![frame])
        })?;
        self.decode::<R>(version, response.await?)
    }

    /// Decodes the frame from an [`PendingResponse`]. A malformed response ends the connection.
    pub(super) fn decode<R: Request>(
        &self,
        version: i16,
        frame: Bytes,
    ) -> Result<R::Response, ClientError> {
        self.handle.shared.decode::<R>(version, frame)
    }

    /// Honors the `throttle_time_ms` of a response. [`Connection::decode`] does this for every API
    /// except Produce.
    pub(super) fn throttle(&self, api: Api, version: i16, throttle_time_ms: i32) {
        self.handle.shared.throttle(api, version, throttle_time_ms);
    }

    /// Returns when requests may be sent again, if the broker is throttling this connection.
    pub(super) fn throttled_until(&self) -> Option<Monotonic> {
        self.handle.shared.throttled_until()
    }

    /// A slot for one request in flight, if one is free.
    pub(super) fn try_slot(&self) -> Option<Permit> {
        self.handle.shared.slots.try_acquire(1)
    }

    /// Queues a request that was encoded by `encode(correlation_id, client_id)`, at once: requests
    /// leave in the order of these calls.
    pub(super) fn send(
        &self,
        slot: Permit,
        api: Api,
        timeout: Duration,
        encode: Encode<'_>,
    ) -> Result<PendingResponse, ClientError> {
        self.handle.shared.send(slot, api, timeout, encode)
    }

    /// Queues a request that has no response (Produce with acks=0); completes when it is written.
    pub(super) fn send_one_way(
        &self,
        encode: Encode<'_>,
    ) -> Result<OneshotReceiver<()>, ClientError> {
        let shared = &self.handle.shared;
        let (sender, receiver) = oneshot();
        shared.enqueue(encode, |_| None, Some(sender))?;
        Ok(receiver)
    }

    /// Waits until a request without a response is written, and returns whether it was. Ends the
    /// connection after `timeout`, because nothing else would detect a broker that has vanished
    /// silently.
    pub(super) async fn is_written(&self, request: OneshotReceiver<()>, timeout: Duration) -> bool {
        let shared = &self.handle.shared;
        match shared.reactor.timeout(timeout, request).await {
            Some(written) => written.is_some(),
            None => {
                let ms = timeout.as_millis();
                self.close(shared.broken(format_args!("the broker read no request for {ms} ms")));
                false
            }
        }
    }

    /// Ends the connection for every clone; what is in flight fails with `reason`.
    pub fn close(&self, reason: ClientError) {
        self.handle.shared.end(reason);
    }
}

/// Encodes a request for a correlation ID and a client ID.
type Encode<'a> = &'a dyn Fn(i32, &str) -> Result<Vec<Bytes>, EncodeError>;

impl Shared {
    fn send(
        self: &Rc<Self>,
        slot: Permit,
        api: Api,
        timeout: Duration,
        encode: Encode<'_>,
    ) -> Result<PendingResponse, ClientError> {
        let (sender, receiver) = oneshot();
        let deadline = self.throttled_until().unwrap_or(self.reactor.now()) + timeout;
        let in_flight = |correlation_id| {
            Some(InFlight {
                correlation_id,
                api,
                timeout,
                deadline,
                answer: sender,
                _slot: Some(slot),
            })
        };
        self.enqueue(encode, in_flight, None)?;
        self.watch();
        Ok(PendingResponse { receiver })
    }

    /// Starts the task that enforces the deadlines, unless it is running.
    fn watch(self: &Rc<Self>) {
        let is_watched = std::mem::replace(&mut self.state.borrow_mut().is_watched, true);
        if !is_watched {
            self.reactor
                .spawn(watch_deadlines(Rc::clone(self)))
                .detach();
        }
    }

    fn enqueue(
        &self,
        encode: Encode<'_>,
        in_flight: impl FnOnce(i32) -> Option<InFlight>,
        written: Option<OneshotSender<()>>,
    ) -> Result<(), ClientError> {
        let mut state = self.state.borrow_mut();
        if let Some(error) = &state.ended {
            return Err(error.clone());
        }
        let correlation_id = state.next_correlation_id;
        let chunks = encode(correlation_id, &self.client_id)
            .map_err(|error| ClientError::Invalid(error.to_string().into()))?;
        state.next_correlation_id = correlation_id.wrapping_add(1);
        let in_flight = in_flight(correlation_id);
        state.unwritten_count += usize::from(in_flight.is_some());
        state.in_flight.extend(in_flight);
        state.outgoing.push_back(Outgoing { chunks, written });
        drop(state);
        self.work.notify_all();
        Ok(())
    }

    fn decode<R: Request>(&self, version: i16, frame: Bytes) -> Result<R::Response, ClientError> {
        let api = Api::of::<R>();
        if let Some(throttle_time_ms) = leading_throttle_time_ms(api, version, &frame) {
            self.throttle(api, version, throttle_time_ms);
        }
        decode_response::<R>(version, frame).map_err(|fault| {
            let error = ClientError::malformed(Arc::clone(&self.peer), api, &fault.to_string());
            self.end(error.clone());
            error
        })
    }

    fn throttle(&self, api: Api, version: i16, throttle_time_ms: i32) {
        let wait_time = throttle::wait_time(api, version, throttle_time_ms);
        if wait_time.is_zero() {
            return;
        }
        let now = self.reactor.now();
        let mut state = self.state.borrow_mut();
        let previous_end = state.throttled_until.max(now);
        let added = (now + wait_time).since(previous_end);
        state.throttled_until = previous_end + added;
        // The broker does not read the requests that are already in flight either.
        for request in &mut state.in_flight {
            request.deadline = request.deadline + added;
        }
    }

    fn throttled_until(&self) -> Option<Monotonic> {
        let until = self.state.borrow().throttled_until;
        (until != Monotonic::default() && until > self.reactor.now()).then_some(until)
    }

    fn broken(&self, reason: impl ToString) -> ClientError {
        ClientError::Connection {
            peer: Arc::clone(&self.peer),
            reason: reason.to_string().into(),
        }
    }

    /// Ends the connection once; everything in flight fails with the first reason.
    fn end(&self, reason: ClientError) {
        let mut state = self.state.borrow_mut();
        if state.ended.is_some() {
            return;
        }
        state.ended = Some(reason.clone());
        let in_flight = std::mem::take(&mut state.in_flight);
        let outgoing = std::mem::take(&mut state.outgoing);
        state.session = Session::default();
        state.upgrade = Upgrade::default();
        drop(state);
        drop(outgoing);
        for request in in_flight {
            request.answer.send(Err(reason.clone()));
        }
        self.closer.close();
        self.work.notify_all();
    }

    /// Hands the whole frames at the start of `buffer` to the requests that wait for them.
    /// Returns how many bytes the next frame still lacks (0: its size is not known yet).
    fn deliver(&self, buffer: &mut BytesMut) -> Result<usize, ClientError> {
        while let Some(prefix) = buffer.first_chunk::<FRAME_PREFIX_SIZE>() {
            let size = response_frame_size(*prefix, RESPONSE_SIZE_MAX)
                .map_err(|error| self.detect_tls(*prefix).unwrap_or(self.broken(error)))?;
            let missing = (FRAME_PREFIX_SIZE + size).saturating_sub(buffer.len());
            if missing > 0 {
                return Ok(missing);
            }
            buffer.advance(FRAME_PREFIX_SIZE);
            let frame = buffer.split_to(size).freeze();
            let correlation_id =
                response_correlation_id(&frame).map_err(|fault| self.broken(fault))?;
            let request = {
                let mut state = self.state.borrow_mut();
                state.response_count += 1;
                state.in_flight.pop_front()
            };
            let Some(request) = request else {
                return Err(self.broken("received a response with no request in flight"));
            };
            if request.correlation_id != correlation_id {
                let expected = request.correlation_id;
                let error = self.broken(format_args!(
                    "expected correlation ID {expected}, received {correlation_id}"
                ));
                request.answer.send(Err(error.clone()));
                return Err(error);
            }
            request.answer.send(Ok(frame));
        }
        Ok(0)
    }
}

/// The pending response to one request, still encoded.
pub(super) struct PendingResponse {
    receiver: OneshotReceiver<Result<Bytes, ClientError>>,
}

impl Future for PendingResponse {
    type Output = Result<Bytes, ClientError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = Pin::new(&mut self.receiver).poll(cx);
        response.map(|response| response.unwrap_or(Err(ClientError::Closed)))
    }
}

async fn read_loop(shared: Rc<Shared>, mut reader: Reader) {
    let mut buffer = BytesMut::new();
    let mut missing = 0;
    let reason = loop {
        // A large response gets its memory once instead of by doubling.
        buffer.reserve(missing.max(READ_SIZE_MIN));
        let size = missing.clamp(READ_SIZE_MIN, READ_SIZE_MAX);
        match reader.read(&mut buffer, size).await {
            Ok(0) => break shared.disconnected(None),
            Ok(_) => shared.state.borrow_mut().received_at = shared.reactor.recent(),
            Err(error) => break shared.disconnected(Some(error)),
        }
        match shared.deliver(&mut buffer) {
            Ok(bytes) => missing = bytes,
            Err(error) => break error,
        }
        if buffer.is_empty()
            && let Some(successor) = shared.end_for_upgrade()
        {
            return successor.send(reader);
        }
    };
    shared.wait_for_renewal_step().await;
    shared.end(reason);
}

async fn write_loop(shared: Rc<Shared>, mut writer: Writer) {
    loop {
        let woken = shared.work.notified();
        let is_open = shared.state.borrow().ended.is_none();
        if is_open && let Some(until) = shared.throttled_until() {
            or(woken, shared.reactor.sleep(until - shared.reactor.now())).await;
            continue;
        }
        let outgoing = shared.take_writable();
        if outgoing.is_empty() {
            if shared.state.borrow().ended.is_some() {
                if let Some(successor) = shared.state.borrow_mut().upgrade.writer.take() {
                    successor.send(writer);
                }
                return;
            }
            woken.await;
            continue;
        }
        let mut chunks = Vec::with_capacity(2 * outgoing.len());
        let mut written = Vec::new();
        for mut request in outgoing {
            chunks.append(&mut request.chunks);
            written.extend(request.written);
        }
        if let Err(error) = writer.send(&chunks).await {
            shared.end(shared.disconnected(Some(error)));
            return;
        }
        for sender in written {
            sender.send(());
        }
    }
}

/// Ends the connection when its oldest request misses its deadline. Runs while a request is in
/// flight. Later deadlines cannot matter, because responses arrive in order.
async fn watch_deadlines(shared: Rc<Shared>) {
    loop {
        let now = shared.reactor.now();
        let oldest = {
            let mut state = shared.state.borrow_mut();
            let oldest = state.in_flight.front();
            let oldest = oldest.map(|it| (it.api, it.timeout, state.deadline_of(it)));
            state.is_watched = oldest.is_some();
            oldest
        };
        let Some((api, timeout, deadline)) = oldest else {
            return;
        };
        if deadline > now {
            shared.reactor.sleep(deadline - now).await;
            continue;
        }
        // Discard unsent data. It could arrive after its own retry, and be stored twice if the
        // broker cannot detect the duplicate.
        shared.closer.abort();
        let peer = Arc::clone(&shared.peer);
        shared.end(ClientError::RequestTimeout { peer, api, timeout });
        return;
    }
}

/// Requests the broker's API versions with the client's newest ApiVersions version. If the broker
/// rejects that, retries with the version that it names (KIP-511).
async fn handshake(shared: &Rc<Shared>) -> Result<ApiVersionsResponse, ClientError> {
    let api = Api::ApiVersions;
    let mut version = API_VERSIONS_VERSION;
    let (response_version, frame) = loop {
        let frame = ask_versions(shared, version).await?;
        let code = frame
            .get(API_VERSIONS_ERROR_POSITION..)
            .and_then(|rest| rest.first_chunk());
        let is_rejected = code.is_some_and(|code| {
            i16::from_be_bytes(*code) == KafkaErrorCode::UNSUPPORTED_VERSION.code()
        });
        if !is_rejected {
            break (version, frame);
        }
        if version == 0 {
            let peer = Arc::clone(&shared.peer);
            return Err(ClientError::UnsupportedApi { peer, api });
        }
        // The rejection is encoded in version 0, whatever version was requested.
        let rejection = shared.decode::<ApiVersionsRequest>(0, frame)?;
        let known = rejection
            .api_keys
            .iter()
            .find(|known| known.api_key == api.code());
        version = known.map_or(0, |known| known.max_version.clamp(0, version - 1));
    };
    let response = shared.decode::<ApiVersionsRequest>(response_version, frame)?;
    ClientError::check(response.error_code, || format!("{}", shared.peer), None)?;
    shared.throttle(api, response_version, response.throttle_time_ms);
    Ok(response)
}

async fn ask_versions(shared: &Rc<Shared>, version: i16) -> Result<Bytes, ClientError> {
    let mut request = ApiVersionsRequest::default();
    if version >= 3 {
        request.client_software_name = StrBytes::from_static_str("ringlog");
        request.client_software_version = StrBytes::from_static_str(env!("CARGO_PKG_VERSION"));
    }
    let slot = shared.slots.acquire(1).await;
    let timeout = shared.request_timeout;
    let response = shared.send(
        slot,
        Api::ApiVersions,
        timeout,
        &|correlation_id, client_id| {
            Ok(vec![encode_request(
                version,
                correlation_id,
                Some(client_id),
                &request,
            )?])
        },
    )?;
    response.await
}

fn versions_of(response: &ApiVersionsResponse) -> Vec<(Api, Versions)> {
    let listed = response.api_keys.iter();
    listed
        .filter_map(|listed| {
            let key = Api::from_code(listed.api_key)?;
            Some((key, Versions::new(listed.min_version, listed.max_version)))
        })
        .collect()
}
