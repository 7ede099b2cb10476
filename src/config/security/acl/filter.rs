//! The filters of DescribeAcls and DeleteAcls.

use ringlog_protocol::types::{AclOperation, PatternType, Permission, ResourceType};
use serde::{Deserialize, Serialize};

use super::binding::{Acl, WILDCARD};

/// How a filter selects patterns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum PatternFilter {
    /// Patterns of either type that have the filter's name.
    #[default]
    Any,
    /// Patterns that apply to a resource with the filter's name.
    Match,
    Only(PatternType),
}

/// Kafka's `AclBindingFilter`. `None` selects every value. A wildcard principal or host selects
/// only the ACLs that have that wildcard.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub pattern: PatternFilter,
    pub name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<AclOperation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    pub fn matches(&self, acl: &Acl<&str>) -> bool {
        self.resource_type.is_none_or(|it| it == acl.resource_type)
            && self.operation.is_none_or(|it| it == acl.operation)
            && self.permission.is_none_or(|it| it == acl.permission)
            && self.matches_pattern(acl)
            && (self.principal.as_deref()).is_none_or(|it| it == acl.principal)
            && self.host.as_deref().is_none_or(|it| it == acl.host)
    }

    fn matches_pattern(&self, acl: &Acl<&str>) -> bool {
        if matches!(self.pattern, PatternFilter::Only(only) if only != acl.pattern_type) {
            return false;
        }
        let Some(name) = &self.name else {
            return true;
        };
        match (self.pattern, acl.pattern_type) {
            (PatternFilter::Match, PatternType::Prefixed) => name.starts_with(acl.name),
            (PatternFilter::Match, PatternType::Literal) if acl.name == WILDCARD => true,
            _ => name == acl.name,
        }
    }
}
