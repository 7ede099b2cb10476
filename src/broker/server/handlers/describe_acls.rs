//! DescribeAcls (29), versions 1-3: lists the ACLs that match a filter.
//!
//! It requires DESCRIBE on the cluster. A broker without an authorizer returns SECURITY_DISABLED.
//! A filter with an unknown code matches nothing.

use ringlog_config::security::acl::Acl;
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use ringlog_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};

use super::security_access::{Checked, acl_filter, text};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeAclsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let response = describe(&call, &request).unwrap_or_else(|rejection| {
            DescribeAclsResponse::default()
                .with_error_code(call.counted(rejection.code))
                .with_error_message(rejection.message)
        });
        call.finish(&response)
    }))
}

fn describe(call: &Call, request: &DescribeAclsRequest) -> Checked<DescribeAclsResponse> {
    call.authorize_acl_access(AclOperation::Describe)?;
    let codes = [
        request.resource_type_filter,
        request.pattern_type_filter,
        request.operation,
        request.permission_type,
    ];
    let names = [
        &request.resource_name_filter,
        &request.principal_filter,
        &request.host_filter,
    ];
    let Ok(filter) = acl_filter(codes, names) else {
        return Ok(DescribeAclsResponse::default());
    };
    let image = call.node.shard.image();
    let candidates = image.acls().candidates(&filter);
    let acls: Vec<_> = candidates.filter(|acl| filter.matches(acl)).collect();
    let patterns = acls.chunk_by(|a, b| {
        (a.resource_type, a.pattern_type, a.name) == (b.resource_type, b.pattern_type, b.name)
    });
    let resources = patterns.map(resource).collect();
    call.admit_listing(DescribeAclsResponse::default().with_resources(resources))
}

/// Converts the ACLs of one pattern.
fn resource(acls: &[Acl<&str>]) -> DescribeAclsResource {
    let entries = acls.iter().map(|acl| {
        AclDescription::default()
            .with_principal(text(acl.principal))
            .with_host(text(acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    DescribeAclsResource::default()
        .with_resource_type(acls[0].resource_type.code())
        .with_resource_name(text(acls[0].name))
        .with_pattern_type(acls[0].pattern_type.code())
        .with_acls(entries.collect())
}
