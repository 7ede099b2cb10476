//! ACLs, and the decisions of Kafka's `StandardAuthorizer`.
//!
//! [`Acls`] is part of the metadata image. A check looks up the resource's name, its prefixes and
//! the wildcard, and allocates nothing.

mod address_range;
mod authorizer;
mod binding;
mod filter;
mod store;
#[cfg(test)]
mod tests;

pub(crate) use crate::types::{AclOperation, PatternType, Permission, ResourceType};
pub(crate) use address_range::AddressRange;
pub(crate) use authorizer::{Requester, StandardAuthorizer};
pub(crate) use binding::{Acl, CLUSTER_NAME};
pub(crate) use filter::{AclFilter, PatternFilter};
pub(crate) use store::Acls;
