//! One connection between two nodes: the handshake, framing and the send queues.
//!
//! Each side sends [`PREAMBLE`] and then frames. A frame is a 32-bit size, a kind byte, the CRC32C
//! of the body with the kind as its initial value, and the body. A large message is split into
//! frames, and small messages overtake it between two frames, so a snapshot delays no heartbeat.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_lite::future::or;
use ringlog_io::{Closer, Notify, OneshotSender, Reactor, Reader, Stream, Writer, oneshot};

use super::authentication::{self, QuorumSecurity, Rejection};
use super::codec;
use super::interface::KafkaClient;
use super::link_error::{AcceptError, LinkError, PeerError, ProtocolError};
use super::membership::Address;
use super::wire::{Hello, MESSAGE_SIZE_MAX, Response};

pub(super) const PREAMBLE: &[u8; 8] = b"RINGLOGQ";

/// A client's first request is below 16 MiB, so its size begins with this byte. No preamble does.
const KAFKA_FIRST_BYTE: u8 = 0;

const HEADER_SIZE: usize = 9;
const FRAME_SIZE_MAX: usize = 64 << 10;

/// A connection closes if more small messages than this wait to be sent.
const URGENT_COUNT_MAX: usize = 4096;

/// A connection closes if a large message is queued while more bytes than this are waiting.
const BACKLOG_SIZE_MAX: usize = MESSAGE_SIZE_MAX + (256 << 20);

/// Frame kinds: a whole message, part of a message, its last part, and a keep-alive.
pub(super) const WHOLE: u8 = 0;
const PART: u8 = 1;
const LAST_PART: u8 = 2;
const PING: u8 = 3;

pub(super) fn frame(kind: u8, body: Bytes) -> [Bytes; 2] {
    let mut header = Vec::with_capacity(HEADER_SIZE);
    header.put_u32(body.len() as u32);
    header.put_u8(kind);
    header.put_u32(crc32c::crc32c_append(u32::from(kind), &body));
    [header.into(), body]
}

pub(super) struct Incoming {
    reactor: Reactor,
    reader: Reader,
    buffer: BytesMut,
    /// How long the peer may send nothing.
    silence_max: Duration,
}

impl Incoming {
    async fn fill(&mut self, size: usize) -> Result<(), LinkError> {
        while self.buffer.len() < size {
            let read = self.reader.read(&mut self.buffer, FRAME_SIZE_MAX);
            match self.reactor.timeout(self.silence_max, read).await {
                None => return Err(LinkError::Silent(self.silence_max)),
                Some(Err(error)) => return Err(error.into()),
                Some(Ok(0)) => return Err(LinkError::Closed),
                Some(Ok(_)) => {}
            }
        }
        Ok(())
    }

    pub(super) async fn frame(&mut self) -> Result<(u8, Bytes), LinkError> {
        self.fill(HEADER_SIZE).await?;
        let size = self.buffer.get_u32() as usize;
        let (kind, checksum) = (self.buffer.get_u8(), self.buffer.get_u32());
        if size > FRAME_SIZE_MAX {
            let size_max = FRAME_SIZE_MAX;
            return Err(ProtocolError::FrameTooLarge { size, size_max }.into());
        }
        self.fill(size).await?;
        // The copy keeps an entry in the log from holding on to the whole read buffer.
        let body = Bytes::copy_from_slice(&self.buffer[..size]);
        self.buffer.advance(size);
        if crc32c::crc32c_append(u32::from(kind), &body) == checksum {
            Ok((kind, body))
        } else {
            Err(ProtocolError::Checksum.into())
        }
    }

    /// Takes the next bytes, and returns whether they are `preamble`.
    pub(super) async fn starts_with(&mut self, preamble: &[u8]) -> Result<bool, LinkError> {
        self.fill(preamble.len()).await?;
        Ok(self.buffer.split_to(preamble.len())[..] == *preamble)
    }

    async fn hello(&mut self) -> Result<Hello, LinkError> {
        if !self.starts_with(PREAMBLE).await? {
            return Err(ProtocolError::Foreign.into());
        }
        let (_, body) = self.frame().await?;
        serde_json::from_slice(&body).map_err(|_| ProtocolError::Foreign.into())
    }

    async fn receive(
        &mut self,
        handle: impl Fn(Bytes) -> Result<(), LinkError>,
    ) -> Result<(), LinkError> {
        let mut parts = Vec::new();
        loop {
            match self.frame().await? {
                (PING, _) => {}
                (WHOLE, body) => handle(body)?,
                (kind @ (PART | LAST_PART), body) => {
                    if parts.len() + body.len() > MESSAGE_SIZE_MAX {
                        let size_max = MESSAGE_SIZE_MAX;
                        return Err(ProtocolError::MessageTooLarge { size_max }.into());
                    }
                    parts.extend_from_slice(&body);
                    if kind == LAST_PART {
                        handle(std::mem::take(&mut parts).into())?;
                    }
                    self.reactor.yield_now().await;
                }
                (kind, _) => return Err(ProtocolError::UnknownKind(kind).into()),
            }
        }
    }
}

/// The peer of a connection to the controller listener.
pub(super) enum Caller {
    /// Another node, and its principal.
    Node(Box<Socket>, String),
    Client(Box<KafkaClient>),
}

/// A connection after the handshake.
pub(super) struct Socket {
    pub(super) peer: Hello,
    incoming: Incoming,
    writer: Writer,
    closer: Closer,
}

impl Socket {
    /// Resolves the host, and connects to an address whose node `admit` accepts. `timeout` limits
    /// each step.
    pub(super) async fn dial(
        reactor: &Reactor,
        (host, port): &Address,
        hello: &Hello,
        security: &QuorumSecurity,
        timeout: Duration,
        admit: impl Fn(&Hello) -> Result<(), PeerError>,
    ) -> Result<Socket, LinkError> {
        let resolved = reactor.timeout(timeout * 5, reactor.resolve(host, *port));
        let resolved = resolved.await.unwrap_or(Err(ErrorKind::TimedOut.into()));
        let mut addresses = resolved.map_err(LinkError::Unresolved)?;
        if addresses.len() > 1 {
            // Repeated attempts must reach every controller that shares the name.
            let first = reactor.random() as usize % addresses.len();
            addresses.rotate_left(first);
        }
        let mut rejection = None;
        let mut failure = LinkError::NoAddress;
        for address in addresses {
            match reactor.connect(address, timeout).await {
                Ok(stream) => {
                    let greeted = Socket::greet(reactor, (stream, host), hello, security, timeout);
                    let greeted = within(reactor, timeout, greeted).await;
                    let admitted = greeted.and_then(|socket| {
                        admit(&socket.peer)?;
                        Ok(socket)
                    });
                    match admitted {
                        Ok(socket) => return Ok(socket),
                        Err(error) => rejection = Some(error),
                    }
                }
                Err(error) if !failure.is_refused() => failure = LinkError::Connect(error),
                Err(_) => {}
            }
        }
        Err(rejection.unwrap_or(failure))
    }

    /// Authenticates this node, and exchanges handshakes.
    async fn greet(
        reactor: &Reactor,
        (stream, host): (Stream, &str),
        hello: &Hello,
        security: &QuorumSecurity,
        timeout: Duration,
    ) -> Result<Socket, LinkError> {
        let stream = security.connect_tls(stream, host).await?;
        let (mut incoming, mut writer, closer) = split(reactor, stream, timeout)?;
        if let Some(client) = &security.credentials.sasl {
            authentication::log_in(reactor, client, host, timeout, &mut incoming, &mut writer)
                .await?;
        }
        send_hello(&mut writer, hello).await?;
        Ok(Socket {
            peer: incoming.hello().await?,
            incoming,
            writer,
            closer,
        })
    }

    /// Authenticates a node, or recognizes a Kafka client. This node's handshake is sent only
    /// after a valid one from a principal that `authorize` accepts.
    pub(super) async fn accept(
        reactor: &Reactor,
        stream: Stream,
        (hello, security): (&Hello, &QuorumSecurity),
        authorize: impl Fn(&str) -> Result<(), AcceptError>,
        timeout: Duration,
    ) -> Result<Caller, LinkError> {
        let from = stream.peer_address();
        let accepting = async {
            let (stream, mut principal) = security.accept_tls(reactor, stream).await?;
            let (mut incoming, mut writer, closer) = split(reactor, stream, timeout)?;
            incoming.fill(1).await?;
            if incoming.buffer[0] == KAFKA_FIRST_BYTE {
                return Ok(Caller::Client(Box::new(KafkaClient {
                    peer: from,
                    principal,
                    received: incoming.buffer,
                    halves: (incoming.reader, writer, closer),
                })));
            }
            if let Some(server) = &security.listener.sasl {
                let exchange =
                    authentication::authenticate(reactor, server, &mut incoming, &mut writer);
                principal = exchange.await.inspect_err(|error| {
                    let reason = &error.to_string();
                    security.report(reactor, from, Rejection::Unauthenticated { reason });
                })?;
            }
            let peer = incoming.hello().await?;
            authorize(&principal)?;
            send_hello(&mut writer, hello).await?;
            let socket = Socket {
                peer,
                incoming,
                writer,
                closer,
            };
            Ok(Caller::Node(Box::new(socket), principal))
        };
        within(reactor, timeout, accepting).await
    }

    /// Sends what `channel` queues and passes received messages to `handle`, until the connection
    /// fails, stays silent for `silence_max` or is closed. Returns the reason for a failure.
    pub(super) async fn run(
        mut self,
        channel: &Channel,
        silence_max: Duration,
        handle: impl Fn(Bytes) -> Result<(), LinkError>,
    ) -> Result<(), LinkError> {
        let reactor = self.incoming.reactor.clone();
        self.incoming.silence_max = silence_max;
        channel.open();
        let sending = channel.send_all(&reactor, &mut self.writer, silence_max / 4);
        let closed = async {
            channel.closed().await;
            Ok(())
        };
        let result = or(closed, or(sending, self.incoming.receive(handle))).await;
        channel.close();
        self.closer.abort();
        result
    }
}

fn split(
    reactor: &Reactor,
    stream: Stream,
    silence_max: Duration,
) -> Result<(Incoming, Writer, Closer), LinkError> {
    let (reader, writer, closer) = stream.split()?;
    let incoming = Incoming {
        reactor: reactor.clone(),
        reader,
        buffer: BytesMut::new(),
        silence_max,
    };
    Ok((incoming, writer, closer))
}

async fn send_hello(writer: &mut Writer, hello: &Hello) -> Result<(), LinkError> {
    let [header, body] = frame(WHOLE, codec::json(hello).into());
    let chunks = [Bytes::from_static(PREAMBLE), header, body];
    Ok(writer.send(&chunks).await?)
}

async fn within<T>(
    reactor: &Reactor,
    timeout: Duration,
    handshake: impl Future<Output = Result<T, LinkError>>,
) -> Result<T, LinkError> {
    let outcome = reactor.timeout(timeout, handshake).await;
    outcome.unwrap_or(Err(LinkError::NoHandshake(timeout)))
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum State {
    #[default]
    Connecting,
    Open,
    Closed,
}

/// The queues of a connection and its requests that await a response.
#[derive(Default)]
pub(super) struct Channel {
    state: Cell<State>,
    state_changed: Notify,
    queued: Notify,
    urgent: RefCell<VecDeque<Bytes>>,
    bulk: RefCell<VecDeque<Bytes>>,
    /// Bytes in `bulk`.
    backlog: Cell<usize>,
    last_number: Cell<u64>,
    waiting: RefCell<BTreeMap<u64, OneshotSender<(Response, Bytes)>>>,
}

impl Channel {
    pub(super) fn is_open(&self) -> bool {
        self.state.get() == State::Open
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.get() == State::Closed
    }

    pub(super) fn backlog(&self) -> usize {
        self.backlog.get()
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }

    fn open(&self) {
        if !self.is_closed() {
            self.state.set(State::Open);
            self.state_changed.notify_all();
        }
    }

    /// Drops the queued messages and fails the waiting requests.
    pub(super) fn close(&self) {
        self.state.set(State::Closed);
        self.urgent.take();
        self.bulk.take();
        self.backlog.set(0);
        self.waiting.take();
        self.state_changed.notify_all();
    }

    /// Waits for the handshake, and returns whether the connection is open.
    pub(super) async fn connected(&self) -> bool {
        while self.state.get() == State::Connecting {
            self.state_changed.notified().await;
        }
        self.is_open()
    }

    async fn closed(&self) {
        while !self.is_closed() {
            self.state_changed.notified().await;
        }
    }

    /// Queues a message. Messages with `keeps_order` are sent in order; others may overtake them.
    pub(super) fn send(&self, message: Bytes, keeps_order: bool) {
        if self.backlog() > BACKLOG_SIZE_MAX || self.urgent.borrow().len() > URGENT_COUNT_MAX {
            self.close();
        }
        if self.is_closed() {
            return;
        }
        if keeps_order || message.len() > FRAME_SIZE_MAX {
            self.backlog.set(self.backlog() + message.len());
            self.bulk.borrow_mut().push_back(message);
        } else {
            self.urgent.borrow_mut().push_back(message);
        }
        self.queued.notify_all();
    }

    /// Sends the request that `encode` builds from a number. `None` if the connection closes first.
    pub(super) async fn request(
        &self,
        encode: impl FnOnce(u64) -> Bytes,
    ) -> Option<(Response, Bytes)> {
        struct Forget<'a>(&'a Channel, u64);
        impl Drop for Forget<'_> {
            fn drop(&mut self) {
                self.0.waiting.borrow_mut().remove(&self.1);
            }
        }
        if self.is_closed() {
            return None;
        }
        let number = self.last_number.get() + 1;
        self.last_number.set(number);
        let (sender, receiver) = oneshot();
        self.waiting.borrow_mut().insert(number, sender);
        let _forget = Forget(self, number);
        self.send(encode(number), false);
        receiver.await
    }

    pub(super) fn complete(&self, number: u64, response: Response, payload: Bytes) {
        let sender = self.waiting.borrow_mut().remove(&number);
        if let Some(sender) = sender {
            sender.send((response, payload));
        }
    }

    /// Takes all urgent messages and about one frame's worth of the others.
    fn take_frames(&self) -> Vec<Bytes> {
        let urgent = self.urgent.take().into_iter();
        let mut chunks: Vec<Bytes> = urgent.flat_map(|body| frame(WHOLE, body)).collect();
        let mut bulk = self.bulk.borrow_mut();
        let mut size = 0;
        while size < FRAME_SIZE_MAX
            && let Some(message) = bulk.front_mut()
        {
            let part = message.split_to(message.len().min(FRAME_SIZE_MAX));
            let kind = if message.is_empty() { LAST_PART } else { PART };
            if kind == LAST_PART {
                bulk.pop_front();
            }
            size += part.len();
            chunks.extend(frame(kind, part));
        }
        self.backlog.set(self.backlog() - size);
        chunks
    }

    async fn send_all(
        &self,
        reactor: &Reactor,
        writer: &mut Writer,
        ping_interval: Duration,
    ) -> Result<(), LinkError> {
        loop {
            let mut chunks = self.take_frames();
            if chunks.is_empty() {
                let queued = reactor.timeout(ping_interval, self.queued.notified());
                if queued.await.is_some() {
                    continue;
                }
                let [header, _] = frame(PING, Bytes::new());
                chunks.push(header);
            }
            writer.send(&chunks).await?;
            if self.backlog() > 0 {
                reactor.yield_now().await;
            }
        }
    }
}
