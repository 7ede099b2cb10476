//! Follows the source's ACLs for mirrored topics, groups and transactional IDs. The ACLs of the
//! cluster resource are never copied, so the source cannot appoint administrators here.

use std::collections::BTreeSet;
use std::ops::Bound;

use ringlog_config::security::acl::{
    Acl, AclOperation, AddressRange, PatternType, Permission, ResourceType,
};
use ringlog_controller::{MirrorStep, SECURITY_NAME_SIZE_MAX};
use ringlog_protocol::messages::DescribeAclsRequest;
use ringlog_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};

use super::round::{Problems, Round};
use super::source::{SourceError, call};

const ACLS_PER_STEP: usize = 500;

/// The code that matches every value in a filter.
const ANY: i8 = 1;

impl Round<'_> {
    /// Returns whether all ACLs are copied.
    pub(super) async fn follow_acls(&mut self) -> bool {
        let resources = self.read_acls().await;
        let Some(resources) = self.report.check(resources) else {
            return false;
        };
        let (image, name) = (self.followed.shard.image(), &self.followed.mirror.name);
        let mirrored = image.topics_of_mirror(name).map(|(topic, _)| &*topic.name);
        let listed = self.listing.topics.keys().map(String::as_str);
        let topics = mirrored
            .chain(listed.filter(|it| image.topic_by_name(it).is_none()))
            .collect();
        let mut wanted = BTreeSet::new();
        for resource in resources.iter().filter(|it| is_copied(it, &topics)) {
            for description in &resource.acls {
                let Some(acl) = convert(resource, description) else {
                    // It may deny what the others allow.
                    self.report.add_problem(format!(
                        "the source's ACL for `{}` on `{}` is not valid here; remove it there",
                        description.principal, resource.resource_name
                    ));
                    return false;
                };
                wanted.insert(acl);
            }
        }
        let removed = image
            .acls_of_mirror(name)
            .filter(|it| !wanted.contains(*it));
        let added = wanted.iter().filter(|it| !image.acls().contains(it));
        let mut changes: Vec<_> = removed.map(|it| (it.clone(), false)).collect();
        changes.extend(added.map(|it| (it.clone(), true)));
        // Changes that restrict access come first.
        changes.sort_by_key(|(acl, is_added)| (acl.permission == Permission::Allow) == *is_added);
        for changes in changes.chunks(ACLS_PER_STEP) {
            if let Err(error) = self
                .followed
                .submit(MirrorStep::Acls(changes.to_vec()))
                .await
            {
                self.report
                    .add_problem(format!("cannot store ACLs: {error}"));
                return false;
            }
        }
        true
    }

    async fn read_acls(&self) -> Result<Vec<DescribeAclsResource>, SourceError> {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let connection = self.source.connection(self.node).await?;
        let response = call(&connection, i16::MAX, &request).await?;
        SourceError::check(response.error_code, || "DescribeAcls".into())?;
        Ok(response.resources)
    }
}

fn is_copied(resource: &DescribeAclsResource, topics: &BTreeSet<&str>) -> bool {
    let name = resource.resource_name.as_str();
    match ResourceType::from_code(resource.resource_type) {
        Some(ResourceType::Topic) if resource.pattern_type == PatternType::Prefixed.code() => {
            let mut later = topics.range::<str, _>((Bound::Included(name), Bound::Unbounded));
            later.next().is_some_and(|topic| topic.starts_with(name))
        }
        Some(ResourceType::Topic) => name == "*" || topics.contains(name),
        Some(ResourceType::Group | ResourceType::TransactionalId) => true,
        _ => false,
    }
}

fn convert(resource: &DescribeAclsResource, description: &AclDescription) -> Option<Acl> {
    let acl = Acl {
        resource_type: ResourceType::from_code(resource.resource_type)?,
        pattern_type: PatternType::from_code(resource.pattern_type)?,
        name: resource.resource_name.to_string(),
        principal: description.principal.to_string(),
        host: description.host.to_string(),
        operation: AclOperation::from_code(description.operation)?,
        permission: Permission::from_code(description.permission_type)?,
    };
    let sizes = [acl.name.len(), acl.principal.len(), acl.host.len()];
    let is_valid = sizes
        .iter()
        .all(|size| (1..=SECURITY_NAME_SIZE_MAX).contains(size))
        && acl.principal.contains(':')
        && AddressRange::parse(&acl.host).is_none_or(|range| range.is_ok());
    is_valid.then_some(acl)
}
