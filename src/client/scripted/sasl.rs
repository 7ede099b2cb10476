//! SASL for the scripted broker. It panics where Kafka would close the connection of a client that
//! breaks the rules of KIP-368.

use std::time::Duration;

use bytes::Bytes;
use ringlog_config::SecurityProperties;
use ringlog_config::security::sasl::{SaslServer, ServerExchange, Step};
use ringlog_config::security::scram::{ScramCredential, ScramMechanism};
use ringlog_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use ringlog_protocol::types::Monotonic;
use ringlog_protocol::{Api, Parsed, RequestHeader, StrBytes};

/// A listener with SCRAM-SHA-256, whose two round trips leave a gap that requests could slip into.
pub struct Listener {
    server: SaslServer,
    /// The credential of every user.
    pub credential: Option<ScramCredential>,
    lifetime: Duration,
    pub renewal_count: usize,
}

impl Listener {
    pub fn new(password: &str, lifetime: Duration) -> Listener {
        let mechanism = ScramMechanism::Sha256;
        let enabled = ("sasl.enabled.mechanisms".into(), mechanism.name().into());
        Listener {
            server: SaslServer::load(&SecurityProperties::from_pairs([enabled])).unwrap(),
            credential: Some(ScramCredential::from_password(mechanism, password, 4096)),
            lifetime,
            renewal_count: 0,
        }
    }
}

/// The state of one connection.
#[derive(Default)]
pub struct Session {
    exchange: Option<ServerExchange>,
    expires_at: Option<Monotonic>,
    renewed_at: Option<Monotonic>,
    /// The connection closes after the response.
    pub is_rejected: bool,
}

impl Session {
    /// Responds to a SASL request, or returns `None` for another request that is allowed now.
    pub fn intercept(
        &mut self,
        listener: &mut Listener,
        frame: Bytes,
        now: Monotonic,
    ) -> Option<Bytes> {
        let Ok(Parsed::Request { header, body }) = RequestHeader::parse(frame) else {
            panic!("an unreadable request");
        };
        match header.api_key {
            Api::ApiVersions => None,
            Api::SaslHandshake => {
                if self.expires_at.is_some() {
                    let previous = self.renewed_at.replace(now);
                    assert!(previous.is_none_or(|at| now - at >= Duration::from_secs(1)));
                    listener.renewal_count += 1;
                }
                let request: SaslHandshakeRequest = header.decode_request(body).unwrap();
                self.exchange = listener.server.start(&request.mechanism);
                let response = SaslHandshakeResponse::default()
                    .with_error_code(if self.exchange.is_some() { 0 } else { 33 })
                    .with_mechanisms(vec![StrBytes::from_static_str("SCRAM-SHA-256")]);
                Some(header.encode_response(&response).unwrap())
            }
            Api::SaslAuthenticate => {
                let request: SaslAuthenticateRequest = header.decode_request(body).unwrap();
                let response = self.step(listener, &request.auth_bytes, now);
                self.is_rejected = response.error_code != 0;
                Some(header.encode_response(&response).unwrap())
            }
            api => {
                assert!(self.exchange.is_none(), "{api} interrupts the exchange");
                assert!(
                    self.expires_at.is_some_and(|at| now < at),
                    "{api} has no session"
                );
                None
            }
        }
    }

    fn step(
        &mut self,
        listener: &Listener,
        token: &[u8],
        now: Monotonic,
    ) -> SaslAuthenticateResponse {
        let response = SaslAuthenticateResponse::default();
        let exchange = self.exchange.as_mut().expect("a handshake came first");
        match exchange.step(token, 0, &|_, _| listener.credential.clone()) {
            Ok(Step::Challenge(token)) => response.with_auth_bytes(token.into()),
            Ok(Step::Done {
                response: token, ..
            }) => {
                (self.exchange, self.expires_at) = (None, Some(now + listener.lifetime));
                let lifetime_ms = listener.lifetime.as_millis() as i64;
                response
                    .with_auth_bytes(token.into())
                    .with_session_lifetime_ms(lifetime_ms)
            }
            Err(rejection) => response
                .with_error_code(58)
                .with_error_message(Some(StrBytes::from_string(rejection.message))),
        }
    }
}
