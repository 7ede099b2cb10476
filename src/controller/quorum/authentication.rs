//! TLS and SASL on connections between the nodes of the quorum.
//!
//! SASL precedes the quorum's own handshake. The connecting side sends [`SASL_PREAMBLE`], a frame
//! with the mechanism's name and a frame with its first token. Each reply is a frame that starts
//! with a status byte. A session lasts as long as its connection.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_config::security::listener::{ANONYMOUS, ListenerSecurity, PeerCredentials};
use ringlog_config::security::sasl::{SaslClient, SaslServer, Step};
use ringlog_io::{Reactor, Stream, Writer, sasl};
use ringlog_protocol::types::Timestamp;

use super::connection::{Incoming, WHOLE, frame};
use super::link_error::{AuthenticationError, LinkError};

const SASL_PREAMBLE: &[u8; 8] = b"RINGLOGS";

/// The most tokens that a connecting node may send.
const TOKEN_COUNT_MAX: usize = 4;

/// Status bytes.
const CHALLENGE: u8 = 0;
const COMPLETE: u8 = 1;
const REJECTED: u8 = 2;

/// Why the controller listener turned a peer away.
pub enum Rejection<'a> {
    Unauthenticated { reason: &'a str },
    Unauthorized { principal: &'a str },
}

type ReportRejection = Arc<dyn Fn(Timestamp, SocketAddr, Rejection<'_>) + Send + Sync>;

/// The security of the controller listeners. The default is PLAINTEXT.
#[derive(Clone, Default)]
pub struct QuorumSecurity {
    pub listener: ListenerSecurity,
    pub credentials: PeerCredentials,
    pub on_rejection: Option<ReportRejection>,
}

impl std::fmt::Debug for QuorumSecurity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QuorumSecurity").finish_non_exhaustive()
    }
}

impl QuorumSecurity {
    pub(super) fn report(&self, reactor: &Reactor, peer: SocketAddr, rejection: Rejection<'_>) {
        if let Some(report) = &self.on_rejection {
            report(reactor.wall_clock(), peer, rejection);
        }
    }

    pub(super) async fn connect_tls(
        &self,
        stream: Stream,
        host: &str,
    ) -> Result<Stream, LinkError> {
        let Some(tls) = &self.credentials.tls else {
            return Ok(stream);
        };
        Ok(stream.connect_tls(tls.config(), host).await?)
    }

    /// Also returns the principal of the peer's certificate.
    pub(super) async fn accept_tls(
        &self,
        reactor: &Reactor,
        stream: Stream,
    ) -> Result<(Stream, String), LinkError> {
        let Some(tls) = &self.listener.tls else {
            return Ok((stream, ANONYMOUS.to_owned()));
        };
        let peer = stream.peer_address();
        let reject = |error: LinkError| {
            let reason = &error.to_string();
            self.report(reactor, peer, Rejection::Unauthenticated { reason });
            error
        };
        let stream = match stream.accept_tls(tls.config()).await {
            Ok(stream) => stream,
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                return Err(reject(error.into()));
            }
            Err(error) => return Err(error.into()),
        };
        if self.listener.sasl.is_some() {
            return Ok((stream, ANONYMOUS.to_owned()));
        }
        let principal = tls.principal(stream.peer_certificate().as_deref());
        let principal =
            principal.map_err(|it| reject(AuthenticationError::Credentials(it).into()))?;
        Ok((stream, principal))
    }
}

/// The connecting side of the exchange with `host`, which must end within `timeout`.
pub(super) async fn log_in(
    reactor: &Reactor,
    client: &SaslClient,
    host: &str,
    timeout: Duration,
    incoming: &mut Incoming,
    writer: &mut Writer,
) -> Result<(), LinkError> {
    let started = sasl::log_in(reactor, client, host, timeout / 2).await;
    let (mut exchange, token) =
        started.map_err(|it| AuthenticationError::Credentials(it.into()))?;
    let mut chunks = vec![Bytes::from_static(SASL_PREAMBLE)];
    chunks.extend(frame(WHOLE, client.mechanism().to_owned().into()));
    chunks.extend(frame(WHOLE, token.into()));
    writer.send(&chunks).await?;
    for _ in 0..TOKEN_COUNT_MAX {
        let (_, reply) = incoming.frame().await?;
        let (&status, message) = reply.split_first().unwrap_or((&REJECTED, &[]));
        if status == REJECTED {
            exchange.mark_rejected();
            let message = String::from_utf8_lossy(message).into_owned();
            return Err(AuthenticationError::RejectedByPeer { message }.into());
        }
        let stepped = sasl::step_client(reactor, exchange, reply.slice_ref(message)).await;
        let next;
        (exchange, next) = stepped.map_err(AuthenticationError::Credentials)?;
        match (status, next) {
            (COMPLETE, None) => return Ok(()),
            (CHALLENGE, Some(token)) => writer.send(&frame(WHOLE, token.into())).await?,
            _ => break,
        }
    }
    Err(AuthenticationError::Incomplete.into())
}

/// The accepting side of the exchange. Returns the peer's principal.
pub(super) async fn authenticate(
    reactor: &Reactor,
    server: &SaslServer,
    incoming: &mut Incoming,
    writer: &mut Writer,
) -> Result<String, LinkError> {
    if !incoming.starts_with(SASL_PREAMBLE).await? {
        return Err(AuthenticationError::Missing.into());
    }
    let reply = |status: u8, message: &[u8]| frame(WHOLE, [&[status], message].concat().into());
    let (_, mechanism) = incoming.frame().await?;
    let (_, mut token) = incoming.frame().await?;
    let Some(mut exchange) = server.start(&String::from_utf8_lossy(&mechanism)) else {
        let error = AuthenticationError::MechanismDisabled;
        writer
            .send(&reply(REJECTED, error.to_string().as_bytes()))
            .await?;
        return Err(error.into());
    };
    for _ in 0..TOKEN_COUNT_MAX {
        // SCRAM credentials are part of the metadata, which these connections carry.
        let (now_ms, may_block) = (reactor.wall_clock(), exchange.may_block());
        let step = move || (exchange.step(&token, now_ms, &|_, _| None), exchange);
        let stepped;
        (stepped, exchange) = if may_block {
            reactor.beside(step).await
        } else {
            step()
        };
        match stepped {
            Ok(Step::Challenge(challenge)) => writer.send(&reply(CHALLENGE, &challenge)).await?,
            Ok(Step::Done { response, user, .. }) => {
                writer.send(&reply(COMPLETE, &response)).await?;
                return Ok(format!("User:{user}"));
            }
            Err(rejection) => {
                if !rejection.is_broker_fault {
                    let message = rejection.message.as_bytes();
                    writer.send(&reply(REJECTED, message)).await?;
                }
                return Err(AuthenticationError::Rejected(rejection).into());
            }
        }
        (_, token) = incoming.frame().await?;
    }
    let count_max = TOKEN_COUNT_MAX;
    Err(AuthenticationError::TooManyTokens { count_max }.into())
}
