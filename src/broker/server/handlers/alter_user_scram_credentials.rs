//! AlterUserScramCredentials (51), version 0: sets and deletes SCRAM credentials (KIP-554).
//!
//! It requires ALTER on the cluster. As in Kafka, a request may name each user once, and a
//! credential has 4,096 to 16,384 iterations. The broker stores keys derived from the salted
//! password.
//!
//! Unlike in Kafka, deleting a credential closes its connections, and deleting a user's last one
//! removes the user's delegation tokens. Deleting a credential with which brokers log in to each
//! other gets POLICY_VIOLATION.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ringlog_config::security::listener::inter_broker_credential;
use ringlog_config::security::scram::{
    ITERATIONS_MAX, ITERATIONS_MIN, ScramCredential, ScramMechanism,
};
use ringlog_controller::Controller;
use ringlog_protocol::messages::alter_user_scram_credentials_request as request;
use ringlog_protocol::messages::alter_user_scram_credentials_response as response;
use ringlog_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::metadata::SecurityRecord;
use serde_json::json;

use super::cluster_access::Rejection;
use super::security_access::{Checked, check_size, error_fields};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The first change that a request has for a user.
struct Change<'a> {
    mechanism: i8,
    /// `None` for a deletion.
    upsertion: Option<&'a request::ScramCredentialUpsertion>,
    is_repeated: bool,
}

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: AlterUserScramCredentialsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let authorized = call.authorize_on_cluster(AclOperation::Alter);
        let changes = by_user(&request);
        // The active controller may not know this broker's credential.
        let own = inter_broker_credential(&call.node.config);
        let records = changes.iter().map(|(user, change)| {
            authorized.clone()?;
            let records = vec![validate(user, change)?];
            Controller::check_broker_credentials(&records, own.as_slice())
                .map_err(|(code, message)| Rejection::new(code, message))?;
            Ok(records)
        });
        let outcomes = call.change_security(records.collect(), false).await?;
        let pairs = changes.iter().zip(&outcomes);
        let results = pairs.map(|((&user, change), outcome)| {
            let (code, message) = error_fields(outcome);
            call.audit_change(Resource::Cluster, code, || {
                json!({
                    "user": user.as_str(),
                    "mechanism": ScramMechanism::from_code(change.mechanism).map(|it| it.name()),
                    "action": change.upsertion.map_or("delete", |_| "set"),
                })
            });
            response::AlterUserScramCredentialsResult::default()
                .with_user(user.clone())
                .with_error_code(code)
                .with_error_message(message)
        });
        call.finish(&AlterUserScramCredentialsResponse::default().with_results(results.collect()))
    }))
}

fn by_user(request: &AlterUserScramCredentialsRequest) -> BTreeMap<&StrBytes, Change<'_>> {
    let deletions = (request.deletions.iter()).map(|it| (&it.name, it.mechanism, None));
    let upsertions = (request.upsertions.iter()).map(|it| (&it.name, it.mechanism, Some(it)));
    let mut changes = BTreeMap::new();
    for (user, mechanism, upsertion) in deletions.chain(upsertions) {
        match changes.entry(user) {
            Entry::Vacant(entry) => {
                entry.insert(Change {
                    mechanism,
                    upsertion,
                    is_repeated: false,
                });
            }
            Entry::Occupied(entry) => entry.into_mut().is_repeated = true,
        }
    }
    changes
}

fn unacceptable(message: &str) -> Rejection {
    Rejection::new(KafkaErrorCode::UNACCEPTABLE_CREDENTIAL.code(), message)
}

fn validate(user: &str, change: &Change<'_>) -> Checked<SecurityRecord> {
    if user.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    let mechanism = ScramMechanism::from_code(change.mechanism).ok_or_else(|| {
        Rejection::new(
            KafkaErrorCode::UNSUPPORTED_SASL_MECHANISM.code(),
            "Unknown SCRAM mechanism",
        )
    })?;
    let credential = change.upsertion.map(|it| derive(mechanism, it));
    let credential = credential.transpose()?;
    if change.is_repeated {
        let message = "A user credential cannot be altered twice in the same request";
        return Err(Rejection::new(
            KafkaErrorCode::DUPLICATE_RESOURCE.code(),
            message,
        ));
    }
    Ok(SecurityRecord::Credential {
        user: user.to_owned(),
        mechanism,
        credential,
    })
}

fn derive(
    mechanism: ScramMechanism,
    given: &request::ScramCredentialUpsertion,
) -> Checked<ScramCredential> {
    check_size(
        "A user name",
        given.name.len(),
        KafkaErrorCode::UNACCEPTABLE_CREDENTIAL,
    )?;
    check_size(
        "A salt",
        given.salt.len(),
        KafkaErrorCode::UNACCEPTABLE_CREDENTIAL,
    )?;
    if given.iterations < ITERATIONS_MIN {
        return Err(unacceptable("Too few iterations"));
    }
    if given.iterations > ITERATIONS_MAX {
        return Err(unacceptable("Too many iterations"));
    }
    if given.salted_password.is_empty() {
        return Err(unacceptable("The salted password must not be empty."));
    }
    Ok(ScramCredential::from_salted_password(
        mechanism,
        &given.salted_password,
        &given.salt,
        given.iterations,
    ))
}
