//! SaslHandshake (17), versions 0-1: selects the SASL mechanism.
//!
//! After v0 the client sends its tokens as frames without a header, and after v1 in
//! SaslAuthenticate requests. A mechanism that the listener has not enabled gets
//! UNSUPPORTED_SASL_MECHANISM with the enabled ones, and the connection closes.
//!
//! A session with a lifetime is renewed by another handshake with the same mechanism (KIP-368). On
//! any other authenticated connection, and on a listener without SASL, the response is
//! ILLEGAL_SASL_STATE.

use ringlog_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};

use crate::server::answer::ReplyFuture;
use crate::server::authentication::{delayed, reject};
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;
use crate::server::session::Phase;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: SaslHandshakeRequest = call.decode(body)?;
    let session = &call.session;
    let is_expected = !session.is_authenticated() || session.is_renewable();
    let Some(server) = session.security.sasl.as_ref().filter(|_| is_expected) else {
        let error = call.counted(KafkaErrorCode::ILLEGAL_SASL_STATE.code());
        return call.reply_now(&SaslHandshakeResponse::default().with_error_code(error));
    };
    let enabled = server.mechanisms().into_iter();
    let response = SaslHandshakeResponse::default()
        .with_mechanisms(enabled.map(StrBytes::from_static_str).collect());
    let mechanism = request.mechanism.as_str();
    let Some(exchange) = server.start(mechanism) else {
        let name: String = mechanism.chars().take(32).collect();
        let reason = format!("the SASL mechanism {name:?} is not enabled");
        reject(&call.node, session, None, &reason);
        let response = response
            .with_error_code(call.counted(KafkaErrorCode::UNSUPPORTED_SASL_MECHANISM.code()));
        return Ok(delayed(&call.node, session, call.finish(&response)?));
    };
    if session.mechanism.get_or_init(|| mechanism.to_owned()) != mechanism {
        let reason = "the client changed its SASL mechanism during re-authentication";
        reject(&call.node, session, None, reason);
        let response =
            response.with_error_code(call.counted(KafkaErrorCode::ILLEGAL_SASL_STATE.code()));
        return Ok(delayed(&call.node, session, call.finish(&response)?));
    }
    session.exchange.replace(Some(Box::new(exchange)));
    session.phase.set(match call.header.api_version {
        0 => Phase::RawExchange,
        _ => Phase::Exchange,
    });
    call.reply_now(&response)
}
