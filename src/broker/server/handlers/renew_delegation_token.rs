//! RenewDelegationToken (39), versions 1-2: extends a token that has not expired (KIP-48).
//!
//! Its owner and its renewers may do so, by at most `delegation.token.expiry.time.ms` from now and
//! never beyond its maximum lifetime.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use super::token_access::ExpiryChange;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: RenewDelegationTokenRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let period_ms = request.renew_period_ms;
        let change = ExpiryChange::Renew { period_ms };
        let (code, expires_at_ms) = call.change_expiry(request.hmac, change).await?;
        let response = RenewDelegationTokenResponse::default().with_error_code(code);
        call.finish(&response.with_expiry_timestamp_ms(expires_at_ms))
    }))
}
