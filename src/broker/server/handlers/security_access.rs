//! Shared code of the handlers for ACLs, SCRAM credentials and client quotas: limits, the call to
//! the controller, and the conversion of ACL fields.

use kafka_protocol::protocol::Encodable;
use ringlog_config::security::acl::{
    Acl, AclFilter, PatternFilter, PatternType, Permission, ResourceType,
};
use ringlog_controller::{
    ClusterReply, ClusterRequest, SECURITY_CHANGES_MAX, SECURITY_CHANGES_SIZE_MAX,
    SECURITY_NAME_SIZE_MAX, SecurityRequest, SecurityResult,
};
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::metadata::{MetadataRecord, SecurityRecord};
use serde_json::{Value, json};

use super::cluster_access::Rejection;
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

/// The code of ANY in each of an ACL filter's enumerations.
pub(super) const ANY: i8 = 1;

/// The pattern type that selects the patterns applying to a resource.
pub(super) const MATCH: i8 = 2;

/// The outcome of one element of a request.
pub(super) type Checked<T> = Result<T, Rejection>;

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Returns the error code and message of a response element.
pub(super) fn error_fields<T>(outcome: &Checked<T>) -> (i16, Option<StrBytes>) {
    match outcome {
        Ok(_) => (0, None),
        Err(rejection) => (rejection.code, rejection.message.clone()),
    }
}

/// Rejects a name or salt that is too long to store. `what` begins a sentence.
pub(super) fn check_size(what: &str, size: usize, error: KafkaErrorCode) -> Checked<()> {
    if size > SECURITY_NAME_SIZE_MAX {
        let message = format!("{what} must be no longer than {SECURITY_NAME_SIZE_MAX} bytes.");
        return Err(Rejection::new(error.code(), message));
    }
    Ok(())
}

/// Converts a filter from the codes of its resource type, pattern type, operation and permission,
/// and from its resource name, principal and host.
pub(super) fn acl_filter(codes: [i8; 4], names: [&Option<StrBytes>; 3]) -> Checked<AclFilter> {
    fn part<T>(code: i8, from_code: fn(i8) -> Option<T>, message: &str) -> Checked<Option<T>> {
        match (code, from_code(code)) {
            (ANY, _) => Ok(None),
            (_, None) => Err(Rejection::invalid(message)),
            (_, known) => Ok(known),
        }
    }
    let (bad_pattern, bad_entry) = ("Unknown patternFilter.", "Unknown entryFilter.");
    let [resource_type, pattern_type, operation, permission] = codes;
    let [name, principal, host] = names.map(|name| name.as_deref().map(str::to_owned));
    Ok(AclFilter {
        resource_type: part(resource_type, ResourceType::from_code, bad_pattern)?,
        pattern: match pattern_type {
            MATCH => PatternFilter::Match,
            code => part(code, PatternType::from_code, bad_pattern)?
                .map_or(PatternFilter::Any, PatternFilter::Only),
        },
        name,
        principal,
        host,
        operation: part(operation, AclOperation::from_code, bad_entry)?,
        permission: part(permission, Permission::from_code, bad_entry)?,
    })
}

/// Describes an ACL for the audit log.
pub(super) fn acl_details(acl: &Acl) -> Value {
    json!({
        "resource_type": acl.resource_type.name(),
        "pattern_type": acl.pattern_type.name(),
        "name": acl.name,
        "principal": acl.principal,
        "host": acl.host,
        "operation": acl.operation.name(),
        "permission": acl.permission.name(),
    })
}

impl Call {
    /// Authorizes a request about ACLs, which also needs an authorizer.
    pub(super) fn authorize_acl_access(&self, operation: AclOperation) -> Checked<()> {
        self.authorize_on_cluster(operation)?;
        let message = match (&self.node.authorizer, operation) {
            (Some(_), _) => return Ok(()),
            (None, AclOperation::Describe) => "No Authorizer is configured on the broker",
            (None, _) => "No Authorizer is configured.",
        };
        let error = KafkaErrorCode::SECURITY_DISABLED;
        Err(Rejection::new(error.code(), message))
    }

    /// Has the controller apply the valid changes, and returns an outcome for each change.
    pub(super) async fn change_security(
        &self,
        changes: Vec<Checked<Vec<SecurityRecord>>>,
        validate_only: bool,
    ) -> Result<Vec<Checked<Vec<Acl>>>, CloseReason> {
        let size_of = |records: &Vec<SecurityRecord>| -> usize {
            let records = records.iter().cloned().map(MetadataRecord::Security);
            records.map(|record| record.encode().len()).sum()
        };
        let request = |changes| SecurityRequest::Change {
            changes,
            validate_only,
        };
        self.ask_for_each(changes, size_of, request).await
    }

    /// Has the controller apply the valid filters, and returns the ACLs that each deleted.
    pub(super) async fn delete_acls(
        &self,
        filters: Vec<Checked<AclFilter>>,
    ) -> Result<Vec<Checked<Vec<Acl>>>, CloseReason> {
        let size_of = |filter: &AclFilter| -> usize {
            let names = [&filter.name, &filter.principal, &filter.host];
            names.into_iter().flatten().map(String::len).sum()
        };
        self.ask_for_each(filters, size_of, SecurityRequest::DeleteAcls)
            .await
    }

    async fn ask_for_each<T>(
        &self,
        elements: Vec<Checked<T>>,
        size_of: impl Fn(&T) -> usize,
        request: impl FnOnce(Vec<T>) -> SecurityRequest,
    ) -> Result<Vec<Checked<Vec<Acl>>>, CloseReason> {
        let mut valid = Vec::new();
        let slots = elements.into_iter().map(|it| it.map(|it| valid.push(it)));
        let slots: Vec<Checked<()>> = slots.collect();
        let mut results = if valid.is_empty() {
            Ok(Vec::new())
        } else if valid.len() > SECURITY_CHANGES_MAX
            || valid.iter().map(size_of).sum::<usize>() > SECURITY_CHANGES_SIZE_MAX
        {
            let message = format!(
                "Unable to perform excessively large batch operation. Send at most \
                 {SECURITY_CHANGES_MAX} changes and {SECURITY_CHANGES_SIZE_MAX} bytes at once."
            );
            Err(Rejection::new(
                KafkaErrorCode::POLICY_VIOLATION.code(),
                message,
            ))
        } else {
            self.ask_security_controller(request(valid)).await?
        }
        .map(Vec::into_iter);
        let outcomes = slots.into_iter().map(|slot| {
            slot?;
            let result = results.as_mut().map_err(|it| it.clone())?.next();
            let result = result.ok_or_else(Rejection::unexpected_reply)?;
            result.map_err(|(code, message)| Rejection::new(code, message))
        });
        let outcomes: Vec<Checked<Vec<Acl>>> = outcomes.collect();
        for rejection in outcomes.iter().filter_map(|it| it.as_ref().err()) {
            self.counted(rejection.code);
        }
        Ok(outcomes)
    }

    pub(super) async fn ask_security_controller(
        &self,
        request: SecurityRequest,
    ) -> Result<Checked<Vec<SecurityResult>>, CloseReason> {
        let request = ClusterRequest::Security(request);
        let reply = self.node.shard.control_cluster(request).await;
        Ok(match reply.ok_or(CloseReason::Stopping)? {
            Ok(ClusterReply::Security(results)) => Ok(results),
            Ok(ClusterReply::Rejected { code, message }) => Err(Rejection::new(code, message)),
            Ok(_) => Err(Rejection::unexpected_reply()),
            Err(error) => Err(error.into()),
        })
    }

    /// Takes the memory to send a listing, or returns an error that clients retry.
    pub(super) fn admit_listing<T: Encodable>(&self, response: T) -> Checked<T> {
        self.admit(response).map_err(|_| {
            let message = "The broker has no memory for this response now. Retry, or narrow the \
                request.";
            Rejection::new(KafkaErrorCode::REQUEST_TIMED_OUT.code(), message)
        })
    }
}
