//! Sends raw frames over one connection, as a custom client could.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::Request;
use ringlog_io::{Closer, Reactor, Reader, Writer};
use ringlog_protocol::messages::TopicName;
use ringlog_protocol::{
    FRAME_PREFIX_SIZE, StrBytes, decode_response, encode_request, response_correlation_id,
    response_frame_size,
};

use super::checker::{Invariant, Violation};

/// How long to wait for a response before the connection is abandoned.
pub(super) const RESPONSE_TIME_MAX: Duration = Duration::from_secs(2);

const CONNECT_TIME_MAX: Duration = Duration::from_millis(500);

/// The largest response that a connection accepts by default, in bytes.
const RESPONSE_SIZE_MAX: usize = 16 << 20;

const READ_SIZE_MAX: usize = 64 << 10;

const CLIENT_ID: &str = "by hand";

/// The connection has ended, or a response has timed out. The outcome of the requests in flight is
/// unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Lost;

/// A connection that its user drives frame by frame.
pub(super) struct Wire {
    reactor: Reactor,
    reader: Reader,
    writer: Writer,
    closer: Closer,
    received: BytesMut,
    next_correlation_id: i32,
    /// The correlation ID of the oldest request without a response.
    next_response: i32,
    pub(super) response_time_max: Duration,
    pub(super) response_size_max: usize,
}

impl Wire {
    pub(super) async fn connect(reactor: &Reactor, address: SocketAddr) -> Result<Wire, Lost> {
        let stream = reactor.connect(address, CONNECT_TIME_MAX).await;
        let halves = stream.and_then(ringlog_io::Stream::split);
        let (reader, writer, closer) = halves.map_err(|_| Lost)?;
        Ok(Wire {
            reactor: reactor.clone(),
            reader,
            writer,
            closer,
            received: BytesMut::new(),
            next_correlation_id: 1,
            next_response: 1,
            response_time_max: RESPONSE_TIME_MAX,
            response_size_max: RESPONSE_SIZE_MAX,
        })
    }

    /// The frame of a request; it takes the next correlation id.
    pub(super) fn frame<R: Request>(&mut self, version: i16, request: &R) -> Bytes {
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id += 1;
        encode_request(version, correlation_id, Some(CLIENT_ID), request)
            .expect("a request that the version can say")
    }

    pub(super) async fn write(&mut self, bytes: Bytes) -> Result<(), Lost> {
        let bytes = [bytes];
        let written = self.writer.send(&bytes);
        let reactor = &self.reactor;
        match reactor.timeout(RESPONSE_TIME_MAX, written).await {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) | None => Err(Lost),
        }
    }

    pub(super) async fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<(), Lost> {
        let frame = self.frame(version, request);
        self.write(frame).await
    }

    /// Receives the response to the oldest request. An unparsable response is a violation, which is
    /// returned as the outer error.
    pub(super) async fn receive<R: Request>(
        &mut self,
        version: i16,
    ) -> Result<Result<R::Response, Lost>, Violation> {
        let reactor = self.reactor.clone();
        let frame = reactor
            .timeout(self.response_time_max, self.next_frame())
            .await;
        let Some(Ok(frame)) = frame else {
            return Ok(Err(Lost));
        };
        let correlation_id = response_correlation_id(&frame);
        if !matches!(correlation_id, Ok(id) if id == self.next_response) {
            return Err(Invariant::Answers.broken(format!(
                "the response has correlation id {correlation_id:?}, expected {}",
                self.next_response
            )));
        }
        self.next_response += 1;
        match decode_response::<R>(version, frame) {
            Ok(response) => Ok(Ok(response)),
            Err(fault) => Err(Invariant::Answers.broken(format!(
                "cannot decode the response to API {}: {fault}",
                R::KEY
            ))),
        }
    }

    pub(super) async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<Result<R::Response, Lost>, Violation> {
        match self.send(version, request).await {
            Ok(()) => self.receive::<R>(version).await,
            Err(Lost) => Ok(Err(Lost)),
        }
    }

    /// Ends the connection in both directions.
    pub(super) fn close(&self) {
        self.closer.close();
    }

    async fn next_frame(&mut self) -> Result<Bytes, Lost> {
        loop {
            if let Some(prefix) = self.received.first_chunk::<FRAME_PREFIX_SIZE>() {
                let size =
                    response_frame_size(*prefix, self.response_size_max).map_err(|_| Lost)?;
                if self.received.len() >= FRAME_PREFIX_SIZE + size {
                    let mut frame = self.received.split_to(FRAME_PREFIX_SIZE + size).freeze();
                    return Ok(frame.split_off(FRAME_PREFIX_SIZE));
                }
            }
            match self.reader.read(&mut self.received, READ_SIZE_MAX).await {
                Ok(0) | Err(_) => return Err(Lost),
                Ok(_) => {}
            }
        }
    }
}

/// A client's open connections, at most one to each address.
#[derive(Default)]
pub(super) struct Connections(BTreeMap<SocketAddr, Wire>);

impl Connections {
    /// Pipelines the requests. Returns fewer responses if the connection fails or times out.
    pub(super) async fn call_all<R: Request>(
        &mut self,
        reactor: &Reactor,
        address: SocketAddr,
        version: i16,
        requests: &[R],
    ) -> Result<Vec<R::Response>, Violation> {
        let mut responses = Vec::new();
        let wire = match self.0.remove(&address) {
            Some(wire) => Ok(wire),
            None => Wire::connect(reactor, address).await,
        };
        let Ok(mut wire) = wire else {
            return Ok(responses);
        };
        for request in requests {
            if wire.send(version, request).await.is_err() {
                return Ok(responses);
            }
        }
        for _ in requests {
            match wire.receive::<R>(version).await? {
                Ok(response) => responses.push(response),
                Err(Lost) => return Ok(responses),
            }
        }
        self.0.insert(address, wire);
        Ok(responses)
    }
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}
