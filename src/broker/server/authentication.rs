//! Authenticates clients: the TLS handshake, and the steps of a SASL exchange.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future;
use ringlog_config::security::listener::ListenerSecurity;
use ringlog_config::security::sasl::{Rejection, ServerExchange, Step};
use ringlog_controller::quorum::KafkaClient;
use ringlog_io::{Priority, Stream, timed};
use ringlog_protocol::metrics::Counter;

use super::answer::{ReplyFuture, ResponseParts, ready};
use super::close_reason::CloseReason;
use super::node::Node;
use super::session::{Phase, Session};
use crate::profile::Run;

/// Longer lifetimes are shortened to this, so that no deadline overflows.
const SESSION_TIME_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Runs the TLS handshake if the listener has one. `None` if the connection has ended.
pub(super) async fn open_session(
    node: &Node,
    stream: Stream,
    listener: usize,
) -> Option<(Stream, Session)> {
    let (peer, reactor, gate) = (stream.peer_address(), &node.reactor, &node.gate);
    let security = &gate.listeners[listener];
    let (cpu, timeout) = (&gate.handshakes.cpu, gate.handshakes.timeout);
    let session = Session::new(peer, Arc::clone(security), reactor.now() + timeout);
    if security.is_plaintext() {
        return Some((stream, session));
    }
    let origin = gate.origins.of(&node.shard, listener, session.peer_ip());
    let handshake = gate.handshakes.begin(session.peer_ip(), origin);
    session.set_handshake(Rc::clone(&handshake));
    let Some(tls) = &security.tls else {
        return Some((stream, session));
    };
    let pace = |has_started| handshake.wait(has_started);
    let charge = |time| {
        cpu.charge(reactor.recent(), time);
        node.shard.recorder().ran(Run::TlsHandshake, time);
    };
    // Boxed, so that connections without TLS do not carry the handshake's state.
    let accepting = Box::pin(timed(
        reactor,
        stream.accept_tls_paced(tls.config(), pace),
        charge,
    ));
    let stopping = async {
        node.stopping().await;
        None
    };
    let interrupted = future::or(handshake.dropped(), stopping);
    let ended = future::or(reactor.timeout(timeout, accepting), interrupted).await;
    let stream = match ended.unwrap_or(Err(ErrorKind::TimedOut.into())) {
        Ok(stream) => stream,
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            report_failure(node, peer, security, None, &error.to_string());
            return None;
        }
        // Health checks and the controller's watch connect without ever sending a byte.
        Err(error) => {
            logging::debug!(%peer, %error, "connection ended in the TLS handshake");
            return None;
        }
    };
    if security.sasl.is_none() {
        let principal = tls.principal(stream.peer_certificate().as_deref());
        let principal = principal
            .inspect_err(|error| report_failure(node, peer, security, None, &error.to_string()));
        session.begin(&principal.ok()?, None);
        count(node, Counter::AuthenticationsSucceeded);
    }
    Some((stream, session))
}

/// Dispatches a request of a client that is authenticating, when the CPU share allows it.
pub(super) async fn paced<T>(
    node: &Node,
    session: &Session,
    dispatching: impl Future<Output = Result<T, CloseReason>>,
) -> Result<T, CloseReason> {
    let cpu = &node.gate.handshakes.cpu;
    match session.handshake() {
        Some(handshake) => handshake
            .wait(handshake.has_steps())
            .await
            .map_err(CloseReason::Io)?,
        // A re-authentication, or an administrator on the controller listener.
        None => cpu.wait(&node.reactor, Priority::Medium).await,
    }
    cpu.charged(&node.reactor, dispatching).await
}

/// Starts the session of a client of the controller listener.
pub(super) fn controller_session(
    node: &Node,
    security: Arc<ListenerSecurity>,
    client: &KafkaClient,
) -> Session {
    let mut session = Session::new(
        client.peer,
        security,
        node.reactor.now() + node.gate.handshakes.timeout,
    );
    session.is_on_controller = true;
    if session.security.tls.is_some() && session.security.sasl.is_none() {
        session.begin(&client.principal, None);
        count(node, Counter::AuthenticationsSucceeded);
    }
    session
}

fn count(node: &Node, counter: Counter) {
    node.shard.metrics().count(counter, 1);
}

fn report_failure(
    node: &Node,
    peer: SocketAddr,
    listener: &ListenerSecurity,
    user: Option<&str>,
    reason: &str,
) {
    count(node, Counter::AuthenticationsFailed);
    let now = node.reactor.wall_clock();
    node.audit
        .authentication_failed(now, peer, &listener.name, user, reason);
}

/// Records a failure. The connection closes once its responses are sent.
pub(super) fn reject(node: &Node, session: &Session, user: Option<&str>, reason: &str) {
    session.phase.set(Phase::Rejected);
    session.exchange.take();
    report_failure(node, session.peer, &session.security, user, reason);
}

/// The broker's token, and the lifetime of a session that has begun with it.
pub(super) struct Accepted {
    /// `None` after the last step of a mechanism that has no final token.
    pub(super) token: Option<Bytes>,
    pub(super) lifetime: Option<Duration>,
}

/// Takes the client's next token. The inner error is the message for the client.
pub(super) async fn step(
    node: &Node,
    session: &Session,
    token: Bytes,
) -> Result<Result<Accepted, String>, CloseReason> {
    let mut exchange = session.exchange.take().expect("set in the exchange phases");
    let is_reported = exchange.pending_rejection().is_some();
    let now_ms = node.reactor.wall_clock();
    let stepped;
    if exchange.may_block() {
        let step = move || (exchange.step(&token, now_ms, &|_, _| None), exchange);
        (stepped, exchange) = beside(node, session, step).await?;
    } else {
        let image = node.shard.image();
        let users = |mechanism, user: &str| image.scram_credential(mechanism, user).cloned();
        let tokens = node.delegation_tokens.as_ref();
        let tokens = |mechanism, id: &str| tokens?.login(&image, mechanism, id);
        stepped = exchange.step_with_tokens(&token, now_ms, &users, &tokens);
    }
    let accepted = stepped.and_then(|step| accept(node, session, exchange, step));
    let rejection = match accepted {
        Ok(accepted) => return Ok(Ok(accepted)),
        Err(rejection) => rejection,
    };
    if is_reported {
        session.phase.set(Phase::Rejected);
    } else {
        reject(node, session, rejection.user.as_deref(), &rejection.reason);
    }
    if rejection.is_broker_fault {
        return Err(CloseReason::Unauthenticated);
    }
    Ok(Err(rejection.message))
}

/// Runs a step that blocks. Its time counts for the handshakes' CPU share, like that of any other.
async fn beside<T: Send + 'static>(
    node: &Node,
    session: &Session,
    step: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CloseReason> {
    let (reactor, handshakes) = (&node.reactor, &node.gate.handshakes);
    let queued = reactor.timeout(handshakes.timeout, node.gate.blocking_steps.acquire(1));
    let permit = match session.handshake() {
        Some(handshake) => future::or(handshake.dropped(), queued).await,
        None => queued.await,
    };
    let _permit = permit.ok_or_else(|| CloseReason::Io(ErrorKind::TimedOut.into()))?;
    let began = reactor.now();
    let result = reactor.beside(step).await;
    let now = reactor.now();
    handshakes.cpu.charge(now, now.since(began));
    Ok(result)
}

/// Continues the exchange after a successful step, or begins the session.
fn accept(
    node: &Node,
    session: &Session,
    exchange: Box<ServerExchange>,
    step: Step,
) -> Result<Accepted, Rejection> {
    let now_ms = node.reactor.wall_clock();
    let (response, user, expires_at_ms) = match step {
        Step::Challenge(challenge) => {
            // A client may disconnect when the challenge says that its OAuth token is invalid.
            if let Some(Rejection { user, reason, .. }) = exchange.pending_rejection() {
                let (peer, listener) = (session.peer, &session.security);
                report_failure(node, peer, listener, user.as_deref(), reason);
            }
            session.exchange.replace(Some(exchange));
            return Ok(Accepted {
                token: Some(challenge.into()),
                lifetime: None,
            });
        }
        Step::Done {
            response,
            user,
            expires_at_ms,
        } => (response, user, expires_at_ms),
    };
    let token_lifetime = expires_at_ms.map(|at| at.saturating_sub(now_ms).max(0).unsigned_abs());
    let mechanism = session.mechanism.get().map_or("", String::as_str);
    let limits = [
        token_lifetime.map(Duration::from_millis),
        session.security.session_times.get(mechanism).copied(),
    ];
    let lifetime = limits.into_iter().flatten().min();
    let lifetime = lifetime.map(|time| time.min(SESSION_TIME_MAX));
    let counter = if session.has_principal() {
        Counter::Reauthentications
    } else {
        Counter::AuthenticationsSucceeded
    };
    let principal = format!("User:{user}");
    if !session.begin(&principal, lifetime.map(|time| node.reactor.now() + time)) {
        let message = format!(
            "Cannot change principals during re-authentication from {}: {principal}",
            session.principal()
        );
        return Err(Rejection {
            reason: message.clone(),
            message,
            user: Some(user),
            is_broker_fault: false,
        });
    }
    count(node, counter);
    (session.has_delegation_token).set(exchange.has_delegation_token());
    Ok(Accepted {
        token: exchange.has_final_token().then(|| response.into()),
        lifetime,
    })
}

/// Sends the response to a failed attempt late, which slows down guessing on one connection.
pub(super) fn delayed(node: &Rc<Node>, session: &Session, response: ResponseParts) -> ReplyFuture {
    let (node, delay) = (Rc::clone(node), session.security.failure_delay);
    Box::pin(async move {
        future::or(node.reactor.sleep(delay), node.stopping()).await;
        Ok(response)
    })
}

/// Handles a token that has no request header. A failure has no response.
pub(super) async fn raw_step(
    node: &Rc<Node>,
    session: &Session,
    token: Bytes,
) -> Result<ReplyFuture, CloseReason> {
    let stepped = step(node, session, token).await?;
    Ok(match stepped.map(|accepted| accepted.token) {
        Ok(Some(token)) => {
            let frame = [&(token.len() as u32).to_be_bytes()[..], &token].concat();
            ready(Bytes::from(frame))
        }
        Ok(None) => ready(ResponseParts::default()),
        Err(_) => delayed(node, session, ResponseParts::default()),
    })
}
