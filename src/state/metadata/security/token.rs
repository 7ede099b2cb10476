//! A delegation token (KIP-48), without its secret.

use ringlog_protocol::types::Timestamp;

/// Principals have their type, as in `User:alice`. Only `expires_at_ms` ever changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DelegationToken {
    pub id: String,
    /// The principal as which the token logs in.
    pub owner: String,
    /// The principal that has created it.
    pub requester: String,
    pub renewers: Vec<String>,
    pub issued_at_ms: Timestamp,
    pub expires_at_ms: Timestamp,
    /// No renewal extends it beyond this time.
    pub expires_at_ms_max: Timestamp,
}

impl DelegationToken {
    pub fn is_expired(&self, now_ms: Timestamp) -> bool {
        self.expires_at_ms < now_ms
    }

    /// Returns whether `principal` may renew and expire the token.
    pub fn is_renewable_by(&self, principal: &str) -> bool {
        self.owner == principal || self.renewers.iter().any(|it| it == principal)
    }

    /// Returns whether `principal` is its owner, its requester or a renewer.
    pub fn involves(&self, principal: &str) -> bool {
        self.requester == principal || self.is_renewable_by(principal)
    }
}
