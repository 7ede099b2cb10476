//! DescribeUserScramCredentials (50), version 0: lists the mechanisms and iteration counts of some
//! or all users (KIP-554).
//!
//! It requires DESCRIBE on the cluster, and never returns salts or keys.

use std::collections::BTreeMap;

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult as UserResult,
};
use ringlog_protocol::messages::{
    DescribeUserScramCredentialsRequest as Request,
    DescribeUserScramCredentialsResponse as Response,
};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::metadata::SecurityState;

use super::cluster_access::bounded;
use super::security_access::{Checked, text};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: Request = call.decode(body)?;
    Ok(Box::pin(async move {
        let response = describe(&call, &request).unwrap_or_else(|rejection| {
            let results = request.users.iter().flatten().map(|_| {
                UserResult::default()
                    .with_error_code(rejection.code)
                    .with_error_message(rejection.message.clone())
            });
            Response::default()
                .with_results(results.collect())
                .with_error_code(call.counted(rejection.code))
                .with_error_message(rejection.message)
        });
        call.finish(&response)
    }))
}

fn describe(call: &Call, request: &Request) -> Checked<Response> {
    call.authorize_on_cluster(AclOperation::Describe)?;
    let image = call.node.shard.image();
    let state = image.security();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for user in request.users.iter().flatten() {
        *counts.entry(user.name.as_str()).or_default() += 1;
    }
    if counts.is_empty() {
        counts.extend(state.credentials.keys().map(|user| (&**user, 1)));
    }
    let results = counts.into_iter().map(|(user, count)| {
        let result = describe_user(state, user, count > 1);
        call.counted(result.error_code);
        result
    });
    call.admit_listing(Response::default().with_results(results.collect()))
}

fn describe_user(state: &SecurityState, user: &str, is_repeated: bool) -> UserResult {
    let result = UserResult::default().with_user(text(user));
    let (error, message) = match state.credentials.get(user) {
        _ if is_repeated => (
            KafkaErrorCode::DUPLICATE_RESOURCE,
            "Cannot describe SCRAM credentials for the same user twice in a single request",
        ),
        None => (
            KafkaErrorCode::RESOURCE_NOT_FOUND,
            "Attempt to describe a user credential that does not exist",
        ),
        Some(credentials) => {
            let infos = credentials.iter().map(|(mechanism, credential)| {
                CredentialInfo::default()
                    .with_mechanism(mechanism.code())
                    .with_iterations(credential.iterations)
            });
            return result.with_credential_infos(infos.collect());
        }
    };
    result
        .with_error_code(error.code())
        .with_error_message(Some(bounded(format!("{message}: {user}"))))
}
