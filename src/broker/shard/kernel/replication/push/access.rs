//! A lane lasts only as long as the fetch that led to it would still be authorized.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ringlog_config::security::acl::{Acls, StandardAuthorizer};
use ringlog_protocol::types::Monotonic;

/// The identity of a follower's connection, or of a leader's stream.
pub(crate) struct FollowerAccess {
    pub(crate) authorizer: Option<Arc<StandardAuthorizer>>,
    pub(crate) principal: String,
    pub(crate) ip: IpAddr,
    /// The end of its SASL session.
    pub(crate) expires_at: Option<Monotonic>,
}

impl FollowerAccess {
    pub(super) fn has_expired(&self, now: Monotonic) -> bool {
        self.expires_at.is_some_and(|at| now > at)
    }

    pub(super) fn is_denied(&self, acls: &Acls) -> bool {
        let authorizer = self.authorizer.as_ref();
        authorizer.is_some_and(|it| !it.allows_cluster_action(acls, &self.principal, self.ip))
    }
}

/// A node has only one authorizer.
impl PartialEq for FollowerAccess {
    fn eq(&self, other: &FollowerAccess) -> bool {
        (&self.principal, self.ip, self.expires_at)
            == (&other.principal, other.ip, other.expires_at)
    }
}

impl fmt::Debug for FollowerAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.principal, self.ip)
    }
}
