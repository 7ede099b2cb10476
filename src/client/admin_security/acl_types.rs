//! ACL bindings and the filters that select them.

use std::fmt;

pub use super::acl_enums::{AclOperation, AclPatternType, AclPermission, AclResourceType};

/// The resources that an ACL applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct AclResource {
    pub resource_type: AclResourceType,
    pub name: String,
    pub pattern_type: AclPatternType,
}

impl AclResource {
    pub fn new(
        resource_type: AclResourceType,
        name: impl Into<String>,
        pattern_type: AclPatternType,
    ) -> AclResource {
        AclResource {
            resource_type,
            name: name.into(),
            pattern_type,
        }
    }

    /// Returns the cluster resource, whose name is always `kafka-cluster`.
    pub fn cluster() -> AclResource {
        let resource_type = AclResourceType::Cluster;
        AclResource::new(resource_type, "kafka-cluster", AclPatternType::Literal)
    }
}

/// One ACL. Bindings sort by resource, then by principal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct AclBinding {
    pub resource: AclResource,
    /// Such as `User:alice`, or `User:*` for every user.
    pub principal: String,
    /// A client's IP address, or `*` for every address.
    pub host: String,
    pub operation: AclOperation,
    pub permission: AclPermission,
}

impl AclBinding {
    /// Returns an ACL for every host.
    pub fn new(
        resource: AclResource,
        principal: impl Into<String>,
        operation: AclOperation,
        permission: AclPermission,
    ) -> AclBinding {
        AclBinding {
            resource,
            principal: principal.into(),
            host: "*".to_owned(),
            operation,
            permission,
        }
    }

    /// Returns the filter that selects only this ACL.
    pub fn to_filter(&self) -> AclFilter {
        AclFilter {
            resource_type: Some(self.resource.resource_type),
            resource_name: Some(self.resource.name.clone()),
            pattern_type: Some(self.resource.pattern_type),
            principal: Some(self.principal.clone()),
            host: Some(self.host.clone()),
            operation: Some(self.operation),
            permission: Some(self.permission),
        }
    }
}

/// Formats an ACL as `ALLOW User:alice READ on LITERAL TOPIC orders from *`.
impl fmt::Display for AclBinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AclResource {
            resource_type,
            name,
            pattern_type,
        } = &self.resource;
        write!(
            f,
            "{} {} {} on {pattern_type} {resource_type} {name} from {}",
            self.permission, self.principal, self.operation, self.host
        )
    }
}

/// Selects ACLs. A field that is `None` matches any value, so the default selects all ACLs. `*` and
/// [`AclOperation::All`] match only ACLs that have that value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AclFilter {
    pub resource_type: Option<AclResourceType>,
    pub resource_name: Option<String>,
    pub pattern_type: Option<AclPatternType>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<AclOperation>,
    pub permission: Option<AclPermission>,
}
