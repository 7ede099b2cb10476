//! CreateAcls (30), versions 1-3: adds ACLs. Adding one that exists succeeds.
//!
//! It requires ALTER on the cluster. A broker without an authorizer returns SECURITY_DISABLED. The
//! response is sent once the ACLs are durable and this broker enforces them. An ACL with an unknown
//! code or ANY gets INVALID_REQUEST, where Kafka may fail the whole request. Exceeding a
//! limit on the number of ACLs gets POLICY_VIOLATION. A host with a `/` must be an address range
//! (KIP-1276), which gets UNSUPPORTED_VERSION until an upgrade is finalized. Unlike in Kafka, a
//! DENY ACL with a host name gets INVALID_REQUEST, because it matches no client.

use std::net::IpAddr;

use ringlog_config::security::acl::{
    Acl, AddressRange, CLUSTER_NAME, PatternType, Permission, ResourceType,
};
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::create_acls_request::AclCreation;
use ringlog_protocol::messages::create_acls_response::AclCreationResult;
use ringlog_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use ringlog_protocol::types::{KafkaErrorCode, Release};
use ringlog_state::metadata::SecurityRecord;
use serde_json::Value;

use super::cluster_access::Rejection;
use super::security_access::{ANY, Checked, MATCH, acl_details, check_size, error_fields};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: CreateAclsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let authorized = call.authorize_acl_access(AclOperation::Alter);
        let changes = request.creations.iter().map(|creation| {
            authorized.clone()?;
            let acl = validate(creation)?;
            if AddressRange::parse(&acl.host).is_some() {
                call.require_finalized(Release::V0_3, "An address range")?;
            }
            Ok(vec![SecurityRecord::AddAcl(acl)])
        });
        let outcomes = call.change_security(changes.collect(), false).await?;
        let pairs = request.creations.iter().zip(&outcomes);
        let results = pairs.map(|(creation, outcome)| {
            let (code, message) = error_fields(outcome);
            call.audit_change(Resource::Cluster, code, || {
                validate(creation).map_or(Value::Null, |acl| acl_details(&acl))
            });
            AclCreationResult::default()
                .with_error_code(code)
                .with_error_message(message)
        });
        call.finish(&CreateAclsResponse::default().with_results(results.collect()))
    }))
}

fn validate(creation: &AclCreation) -> Checked<Acl> {
    let (name, principal) = (creation.resource_name.as_str(), creation.principal.as_str());
    if creation.resource_type == ResourceType::Cluster.code() && name != CLUSTER_NAME {
        let message = format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}");
        return Err(Rejection::invalid(message));
    }
    if name.is_empty() {
        return Err(Rejection::invalid("Invalid empty resource name"));
    }
    let sizes = [
        ("A resource name", name.len()),
        ("A principal", principal.len()),
        ("A host", creation.host.len()),
    ];
    for (what, size) in sizes {
        check_size(what, size, KafkaErrorCode::INVALID_REQUEST)?;
    }
    let (pattern_type, permission) = (creation.resource_pattern_type, creation.permission_type);
    let acl = Acl {
        resource_type: known(
            "resourceType",
            creation.resource_type,
            ResourceType::from_code,
        )?,
        pattern_type: known("patternType", pattern_type, PatternType::from_code)?,
        name: name.to_owned(),
        principal: principal.to_owned(),
        host: creation.host.to_string(),
        operation: known("operation", creation.operation, AclOperation::from_code)?,
        permission: known("permissionType", permission, Permission::from_code)?,
    };
    if !principal.contains(':') {
        return Err(Rejection::invalid(format!(
            "Could not parse principal from `{principal}` (no colon is present separating the \
             principal type from the principal name)"
        )));
    }
    if acl.host.is_empty() {
        return Err(Rejection::invalid(
            "The host is empty. Use * for all hosts.",
        ));
    }
    match AddressRange::parse(&acl.host) {
        Some(Err(reason)) => {
            let message = format!("Invalid CIDR notation '{}': {reason}", acl.host);
            Err(Rejection::invalid(message))
        }
        None if acl.permission == Permission::Deny && is_host_name(&acl.host) => {
            Err(Rejection::invalid(format!(
                "The ACL would deny nothing, because host names such as '{}' are not resolved. Use \
                 an IP address or a range.",
                acl.host
            )))
        }
        _ => Ok(acl),
    }
}

fn is_host_name(host: &str) -> bool {
    host != "*" && host.parse::<IpAddr>().is_err()
}

fn known<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Checked<T> {
    from_code(code).ok_or_else(|| {
        let name = match code {
            ANY => "ANY",
            MATCH => "MATCH",
            _ => "UNKNOWN",
        };
        Rejection::invalid(format!("Invalid {field} {name}"))
    })
}
