//! One ACL, and the operations that it covers.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::{AclOperation, PatternType, Permission, ResourceType};

/// The name of the only resource of type [`ResourceType::Cluster`].
pub(crate) const CLUSTER_NAME: &str = "kafka-cluster";

/// Stands for every resource in a literal pattern, and for every host.
pub(super) const WILDCARD: &str = "*";
pub(super) const WILDCARD_PRINCIPAL: &str = "User:*";

impl AclOperation {
    /// Returns whether an ACL for this operation names `requested`.
    pub(super) fn includes(self, requested: AclOperation) -> bool {
        self == requested || self == AclOperation::All
    }

    /// Returns whether allowing this operation also allows `requested`. A denial implies nothing.
    pub(super) fn implies(self, requested: AclOperation) -> bool {
        use AclOperation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        matches!(
            (self, requested),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        )
    }
}

/// Kafka's `AclBinding`. `Acl<&str>` borrows its names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Acl<Text = String> {
    pub(crate) resource_type: ResourceType,
    pub(crate) pattern_type: PatternType,
    pub(crate) name: Text,
    pub(crate) principal: Text,
    pub(crate) host: Text,
    pub(crate) operation: AclOperation,
    pub(crate) permission: Permission,
}

impl Acl {
    pub(crate) fn borrowed(&self) -> Acl<&str> {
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
    pub(crate) fn owned(&self) -> Acl {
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
    pub(crate) fn size(&self) -> usize {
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
