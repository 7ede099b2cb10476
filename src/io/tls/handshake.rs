//! The TLS handshake of a client or a server.

use std::cell::RefCell;
use std::future::ready;
use std::io::{Error, ErrorKind, Result};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::{ClientConfig, ServerConfig};

use super::errors::{self, Role};
use super::session::{Action, Connection, Session};
use super::transfer::{TlsCloser, TlsReader, TlsWriter};
use crate::net::{Closer, Reader, Stream, StreamSide, Writer};

/// The maximum number of bytes that a peer may send during the handshake.
const HANDSHAKE_SIZE_MAX: usize = 128 << 10;
/// The size of one socket read. A peer that stalls during the handshake holds little memory.
const READ_SIZE: usize = 4 << 10;

/// The content types with which a TLS peer can begin.
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;

/// A connection whose handshake is complete.
pub(crate) struct Established {
    pub(crate) halves: (Reader, Writer, Closer),
    pub(crate) peer: SocketAddr,
    certificate: Option<Vec<u8>>,
}

impl Stream {
    /// Performs the server's handshake. The caller sets a deadline by dropping the future.
    ///
    /// Certificate and protocol failures are `InvalidData`, with the remedy in the message. A peer
    /// that closes before its first byte, like a health check, causes `UnexpectedEof`.
    #[doc(hidden)]
    pub async fn accept_tls(self, config: Arc<ServerConfig>) -> Result<Stream> {
        self.accept_tls_paced(config, |_| ready(Ok(()))).await
    }

    /// Like [`Stream::accept_tls`], but awaits `pace` between each read and the work on its bytes.
    /// The argument of `pace` is whether the server has sent anything yet.
    #[doc(hidden)]
    pub async fn accept_tls_paced<F: Future<Output = Result<()>>>(
        self,
        config: Arc<ServerConfig>,
        pace: impl Fn(bool) -> F,
    ) -> Result<Stream> {
        let connection = UnbufferedServerConnection::new(config).map_err(Error::other)?;
        let session = Rc::new(RefCell::new(Session::new(Connection::Server(connection))));
        Box::pin(handshake(self, session, pace)).await
    }

    /// Performs the client's handshake with `host`, which is a DNS name or an IP address.
    ///
    /// In TLS 1.3 the server verifies a client certificate after the client has finished, so a
    /// rejected certificate fails the first read.
    #[doc(hidden)]
    pub async fn connect_tls(self, config: Arc<ClientConfig>, host: &str) -> Result<Stream> {
        let bare = host.trim_start_matches('[').trim_end_matches([']', '.']);
        let name = ServerName::try_from(bare.to_owned()).map_err(|_| {
            let message = format!("{host:?} is not a valid host name for TLS; correct the address");
            Error::new(ErrorKind::InvalidData, message)
        })?;
        let connection = UnbufferedClientConnection::new(config, name).map_err(Error::other)?;
        let session = Rc::new(RefCell::new(Session::new(Connection::Client(connection))));
        Box::pin(handshake(self, session, |_| ready(Ok(())))).await
    }

    /// Returns the verified certificate of a TLS peer in DER, if it presented one.
    #[doc(hidden)]
    pub fn peer_certificate(&self) -> Option<Vec<u8>> {
        match &self.side {
            StreamSide::Tls(established) => established.certificate.clone(),
            _ => None,
        }
    }
}

async fn handshake<F: Future<Output = Result<()>>>(
    stream: Stream,
    session: Rc<RefCell<Session>>,
    pace: impl Fn(bool) -> F,
) -> Result<Stream> {
    assert!(
        !matches!(stream.side, StreamSide::Tls(_)),
        "the connection already uses TLS"
    );
    let (peer, role) = (stream.peer_address(), session.borrow().role());
    let (mut reader, mut writer, mut closer) = stream.split()?;
    let tls_writer = TlsWriter {
        session: Rc::clone(&session),
    };
    let tls_reader = TlsReader {
        session: Rc::clone(&session),
    };
    let mut received = 0;
    loop {
        let advanced = session.borrow_mut().advance(Action::None);
        // After a failure this sends the alert, which tells the peer the cause.
        let flushed = tls_writer.flush(&mut writer.side).await;
        advanced?;
        flushed.map_err(|error| interrupted(role, received, Some(error)))?;
        if !session.borrow().state().is_handshaking() {
            break;
        }
        let size = match tls_reader.receive(&mut reader.side, READ_SIZE).await {
            Ok(size) if size > 0 && !session.borrow().is_peer_closed => size,
            ended => return Err(interrupted(role, received, ended.err())),
        };
        if received == 0 && !matches!(session.borrow().incoming[0], ALERT | HANDSHAKE) {
            // No alert is sent: a Kafka client would take it for the size of a 350 MB response.
            return Err(Error::new(ErrorKind::InvalidData, errors::not_tls(role)));
        }
        received += size;
        if received > HANDSHAKE_SIZE_MAX {
            return Err(Error::new(ErrorKind::InvalidData, errors::TOO_LARGE));
        }
        let has_sent = writer.sent_bytes().get() > 0;
        pace(has_sent).await?;
    }
    let certificate = (session.borrow().state().peer_certificates())
        .and_then(|chain| Some(chain.first()?.to_vec()));
    (reader.tls, writer.tls) = (Some(tls_reader), Some(tls_writer));
    closer.tls = Some(TlsCloser {
        session: Rc::downgrade(&session),
    });
    let side = StreamSide::Tls(Box::new(Established {
        halves: (reader, writer, closer),
        peer,
        certificate,
    }));
    Ok(Stream { side })
}

/// Returns the error for a connection that ended after `received` bytes of the handshake.
fn interrupted(role: Role, received: usize, cause: Option<Error>) -> Error {
    let is_closed = |error: &Error| {
        let kind = error.kind();
        kind == ErrorKind::ConnectionReset || kind == ErrorKind::BrokenPipe
    };
    if let Some(error) = cause.filter(|error| !is_closed(error)) {
        return error;
    }
    match (received, role) {
        (0, Role::Server) => Error::new(
            ErrorKind::UnexpectedEof,
            "the client closed the connection before the TLS handshake",
        ),
        (0, Role::Client) => Error::new(
            ErrorKind::UnexpectedEof,
            "the server closed the connection without responding to the TLS handshake; check that \
             its listener uses SSL or SASL_SSL",
        ),
        _ => Error::new(
            ErrorKind::ConnectionAborted,
            "the peer closed the connection during the TLS handshake; see its log for the cause",
        ),
    }
}
