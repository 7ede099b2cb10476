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

pub use ringlog_protocol::types::{AclOperation, PatternType, Permission, ResourceType};

pub use address_range::AddressRange;
pub use authorizer::{Requester, StandardAuthorizer};
pub use binding::{Acl, CLUSTER_NAME};
pub use filter::{AclFilter, PatternFilter};
pub use store::Acls;
