//! DescribeDelegationToken (41), versions 1-3: lists tokens with their HMACs (KIP-48).
//!
//! A client sees the tokens of which it is the owner, the requester or a renewer, and those with
//! DESCRIBE on the token or DESCRIBE_TOKENS on its owner (KIP-373). A list of principals selects
//! the tokens that involve one of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_config::security::delegation::TokenKey;
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use ringlog_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use ringlog_state::metadata::DelegationToken;

use super::security_access::{Checked, text};
use super::token_access::principal_fields;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// From this version on, the response names each token's requester.
const REQUESTER_VERSION_MIN: i16 = 3;

/// The tokens that are authorized before other tasks may run.
const TOKENS_PER_STEP: usize = 256;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeDelegationTokenRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let response = list(&call, &request).await.unwrap_or_else(|rejection| {
            DescribeDelegationTokenResponse::default().with_error_code(call.counted(rejection.code))
        });
        call.finish(&response)
    }))
}

async fn list(
    call: &Call,
    request: &DescribeDelegationTokenRequest,
) -> Checked<DescribeDelegationTokenResponse> {
    call.check_token_request()?;
    let tokens = call.enabled_tokens()?;
    let wanted: Option<BTreeSet<String>> = request.owners.as_ref().map(|owners| {
        let owners = owners.iter();
        (owners.map(|it| format!("{}:{}", it.principal_type, it.principal_name))).collect()
    });
    let all = Arc::clone(&call.node.shard.image().security().tokens);
    let mut visible = Vec::new();
    for (token, number) in all.values().zip(1..) {
        let mut involved = token
            .renewers
            .iter()
            .chain([&token.owner, &token.requester]);
        let is_wanted = (wanted.as_ref()).is_none_or(|set| involved.any(|it| set.contains(it)));
        if is_wanted && may_describe(call, token) {
            visible.push(Arc::clone(token));
        }
        if number % TOKENS_PER_STEP == 0 {
            call.node.reactor.yield_now().await;
        }
    }
    let version = call.header.api_version;
    let described = tokens.hash(&call.node.reactor, move |key| {
        let described = visible.iter().map(|token| describe(token, &key, version));
        described.collect()
    });
    call.admit_listing(DescribeDelegationTokenResponse::default().with_tokens(described.await))
}

fn may_describe(call: &Call, token: &DelegationToken) -> bool {
    token.involves(call.session.principal())
        || call.is_permitted(AclOperation::Describe, Resource::DelegationToken(&token.id))
        || call.is_permitted(AclOperation::DescribeTokens, Resource::User(&token.owner))
}

fn describe(token: &DelegationToken, key: &TokenKey, version: i16) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|renewer| {
        let (kind, name) = principal_fields(renewer);
        DescribedDelegationTokenRenewer::default()
            .with_principal_type(kind)
            .with_principal_name(name)
    });
    let (kind, name) = principal_fields(&token.owner);
    let described = DescribedDelegationToken::default()
        .with_principal_type(kind)
        .with_principal_name(name)
        .with_issue_timestamp(token.issued_at_ms)
        .with_expiry_timestamp(token.expires_at_ms)
        .with_max_timestamp(token.expires_at_ms_max)
        .with_token_id(text(&token.id))
        .with_hmac(key.hmac(&token.id).into())
        .with_renewers(renewers.collect());
    if version < REQUESTER_VERSION_MIN {
        return described;
    }
    let (kind, name) = principal_fields(&token.requester);
    described
        .with_token_requester_principal_type(kind)
        .with_token_requester_principal_name(name)
}
