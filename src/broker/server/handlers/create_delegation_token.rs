//! CreateDelegationToken (38), versions 1-3: creates a token that logs in as its owner (KIP-48).
//!
//! The client must have authenticated, and not with a token. From v3 it can name another owner,
//! which requires CREATE_TOKENS on that user (KIP-373). The response is UNSUPPORTED_VERSION until
//! the upgrade to 0.7.0 is finalized, and POLICY_VIOLATION beyond a limit.
//!
//! Unlike Kafka, the broker rejects an owner whose type is not `User`, because the token would log
//! in as the user of that name.

use std::sync::Arc;

use ringlog_config::security::delegation::random_token_id;
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::metadata::{DelegationToken, SecurityRecord};
use serde_json::json;

use super::cluster_access::{Outcome, Rejection};
use super::security_access::{Checked, text};
use super::token_access::{NO_TIME, change_of, principal_fields, token_details};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The bytes of all principals of one token.
const PRINCIPALS_SIZE_MAX: usize = 2048;

/// From this version on, the response names the requester.
const REQUESTER_VERSION_MIN: i16 = 3;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: CreateDelegationTokenRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let requester = call.session.principal();
        let (kind, name) = match request.owner_principal_name.clone() {
            Some(name) if !name.is_empty() => {
                let kind = request.owner_principal_type.clone();
                (kind.unwrap_or_default(), name)
            }
            _ => principal_fields(requester),
        };
        let owner = format!("{kind}:{name}");
        let checked = check(&call, &request, &kind, &owner);
        let mut response = CreateDelegationTokenResponse::default()
            .with_principal_type(kind)
            .with_principal_name(name);
        if call.header.api_version >= REQUESTER_VERSION_MIN {
            let (kind, name) = principal_fields(requester);
            response.token_requester_principal_type = kind;
            response.token_requester_principal_name = name;
        }
        if let Err(rejection) = checked {
            let response = response
                .with_error_code(call.counted(rejection.code))
                .with_issue_timestamp_ms(NO_TIME)
                .with_expiry_timestamp_ms(NO_TIME)
                .with_max_timestamp_ms(NO_TIME);
            return call.finish(&response);
        }
        let outcome = create(&call, &request, &owner).await?;
        call.audit_token(&outcome, || match &outcome {
            Ok((token, _)) => token_details(token, token.expires_at_ms),
            Err(_) => json!({ "owner": owner }),
        });
        call.finish(&match outcome {
            Ok((token, hmac)) => response
                .with_issue_timestamp_ms(token.issued_at_ms)
                .with_expiry_timestamp_ms(token.expires_at_ms)
                .with_max_timestamp_ms(token.expires_at_ms_max)
                .with_token_id(text(&token.id))
                .with_hmac(hmac.into()),
            Err(rejection) => response.with_error_code(call.counted(rejection.code)),
        })
    }))
}

fn check(
    call: &Call,
    request: &CreateDelegationTokenRequest,
    owner_type: &str,
    owner: &str,
) -> Checked<()> {
    call.check_token_request()?;
    if owner != call.session.principal()
        && !call.is_authorized(AclOperation::CreateTokens, Resource::User(owner))
    {
        return Err(KafkaErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED.into());
    }
    let renewer_types = request.renewers.iter().map(|it| it.principal_type.as_str());
    if renewer_types.chain([owner_type]).any(|kind| kind != "User") {
        return Err(KafkaErrorCode::INVALID_PRINCIPAL_TYPE.into());
    }
    Ok(())
}

/// Returns the new token and its HMAC.
async fn create(
    call: &Call,
    request: &CreateDelegationTokenRequest,
    owner: &str,
) -> Outcome<(Arc<DelegationToken>, Vec<u8>)> {
    let tokens = match call.changeable_tokens() {
        Ok(tokens) => tokens,
        Err(rejection) => return Ok(Err(rejection)),
    };
    let requester = call.session.principal();
    let renewers = request.renewers.iter();
    let renewers: Vec<String> =
        (renewers.map(|it| format!("User:{}", it.principal_name))).collect();
    let size = owner.len() + requester.len() + renewers.iter().map(String::len).sum::<usize>();
    if size > PRINCIPALS_SIZE_MAX {
        let message =
            format!("The principals of a token have at most {PRINCIPALS_SIZE_MAX} bytes.");
        let code = KafkaErrorCode::POLICY_VIOLATION.code();
        return Ok(Err(Rejection::new(code, message)));
    }
    let lifetime_ms = match request.max_lifetime_ms {
        ..=0 => tokens.lifetime_ms_max,
        wanted => wanted.min(tokens.lifetime_ms_max),
    };
    let now_ms = call.node.reactor.wall_clock();
    let token = Arc::new(DelegationToken {
        id: random_token_id(),
        owner: owner.to_owned(),
        requester: requester.to_owned(),
        renewers,
        issued_at_ms: now_ms,
        expires_at_ms: now_ms.saturating_add(lifetime_ms.min(tokens.period_ms_max)),
        expires_at_ms_max: now_ms.saturating_add(lifetime_ms),
    });
    let hmac = tokens.key.hmac(&token.id);
    let request = change_of(vec![SecurityRecord::Token(Arc::clone(&token))]);
    let created = call.change_token(request).await?;
    // The controller may have deleted the client's user, with its tokens, just before this change.
    if created.is_ok() && call.node.has_deleted_credential(&call.session) {
        let removal = change_of(vec![SecurityRecord::RemoveToken(token.id.clone())]);
        let removed = call.change_token(removal).await?;
        return Ok(removed.and(Err(
            KafkaErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.into()
        )));
    }
    Ok(created.map(|()| (token, hmac)))
}
