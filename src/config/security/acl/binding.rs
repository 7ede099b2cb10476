//! One ACL, and the operations that it covers.

use std::fmt;

use ringlog_protocol::types::{AclOperation, PatternType, Permission, ResourceType};
use serde::{Deserialize, Serialize};

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// Stands for every resource in a literal pattern, and for every host.
pub(super) const WILDCARD: &str = "*";
pub(super) const WILDCARD_PRINCIPAL: &str = "User:*";

/// Kafka's `AclBinding`. `Acl<&str>` borrows its names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Acl<Text = String> {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: Text,
    pub principal: Text,
    pub host: Text,
    pub operation: AclOperation,
    pub permission: Permission,
}

impl Acl {
    pub fn borrowed(&self) -> Acl<&str> {
        Acl {
            resource_type: self.resource_type,
            pattern_type: self.pattern_type,
            name: &self.name,
            principal: &self.principal,
            host: &self.host,
            operation: self.operation,
            permission: self.permission,
        }
    }
}

impl Acl<&str> {
    pub fn owned(&self) -> Acl {
        Acl {
            resource_type: self.resource_type,
            pattern_type: self.pattern_type,
            name: self.name.to_owned(),
            principal: self.principal.to_owned(),
            host: self.host.to_owned(),
            operation: self.operation,
            permission: self.permission,
        }
    }

    /// Returns the bytes of the resource name, the principal and the host.
    pub fn size(&self) -> usize {
        self.name.len() + self.principal.len() + self.host.len()
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} on {} {} {:?} for {:?} from {:?}",
            self.permission.name(),
            self.operation.name(),
            self.pattern_type.name(),
            self.resource_type.name(),
            self.name,
            self.principal,
            self.host
        )
    }
}
