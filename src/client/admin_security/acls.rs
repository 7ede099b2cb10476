//! CreateAcls, DescribeAcls and DeleteAcls.

use ringlog_protocol::messages::create_acls_request::AclCreation;
use ringlog_protocol::messages::delete_acls_request::DeleteAclsFilter;
use ringlog_protocol::messages::delete_acls_response::DeleteAclsMatchingAcl;
use ringlog_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::acl_types::{
    AclBinding, AclFilter, AclOperation, AclPatternType, AclPermission, AclResource,
    AclResourceType,
};
use super::{SecurityAdminError, check, omitted, wire};
use crate::admin::{Admin, check_controller};

/// The wire code that matches any value in a filter.
const ANY: i8 = 1;

/// ACLs or filters per request. Kafka's controller accepts at most 10,000 changes at once.
const BATCH_SIZE_MAX: usize = 1000;

impl Admin {
    /// Creates ACLs, and returns one result for each, in order. Creating an existing ACL succeeds.
    ///
    /// Up to 1,000 ACLs go into one request, so after an error earlier ACLs may exist.
    pub async fn create_acls(
        &self,
        acls: &[AclBinding],
    ) -> Result<Vec<Result<(), SecurityAdminError>>, SecurityAdminError> {
        let mut results = Vec::with_capacity(acls.len());
        for batch in acls.chunks(BATCH_SIZE_MAX) {
            let creations = batch.iter().map(creation).collect();
            let request = &CreateAclsRequest::default().with_creations(creations);
            let response = self
                .read(|| async move {
                    let response = self.call_controller(request).await?;
                    let codes = response.results.iter().map(|result| result.error_code);
                    check_controller("CreateAcls request", codes)?;
                    Ok(response)
                })
                .await?;
            if response.results.len() != batch.len() {
                return Err(omitted("CreateAcls request"));
            }
            for (acl, result) in batch.iter().zip(response.results) {
                let (code, message) = (result.error_code, &result.error_message);
                let subject = || format!("ACL `{acl}`");
                match check(code, message, AclOperation::Alter, subject) {
                    Err(
                        error @ (SecurityAdminError::NoAuthorizer
                        | SecurityAdminError::NotAuthorized(_)),
                    ) => return Err(error),
                    result => results.push(result),
                }
            }
        }
        Ok(results)
    }

    /// Returns the ACLs that match `filter`, sorted.
    pub async fn describe_acls(
        &self,
        filter: &AclFilter,
    ) -> Result<Vec<AclBinding>, SecurityAdminError> {
        let filter = wire_filter(filter);
        let request = &DescribeAclsRequest::default()
            .with_resource_type_filter(filter.resource_type_filter)
            .with_resource_name_filter(filter.resource_name_filter)
            .with_pattern_type_filter(filter.pattern_type_filter)
            .with_principal_filter(filter.principal_filter)
            .with_host_filter(filter.host_filter)
            .with_operation(filter.operation)
            .with_permission_type(filter.permission_type);
        let response = self.read(|| self.call_controller(request)).await?;
        let (code, message) = (response.error_code, &response.error_message);
        let subject = || "DescribeAcls request".to_owned();
        check(code, message, AclOperation::Describe, subject)?;
        let mut acls = Vec::new();
        for described in response.resources {
            let resource = AclResource::new(
                AclResourceType::from_code(described.resource_type),
                described.resource_name.as_str(),
                AclPatternType::from_code(described.pattern_type),
            );
            acls.extend(described.acls.iter().map(|acl| AclBinding {
                resource: resource.clone(),
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: AclOperation::from_code(acl.operation),
                permission: AclPermission::from_code(acl.permission_type),
            }));
        }
        acls.sort();
        Ok(acls)
    }

    /// Deletes every ACL that matches one of the filters, and returns the deleted ACLs, sorted.
    ///
    /// The first failure is returned as the error; other filters may have taken effect.
    pub async fn delete_acls(
        &self,
        filters: &[AclFilter],
    ) -> Result<Vec<AclBinding>, SecurityAdminError> {
        let subject = || "DeleteAcls request".to_owned();
        let mut deleted = Vec::new();
        for batch in filters.chunks(BATCH_SIZE_MAX) {
            let filters = batch.iter().map(wire_filter).collect();
            let request = &DeleteAclsRequest::default().with_filters(filters);
            let response = self
                .change(|| async move {
                    let response = self.call_controller(request).await?;
                    let results = response.filter_results.iter();
                    check_controller("DeleteAcls request", results.map(|it| it.error_code))?;
                    Ok(response)
                })
                .await?;
            if response.filter_results.len() != batch.len() {
                return Err(omitted("DeleteAcls request"));
            }
            for result in response.filter_results {
                let (code, message) = (result.error_code, &result.error_message);
                check(code, message, AclOperation::Alter, subject)?;
                for acl in &result.matching_acls {
                    let (code, message) = (acl.error_code, &acl.error_message);
                    check(code, message, AclOperation::Alter, subject)?;
                    deleted.push(deleted_binding(acl));
                }
            }
        }
        deleted.sort();
        deleted.dedup();
        Ok(deleted)
    }
}

fn creation(acl: &AclBinding) -> AclCreation {
    AclCreation::default()
        .with_resource_type(acl.resource.resource_type.code())
        .with_resource_name(wire(&acl.resource.name))
        .with_resource_pattern_type(acl.resource.pattern_type.code())
        .with_principal(wire(&acl.principal))
        .with_host(wire(&acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}

fn wire_filter(filter: &AclFilter) -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_resource_type_filter(filter.resource_type.map_or(ANY, AclResourceType::code))
        .with_resource_name_filter(filter.resource_name.as_deref().map(wire))
        .with_pattern_type_filter(filter.pattern_type.map_or(ANY, AclPatternType::code))
        .with_principal_filter(filter.principal.as_deref().map(wire))
        .with_host_filter(filter.host.as_deref().map(wire))
        .with_operation(filter.operation.map_or(ANY, AclOperation::code))
        .with_permission_type(filter.permission.map_or(ANY, AclPermission::code))
}

fn deleted_binding(acl: &DeleteAclsMatchingAcl) -> AclBinding {
    AclBinding {
        resource: AclResource::new(
            AclResourceType::from_code(acl.resource_type),
            acl.resource_name.as_str(),
            AclPatternType::from_code(acl.pattern_type),
        ),
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: AclOperation::from_code(acl.operation),
        permission: AclPermission::from_code(acl.permission_type),
    }
}
