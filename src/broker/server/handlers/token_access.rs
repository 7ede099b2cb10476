//! Shared code of the delegation token handlers: who may use them, and changes of a token's expiry.

use std::sync::Arc;

use bytes::Bytes;
use ringlog_config::security::listener::ANONYMOUS;
use ringlog_controller::SecurityRequest;
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{KafkaErrorCode, Release, Timestamp};
use ringlog_state::metadata::{DelegationToken, SecurityRecord};
use serde_json::{Value, json};

use super::cluster_access::{Outcome, Rejection, code_of};
use super::security_access::{Checked, text};
use crate::server::call::Call;
use crate::server::call::authorization::Resource;
use crate::server::close_reason::CloseReason;
use crate::server::security::delegation_tokens::DelegationTokens;

/// Kafka's times in a response to a request that the broker itself rejects.
pub(super) const NO_TIME: Timestamp = -1;

/// Returns the type and the name of a principal.
pub(super) fn principal_fields(principal: &str) -> (StrBytes, StrBytes) {
    let (kind, name) = principal.split_once(':').unwrap_or((principal, ""));
    (text(kind), text(name))
}

/// Describes a token for the audit log, without its ID.
pub(super) fn token_details(token: &DelegationToken, expires_at_ms: Timestamp) -> Value {
    json!({
        "owner": token.owner,
        "renewers": token.renewers,
        "issued_at_ms": token.issued_at_ms,
        "expires_at_ms": expires_at_ms,
    })
}

/// What a request does to a token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpiryChange {
    /// A period that is not positive selects the longest one.
    Renew {
        period_ms: i64,
    },
    ExpireAfter {
        period_ms: i64,
    },
    Remove,
}

impl Call {
    /// As in Kafka, the client must have authenticated, and not with a token.
    pub(super) fn check_token_request(&self) -> Checked<()> {
        let session = &self.session;
        let is_anonymous = session.security.sasl.is_none() && session.principal() == ANONYMOUS;
        if is_anonymous || session.has_delegation_token.get() {
            return Err(KafkaErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.into());
        }
        Ok(())
    }

    pub(super) fn enabled_tokens(&self) -> Checked<&DelegationTokens> {
        let tokens = self.node.delegation_tokens.as_ref();
        tokens.ok_or_else(|| KafkaErrorCode::DELEGATION_TOKEN_AUTH_DISABLED.into())
    }

    /// As [`Call::enabled_tokens`], for a request to the controller, which may be an older one.
    pub(super) fn changeable_tokens(&self) -> Checked<&DelegationTokens> {
        let tokens = self.enabled_tokens()?;
        let image = self.node.shard.image();
        let finalized = image.check_finalized(Release::V0_7, "A delegation token");
        finalized.map_err(|it| Rejection::new(KafkaErrorCode::UNSUPPORTED_VERSION.code(), it))?;
        Ok(tokens)
    }

    /// Has the controller decide a request with one result.
    pub(super) async fn change_token(&self, request: SecurityRequest) -> Outcome<()> {
        let results = self.ask_security_controller(request).await?;
        Ok(
            results.and_then(|results| match results.into_iter().next() {
                Some(Ok(_)) => Ok(()),
                Some(Err((code, message))) => Err(Rejection::new(code, message)),
                None => Err(Rejection::unexpected_reply()),
            }),
        )
    }

    /// Records a change. The responses have no message, so only the audit log has a rejection's.
    pub(super) fn audit_token<T>(&self, outcome: &Checked<T>, details: impl FnOnce() -> Value) {
        self.audit_change(Resource::Cluster, code_of(outcome), || {
            let mut details = details();
            if let Some(reason) = outcome.as_ref().err().and_then(|it| it.message.as_deref()) {
                details["reason"] = reason.into();
            }
            details
        });
    }

    /// Changes the token with this HMAC. Returns the response's error code and expiry time.
    pub(super) async fn change_expiry(
        &self,
        hmac: Bytes,
        change: ExpiryChange,
    ) -> Result<(i16, Timestamp), CloseReason> {
        if let Err(rejection) = self.check_token_request() {
            return Ok((self.counted(rejection.code), NO_TIME));
        }
        let found = match self.changeable_tokens() {
            Ok(tokens) => self.find_token(tokens, hmac).await?.map(|it| (tokens, it)),
            Err(rejection) => Err(rejection),
        };
        let outcome = match &found {
            Ok((tokens, token)) => self.set_expiry(tokens, token, change).await?,
            Err(rejection) => Err(rejection.clone()),
        };
        self.audit_token(&outcome, || match &found {
            Ok((_, token)) => token_details(token, outcome.clone().unwrap_or(token.expires_at_ms)),
            Err(_) => json!({}),
        });
        Ok((self.counted(code_of(&outcome)), outcome.unwrap_or(0)))
    }

    async fn find_token(
        &self,
        tokens: &DelegationTokens,
        hmac: Bytes,
    ) -> Outcome<Arc<DelegationToken>> {
        let search = async || {
            let all = Arc::clone(&self.node.shard.image().security().tokens);
            let hmac = hmac.to_vec();
            let found = tokens.hash(&self.node.reactor, move |key| {
                all.values().find(|it| key.verifies(&it.id, &hmac)).cloned()
            });
            found.await
        };
        if let Some(token) = search().await {
            return Ok(Ok(token));
        }
        // Another broker may have just created it. An empty change brings this one up to date.
        if let Err(rejection) = self.change_token(change_of(Vec::new())).await? {
            return Ok(Err(rejection));
        }
        let not_found = KafkaErrorCode::DELEGATION_TOKEN_NOT_FOUND;
        Ok(search().await.ok_or_else(|| not_found.into()))
    }

    async fn set_expiry(
        &self,
        tokens: &DelegationTokens,
        token: &DelegationToken,
        change: ExpiryChange,
    ) -> Outcome<Timestamp> {
        let (id, now_ms) = (token.id.clone(), self.node.reactor.wall_clock());
        if !token.is_renewable_by(self.session.principal()) {
            let is_renewal = matches!(change, ExpiryChange::Renew { .. });
            return Ok(Err(if is_renewal && token.is_expired(now_ms) {
                KafkaErrorCode::DELEGATION_TOKEN_EXPIRED.into()
            } else {
                KafkaErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH.into()
            }));
        }
        let period_ms = match change {
            ExpiryChange::Renew { period_ms: ..=0 } => tokens.period_ms_max,
            ExpiryChange::Renew { period_ms } => period_ms.min(tokens.period_ms_max),
            ExpiryChange::ExpireAfter { period_ms } => period_ms,
            ExpiryChange::Remove => {
                let request = change_of(vec![SecurityRecord::RemoveToken(id)]);
                return Ok(self.change_token(request).await?.map(|()| now_ms));
            }
        };
        let expires_at_ms = (now_ms.saturating_add(period_ms)).min(token.expires_at_ms_max);
        let request = SecurityRequest::SetTokenExpiry {
            id,
            now_ms,
            expires_at_ms,
        };
        Ok(self.change_token(request).await?.map(|()| expires_at_ms))
    }
}

pub(super) fn change_of(records: Vec<SecurityRecord>) -> SecurityRequest {
    SecurityRequest::Change {
        changes: vec![records],
        validate_only: false,
    }
}
