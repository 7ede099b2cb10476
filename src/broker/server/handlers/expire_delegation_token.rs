//! ExpireDelegationToken (40), versions 1-2: sets when a token expires, or removes it (KIP-48).
//!
//! Its owner and its renewers may do so. A negative period removes it. As in Kafka, open
//! connections keep their sessions, which end at the expiry time that they were given.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use super::token_access::ExpiryChange;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ExpireDelegationTokenRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let change = match request.expiry_time_period_ms {
            ..0 => ExpiryChange::Remove,
            period_ms => ExpiryChange::ExpireAfter { period_ms },
        };
        let (code, expires_at_ms) = call.change_expiry(request.hmac, change).await?;
        let response = ExpireDelegationTokenResponse::default().with_error_code(code);
        call.finish(&response.with_expiry_timestamp_ms(expires_at_ms))
    }))
}
