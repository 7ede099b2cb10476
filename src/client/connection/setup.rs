//! The TLS handshake, and the diagnosis of a connection whose listener uses another protocol.

use std::io::{Error, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::security::tls::ClientTls;
use ringlog_io::{Reactor, Stream};
use ringlog_protocol::FRAME_PREFIX_SIZE;

use super::Shared;
use crate::error::ClientError;

/// The start of a TLS alert record. As the size of a response it would exceed the limit.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

pub(super) async fn start_tls(
    reactor: &Reactor,
    stream: Stream,
    tls: &ClientTls,
    host: &str,
    peer: &Arc<str>,
    timeout: Duration,
) -> Result<Stream, ClientError> {
    let handshake = stream.connect_tls(tls.config(), host);
    let reason = match reactor.timeout(timeout, handshake).await {
        Some(Ok(stream)) => return Ok(stream),
        Some(Err(error)) if error.kind() == ErrorKind::InvalidData => {
            return Err(ClientError::authentication(peer, error));
        }
        Some(Err(error)) => format!(
            "the TLS handshake was interrupted ({error}); if the listener does not use TLS, set \
             security.protocol to PLAINTEXT or SASL_PLAINTEXT"
        ),
        None => format!("no TLS handshake within {} ms", timeout.as_millis()),
    };
    Err(ClientError::Connection {
        peer: Arc::clone(peer),
        reason: reason.into(),
    })
}

impl Shared {
    /// Returns an error if the first bytes from the broker are a TLS alert.
    pub(super) fn detect_tls(&self, prefix: [u8; FRAME_PREFIX_SIZE]) -> Option<ClientError> {
        if self.state.borrow().response_count > 0 || !prefix.starts_with(&TLS_ALERT) {
            return None;
        }
        Some(ClientError::authentication(
            &self.peer,
            "the listener uses TLS; set security.protocol to SSL or SASL_SSL",
        ))
    }

    /// Returns the error for a socket that failed, or that the broker closed (`None`). A listener
    /// closes the connection of a client with the wrong protocol without a response, so an early
    /// end gets a hint. It stays retriable, because a broker that stops looks the same.
    pub(super) fn disconnected(&self, error: Option<Error>) -> ClientError {
        let state = self.state.borrow();
        let reason = match &error {
            // With TLS 1.3 the broker's verdict on the client's certificate follows the handshake.
            Some(error) if error.kind() == ErrorKind::InvalidData && state.response_count == 0 => {
                return ClientError::authentication(&self.peer, error);
            }
            Some(error) => error.to_string(),
            None => "the broker closed the connection".to_owned(),
        };
        let may_need_sasl = self.security.sasl.is_none() && !state.in_flight.is_empty();
        let hint = match (state.response_count, self.security.tls.is_some()) {
            (0, false) => "; if the listener uses TLS, set security.protocol to SSL or SASL_SSL",
            (0, true) => "; if the listener requires a client certificate, check the key store",
            (1, false) if may_need_sasl => {
                "; if the listener requires SASL, set security.protocol=SASL_PLAINTEXT, \
                 sasl.mechanism and sasl.jaas.config"
            }
            (1, true) if may_need_sasl => {
                "; if the listener requires SASL, set security.protocol=SASL_SSL, sasl.mechanism \
                 and sasl.jaas.config"
            }
            _ => "",
        };
        self.broken(format_args!("{reason}{hint}"))
    }
}
