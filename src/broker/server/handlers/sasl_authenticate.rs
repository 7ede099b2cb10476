//! SaslAuthenticate (36), versions 0-2: carries one token of a SASL exchange.
//!
//! From v1, the last response gives the session's lifetime: the shorter of
//! `connections.max.reauth.ms` and the validity of an OAuth or delegation token. After that time,
//! any request other than SaslHandshake closes the connection.
//!
//! A failure gets SASL_AUTHENTICATION_FAILED after `connection.failed.authentication.delay.ms`, and
//! the connection closes. If the broker itself is at fault, it only closes, so that the client
//! retries. On an authenticated connection the response is ILLEGAL_SASL_STATE.

use ringlog_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};

use crate::server::answer::ReplyFuture;
use crate::server::authentication::{delayed, step};
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

pub(super) async fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: SaslAuthenticateRequest = call.decode(body)?;
    let failure = |error: KafkaErrorCode, message: String| {
        SaslAuthenticateResponse::default()
            .with_error_code(call.counted(error.code()))
            .with_error_message(Some(StrBytes::from_string(message)))
    };
    if call.session.is_authenticated() {
        let message = "SaslAuthenticate request received after successful authentication";
        return call.reply_now(&failure(
            KafkaErrorCode::ILLEGAL_SASL_STATE,
            message.to_owned(),
        ));
    }
    match step(&call.node, &call.session, request.auth_bytes).await? {
        Ok(accepted) => {
            let token = accepted.token.unwrap_or_default();
            let mut response = SaslAuthenticateResponse::default().with_auth_bytes(token);
            if let (Some(lifetime), 1..) = (accepted.lifetime, call.header.api_version) {
                response.session_lifetime_ms = lifetime.as_millis() as i64;
            }
            call.reply_now(&response)
        }
        Err(message) => {
            let reply = call.finish(&failure(
                KafkaErrorCode::SASL_AUTHENTICATION_FAILED,
                message,
            ))?;
            Ok(delayed(&call.node, &call.session, reply))
        }
    }
}
