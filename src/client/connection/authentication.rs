//! SASL authentication of a connection, and its renewal before the session expires (KIP-368).
//!
//! The broker accepts no other request between SaslHandshake and the last SaslAuthenticate. During
//! an exchange the writer therefore holds the queued requests back, and the SASL requests overtake
//! them. Requests that were already written complete as usual.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use ringlog_config::security::sasl::{ClientExchange, SaslClient};
use ringlog_io::oneshot;
use ringlog_io::sasl::{log_in, step_client};
use ringlog_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic};
use ringlog_protocol::{Api, StrBytes, encode_request};

use super::{InFlight, Outgoing, PendingResponse, Shared};
use crate::error::ClientError;

/// The first version after which SASL messages travel in SaslAuthenticate requests.
pub(super) const HANDSHAKE_VERSION: i16 = 1;

/// Kafka rejects a re-authentication that follows the previous one more closely.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Longer session lifetimes are shortened to this, so that adding them to a time cannot overflow.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 86_400);

/// How long a login waits for the KDC. By default a broker allows 10 seconds for the exchange.
const KDC_TIME_MAX: Duration = Duration::from_secs(5);

/// The SASL state of a connection.
#[derive(Default)]
pub(super) struct Session {
    /// The version of SaslAuthenticate.
    version: i16,
    /// The first request after this time starts a re-authentication.
    renew_at: Option<Monotonic>,
    is_renewing: bool,
    /// The SASL request that overtakes the queued requests.
    outgoing: VecDeque<Outgoing>,
}

impl Shared {
    /// Authenticates a new connection with SaslAuthenticate requests of `version`.
    pub(super) async fn authenticate(self: &Rc<Self>, version: i16) -> Result<(), ClientError> {
        self.state.borrow_mut().session.version = version;
        let renew_at = self.exchange().await?;
        self.state.borrow_mut().session.renew_at = renew_at;
        Ok(())
    }

    /// Returns the requests that may be written now. Starts a re-authentication if one is due.
    pub(super) fn take_writable(self: &Rc<Self>) -> VecDeque<Outgoing> {
        let mut state = self.state.borrow_mut();
        if state.session.is_renewing || !state.session.outgoing.is_empty() {
            return std::mem::take(&mut state.session.outgoing);
        }
        let is_due = |renew_at: Monotonic| renew_at <= self.reactor.now();
        if !state.outgoing.is_empty() && state.session.renew_at.is_some_and(is_due) {
            state.session.is_renewing = true;
            drop(state);
            self.reactor.spawn(Rc::clone(self).renew()).detach();
            return VecDeque::new();
        }
        state.unwritten_count = 0;
        std::mem::take(&mut state.outgoing)
    }

    async fn renew(self: Rc<Self>) {
        let renew_at = match self.exchange().await {
            Ok(renew_at) => renew_at,
            Err(error) => return self.end(error),
        };
        let earliest = self.reactor.now() + REAUTHENTICATION_INTERVAL_MIN;
        let mut state = self.state.borrow_mut();
        state.session.renew_at = renew_at.map(|renew_at| renew_at.max(earliest));
        state.session.is_renewing = false;
        drop(state);
        self.work.notify_all();
    }

    /// Waits until a re-authentication has handled its last response. The broker closes the
    /// connection right after a rejection, and requests must fail with the rejection instead.
    pub(super) async fn wait_for_renewal_step(&self) {
        let is_sasl = |it: &InFlight| matches!(it.api, Api::SaslHandshake | Api::SaslAuthenticate);
        loop {
            let woken = self.work.notified();
            {
                let state = self.state.borrow();
                if !state.session.is_renewing || state.in_flight.iter().any(is_sasl) {
                    return;
                }
            }
            woken.await;
        }
    }

    /// Runs one exchange. Returns when to re-authenticate, if the session expires.
    async fn exchange(self: &Rc<Self>) -> Result<Option<Monotonic>, ClientError> {
        let Some(sasl) = &self.security.sasl else {
            return Ok(None);
        };
        self.select_mechanism(sasl.mechanism()).await?;
        // The handshake may have waited for a long poll, during which a token could have expired.
        let (mut exchange, mut message) = self.log_in(sasl).await?;
        let version = self.state.borrow().session.version;
        // An exchange sends at most three messages.
        loop {
            let sent_at = self.reactor.now();
            let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message));
            let response = self.call_ahead(version, &request).await?;
            if response.error_code != 0 {
                if exchange.mark_rejected() {
                    let reason =
                        "the broker rejected a Kerberos ticket that it had accepted before";
                    return Err(self.broken(reason));
                }
                let message = response.error_message.as_deref();
                return Err(self.rejected(sasl, response.error_code, message));
            }
            let stepped = step_client(&self.reactor, exchange, response.auth_bytes).await;
            match stepped.map_err(|error| ClientError::authentication(&self.peer, error))? {
                (continued, Some(next)) => (exchange, message) = (continued, next),
                (_, None) => return Ok(self.renewal_time(sent_at, response.session_lifetime_ms)),
            }
        }
    }

    async fn select_mechanism(self: &Rc<Self>, mechanism: &'static str) -> Result<(), ClientError> {
        let request = SaslHandshakeRequest::default();
        let request = request.with_mechanism(StrBytes::from_static_str(mechanism));
        let response = self.call_ahead(HANDSHAKE_VERSION, &request).await?;
        let code = KafkaErrorCode::from_code(response.error_code);
        let reason = match code {
            KafkaErrorCode::NONE => return Ok(()),
            KafkaErrorCode::UNSUPPORTED_SASL_MECHANISM => {
                let enabled: Vec<&str> = response.mechanisms.iter().map(|it| it.as_str()).collect();
                format!(
                    "the listener does not enable {mechanism}; set sasl.mechanism to one of: {}",
                    enabled.join(", ")
                )
            }
            KafkaErrorCode::ILLEGAL_SASL_STATE => format!(
                "{code}; if the listener does not use SASL, set security.protocol={}",
                self.security.tls.as_ref().map_or("PLAINTEXT", |_| "SSL")
            ),
            _ => code.to_string(),
        };
        Err(ClientError::authentication_rejected(
            &self.peer, code, reason,
        ))
    }

    async fn log_in(&self, sasl: &SaslClient) -> Result<(ClientExchange, Vec<u8>), ClientError> {
        let kdc_time_max = KDC_TIME_MAX.min(self.request_timeout / 2);
        let started = log_in(&self.reactor, sasl, &self.host, kdc_time_max).await;
        started.map_err(|error| {
            if error.is_retriable {
                self.broken(error)
            } else {
                ClientError::authentication(&self.peer, error)
            }
        })
    }

    fn rejected(&self, sasl: &SaslClient, code: i16, message: Option<&str>) -> ClientError {
        let advice = match sasl.mechanism() {
            "GSSAPI" => "the broker's audit log says why it rejected the ticket",
            "OAUTHBEARER" => "the broker's audit log says why it rejected the token",
            _ => "check the user name, the password and sasl.mechanism",
        };
        let code = KafkaErrorCode::from_code(code);
        let reason = match message.filter(|message| !message.is_empty()) {
            Some(message) => format!("{code}: {message}; {advice}"),
            None => format!("{code}; {advice}"),
        };
        ClientError::authentication_rejected(&self.peer, code, reason)
    }

    /// Picks a time between 85 and 95 % of the session's lifetime, as Kafka's client does.
    fn renewal_time(&self, started_at: Monotonic, lifetime_ms: i64) -> Option<Monotonic> {
        let lifetime_ms = u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0)?;
        let lifetime = Duration::from_millis(lifetime_ms).min(LIFETIME_MAX);
        let permille = 850 + (self.reactor.random() % 100) as u32;
        Some(started_at + lifetime * permille / 1000)
    }

    /// Sends a request ahead of those that have not been written. It takes no slot, because the
    /// requests that it overtakes may hold them all.
    async fn call_ahead<R: Request>(
        self: &Rc<Self>,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let (sender, receiver) = oneshot();
        let now = self.throttled_until().unwrap_or(self.reactor.now());
        {
            let mut state = self.state.borrow_mut();
            if let Some(error) = &state.ended {
                return Err(error.clone());
            }
            let correlation_id = state.next_correlation_id;
            let client_id = Some(self.client_id.as_str());
            let frame = encode_request(version, correlation_id, client_id, request)
                .map_err(|error| ClientError::Invalid(Arc::from(error.to_string())))?;
            state.next_correlation_id = correlation_id.wrapping_add(1);
            let position = state.in_flight.len().saturating_sub(state.unwritten_count);
            // The broker responds in order, so the timeout starts after the earlier requests.
            let earlier = state.in_flight.iter().take(position).map(|it| it.deadline);
            let deadline = earlier.fold(now, Monotonic::max) + self.request_timeout;
            let in_flight = InFlight {
                correlation_id,
                api: Api::of::<R>(),
                timeout: self.request_timeout,
                deadline,
                answer: sender,
                _slot: None,
            };
            state.in_flight.insert(position, in_flight);
            state.session.outgoing.push_back(Outgoing {
                chunks: vec![frame],
                written: None,
            });
        }
        self.work.notify_all();
        self.watch();
        self.decode::<R>(version, PendingResponse { receiver }.await?)
    }
}
