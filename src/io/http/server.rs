//! Accepts connections and serves their requests.

use std::future::Future;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::request::{Method, Request, parse, query};
use super::response::{Response, Status};
use crate::{Accepted, Listener, Reactor, Reader, Semaphore};

/// Connections that are served at a time; more wait in the kernel's queue.
pub const CONNECTIONS_MAX: usize = 16;

/// Bytes of a request's head.
pub const HEAD_SIZE_MAX: usize = 8 << 10;

/// How long one connection may take from its acceptance to its last byte.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// The size of one read.
const READ_SIZE: usize = 2 << 10;

/// How long accepting pauses after an error that will not go away at once (EMFILE, ENFILE, ...).
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(100);

/// Returns the page for a request. It must not wait for the disk: its future may be dropped.
pub type Handler = Rc<dyn Fn(Request) -> Pin<Box<dyn Future<Output = Response>>>>;

/// Serves the connections of `listener` until the future is dropped.
pub async fn serve(reactor: Reactor, listener: Listener, handler: Handler) {
    serve_by_peer(
        reactor,
        listener,
        Rc::new(move |request, _, _| handler(request)),
    )
    .await;
}

/// A [`Handler`] that also receives the query and the client's address.
type PeerHandler =
    Rc<dyn Fn(Request, String, Option<SocketAddr>) -> Pin<Box<dyn Future<Output = Response>>>>;

/// As [`serve`], for pages that depend on the client.
pub async fn serve_by_peer(reactor: Reactor, listener: Listener, handler: PeerHandler) {
    let places = Semaphore::new(CONNECTIONS_MAX);
    loop {
        let place = places.acquire(1).await;
        let accepted = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                logging::debug!(%error, "failed to accept a connection on metrics.listener");
                reactor.sleep(ACCEPT_ERROR_PAUSE).await;
                continue;
            }
        };
        let (serving, handler) = (reactor.clone(), Rc::clone(&handler));
        let connection = async move {
            let answering = answer(&serving, accepted, &handler);
            let outcome = serving.timeout(REQUEST_TIME_MAX, answering).await;
            if let Some(Err(error)) = outcome {
                logging::debug!(%error, "a connection on metrics.listener failed");
            }
            drop(place);
        };
        reactor.spawn(connection).detach();
    }
}

/// Reads one request and responds.
async fn answer(
    reactor: &Reactor,
    accepted: Accepted,
    handler: &PeerHandler,
) -> std::io::Result<()> {
    let peer = accepted.peer_address();
    let (mut reader, mut writer, _closer) = reactor.adopt(accepted)?.split()?;
    let mut head = BytesMut::new();
    let (is_head, response) = match read_request(&mut reader, &mut head).await? {
        Ok(request) => {
            let is_head = request.method == Method::Head;
            (is_head, handler(request, query(&head), peer).await)
        }
        Err(status) => (false, Response::refused(status, rejection(status))),
    };
    let [head, body] = response.encode();
    let body = if is_head { Bytes::new() } else { body };
    writer.send(&[head, body]).await?;
    writer.finish()
}

/// Returns the encoded response to the bytes received so far, or `None` if more are needed.
pub fn respond_at_once(head: &[u8], page: fn(&Request) -> Response) -> Option<Vec<u8>> {
    let too_large = (head.len() >= HEAD_SIZE_MAX).then_some(Err(Status::HeadTooLarge));
    let (is_head, response) = match parse(head).transpose().or(too_large)? {
        Ok(request) => (request.method == Method::Head, page(&request)),
        Err(status) => (false, Response::refused(status, rejection(status))),
    };
    let [head, body] = response.encode();
    Some([head, if is_head { Bytes::new() } else { body }].concat())
}

/// Returns the request, or the status with which to reject it.
async fn read_request(
    reader: &mut Reader,
    head: &mut BytesMut,
) -> std::io::Result<Result<Request, Status>> {
    loop {
        let room = (HEAD_SIZE_MAX - head.len()).min(READ_SIZE);
        if room == 0 {
            return Ok(Err(Status::HeadTooLarge));
        }
        if reader.read(head, room).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        match parse(head) {
            Ok(None) => {}
            Ok(Some(request)) => return Ok(Ok(request)),
            Err(status) => return Ok(Err(status)),
        }
    }
}

fn rejection(status: Status) -> &'static str {
    match status {
        Status::MethodNotAllowed => "only GET and HEAD are supported",
        Status::HeadTooLarge => "the request headers are too large",
        _ => "malformed HTTP/1.1 request",
    }
}
