//! DeleteAcls (31), versions 1-3: removes the ACLs that match filters, and returns them.
//!
//! It requires ALTER on the cluster. A broker without an authorizer returns SECURITY_DISABLED. The
//! response is sent once the removal is durable and this broker enforces it. A filter that would
//! take the request beyond 10,000 ACLs gets POLICY_VIOLATION and removes nothing.

use ringlog_config::security::acl::Acl;
use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use ringlog_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use serde_json::json;

use super::security_access::{acl_details, acl_filter, error_fields, text};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DeleteAclsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let authorized = call.authorize_acl_access(AclOperation::Alter);
        let filters = request.filters.iter().map(|it| {
            authorized.clone()?;
            let codes = [
                it.resource_type_filter,
                it.pattern_type_filter,
                it.operation,
                it.permission_type,
            ];
            let names = [
                &it.resource_name_filter,
                &it.principal_filter,
                &it.host_filter,
            ];
            acl_filter(codes, names)
        });
        let outcomes = call.delete_acls(filters.collect()).await?;
        let pairs = request.filters.iter().zip(outcomes);
        let results = pairs.map(|(filter, outcome)| {
            let (code, message) = error_fields(&outcome);
            if code != 0 {
                call.audit_change(Resource::Cluster, code, || {
                    let name = filter.resource_name_filter.as_deref();
                    json!({ "name": name, "principal": filter.principal_filter.as_deref() })
                });
            }
            let deleted = outcome.unwrap_or_default();
            for acl in &deleted {
                call.audit_change(Resource::Cluster, 0, || acl_details(acl));
            }
            DeleteAclsFilterResult::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_matching_acls(deleted.iter().map(matching).collect())
        });
        call.finish(&DeleteAclsResponse::default().with_filter_results(results.collect()))
    }))
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type.code())
        .with_resource_name(text(&acl.name))
        .with_pattern_type(acl.pattern_type.code())
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}
