//! The state that the two halves of a TLS connection share. It performs no I/O.

use std::io::{Error, ErrorKind, Result};

use bytes::{Buf, BufMut, BytesMut};
use rustls::CommonState;
use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncryptError, InsufficientSizeError, UnbufferedStatus,
    WriteTraffic,
};

use super::errors::{self, Role};

/// The maximum number of received bytes that do not yet form a record or a handshake message.
const INCOMPLETE_SIZE_MAX: usize = 96 << 10;

pub(super) enum Connection {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

pub(super) struct Session {
    connection: Connection,
    /// Received bytes that rustls has not consumed.
    pub(super) incoming: BytesMut,
    /// Decrypted bytes that did not fit the caller's limit.
    pub(super) plaintext: BytesMut,
    pub(super) outgoing: Outgoing,
    /// Whether the peer has sent `close_notify`.
    pub(super) is_peer_closed: bool,
    /// Whether a send is in progress, failed or was dropped halfway, or the output was closed.
    pub(super) is_output_blocked: bool,
    /// The message of the error that ended the session.
    failure: Option<String>,
}

/// Records that wait to be sent, in order.
#[derive(Default)]
pub(super) struct Outgoing {
    /// Initialized beyond `size`, because rustls writes into a slice.
    pub(super) buffer: BytesMut,
    pub(super) size: usize,
}

/// The action on the connection once it has processed all records.
pub(super) enum Action<'a> {
    /// Appends decrypted bytes to the buffer and subtracts them from the limit.
    Receive(&'a mut dyn BufMut, &'a mut usize),
    Encrypt(&'a [u8]),
    Close,
    None,
}

/// The outcome of one call to rustls.
#[derive(PartialEq, Eq)]
enum Progress {
    More,
    PeerClosed,
    Done,
}

impl Session {
    pub(super) fn new(connection: Connection) -> Session {
        Session {
            connection,
            incoming: BytesMut::new(),
            plaintext: BytesMut::new(),
            outgoing: Outgoing::default(),
            is_peer_closed: false,
            is_output_blocked: false,
            failure: None,
        }
    }

    pub(super) fn state(&self) -> &CommonState {
        match &self.connection {
            Connection::Client(connection) => connection,
            Connection::Server(connection) => connection,
        }
    }

    pub(super) fn role(&self) -> Role {
        match self.connection {
            Connection::Client(_) => Role::Client,
            Connection::Server(_) => Role::Server,
        }
    }

    /// Returns the error that ended the session, if there was one.
    pub(super) fn check(&self) -> Result<()> {
        match &self.failure {
            Some(message) => Err(Error::new(ErrorKind::InvalidData, message.clone())),
            None => Ok(()),
        }
    }

    /// Processes all complete records, then performs `action`. After an error, `outgoing` holds
    /// the alert for the peer.
    pub(super) fn advance(&mut self, mut action: Action<'_>) -> Result<()> {
        self.check()?;
        loop {
            match self.step(&mut action) {
                Ok(Progress::More) => {}
                Ok(Progress::PeerClosed) => self.is_peer_closed = true,
                Ok(Progress::Done) => break,
                Err(error) => return self.fail(errors::explain(&error, self.role())),
            }
        }
        if self.incoming.is_empty() || self.is_peer_closed {
            self.incoming = BytesMut::new();
        } else if self.incoming.len() > INCOMPLETE_SIZE_MAX {
            return self.fail(errors::TOO_LARGE.to_owned());
        }
        Ok(())
    }

    fn fail(&mut self, message: String) -> Result<()> {
        self.failure = Some(message);
        // rustls returns its queued records before it looks at the input again.
        while self.state().wants_write() && self.step(&mut Action::None) == Ok(Progress::More) {}
        self.incoming = BytesMut::new();
        self.check()
    }

    fn step(&mut self, action: &mut Action<'_>) -> std::result::Result<Progress, rustls::Error> {
        let mut sinks = Sinks {
            plaintext: &mut self.plaintext,
            outgoing: &mut self.outgoing,
            action,
        };
        let incoming = &mut self.incoming[..];
        let (consumed, progress) = match &mut self.connection {
            Connection::Client(client) => sinks.handle(client.process_tls_records(incoming)),
            Connection::Server(server) => sinks.handle(server.process_tls_records(incoming)),
        };
        self.incoming.advance(consumed);
        progress
    }
}

/// The destinations of rustls's output.
struct Sinks<'a, 'b> {
    plaintext: &'a mut BytesMut,
    outgoing: &'a mut Outgoing,
    action: &'a mut Action<'b>,
}

type Stepped = std::result::Result<Progress, rustls::Error>;

impl Sinks<'_, '_> {
    /// Returns the number of consumed input bytes and the progress.
    fn handle<Data>(&mut self, status: UnbufferedStatus<'_, '_, Data>) -> (usize, Stepped) {
        let mut consumed = status.discard;
        let progress = status.state.and_then(|state| match state {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    let record = record?;
                    consumed += record.discard;
                    self.deliver(record.payload);
                }
                Ok(Progress::More)
            }
            ConnectionState::EncodeTlsData(mut data) => {
                self.outgoing.append(|space| match data.encode(space) {
                    Ok(size) => Ok(size),
                    Err(EncodeError::InsufficientSize(needed)) => Err(Some(needed)),
                    Err(_) => Err(None),
                })?;
                Ok(Progress::More)
            }
            // The records are in `outgoing`, which is sent before any later ones.
            ConnectionState::TransmitTlsData(data) => {
                data.done();
                Ok(Progress::More)
            }
            ConnectionState::PeerClosed => Ok(Progress::PeerClosed),
            ConnectionState::WriteTraffic(traffic) => self.write(traffic),
            _ if matches!(self.action, Action::Encrypt(_)) => Err(rustls::Error::EncryptError),
            _ => Ok(Progress::Done),
        });
        (consumed, progress)
    }

    fn deliver(&mut self, mut payload: &[u8]) {
        if let Action::Receive(into, size_max) = &mut *self.action {
            let (fitting, rest) = payload.split_at(payload.len().min(**size_max));
            into.put_slice(fitting);
            **size_max -= fitting.len();
            payload = rest;
        }
        self.plaintext.extend_from_slice(payload);
    }

    fn write<Data>(&mut self, mut traffic: WriteTraffic<'_, Data>) -> Stepped {
        let action = &*self.action;
        self.outgoing.append(|space| {
            let written = match action {
                Action::Encrypt(data) => traffic.encrypt(data, space),
                Action::Close => traffic.queue_close_notify(space),
                Action::Receive(..) | Action::None => Ok(0),
            };
            written.map_err(|error| match error {
                EncryptError::InsufficientSize(needed) => Some(needed),
                _ => None,
            })
        })?;
        Ok(Progress::Done)
    }
}

/// The number of bytes written, or the space that is needed if more would help.
type Written = std::result::Result<usize, Option<InsufficientSizeError>>;

impl Outgoing {
    /// Makes space for `size` more bytes.
    pub(super) fn reserve(&mut self, size: usize) {
        if self.buffer.len() < self.size + size {
            self.buffer.resize(self.size + size, 0);
        }
    }

    /// Lets `write` fill the free space, and grows the space if `write` asks for more.
    fn append(
        &mut self,
        mut write: impl FnMut(&mut [u8]) -> Written,
    ) -> std::result::Result<(), rustls::Error> {
        loop {
            let space = &mut self.buffer[self.size..];
            let space_size = space.len();
            match write(space) {
                Ok(size) => {
                    self.size += size;
                    return Ok(());
                }
                Err(Some(needed)) if needed.required_size > space_size => {
                    self.reserve(needed.required_size);
                }
                Err(_) => return Err(rustls::Error::EncryptError),
            }
        }
    }
}
