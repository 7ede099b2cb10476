//! Decides requests by ACLs.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ringlog_protocol::types::{AclOperation, PatternType, Permission, ResourceType};

use super::binding::{CLUSTER_NAME, WILDCARD, WILDCARD_PRINCIPAL};
use super::store::{Acls, Rule, Rules};
use crate::AuthorizerConfig;

/// The resource that Kafka's `authorizeByResourceType` tries first. That check admits super users,
/// wildcard ACLs and `allow.everyone.if.no.acl.found`.
pub(super) const PROBE_NAME: &str = "hardcode";

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// In Kafka's notation, such as `User:alice`.
    pub principal: &'a str,
    pub ip: IpAddr,
}

impl Requester<'_> {
    /// Returns the rules of one pattern that apply to this principal and address.
    fn own(self, rules: &Rules) -> impl Iterator<Item = &Rule> {
        let lists = [rules.get(self.principal), rules.get(WILDCARD_PRINCIPAL)];
        let ip = self.ip.to_canonical();
        let rules = lists.into_iter().flatten().flatten();
        rules.filter(move |rule| rule.applies_to(ip))
    }
}

/// Kafka's `StandardAuthorizer`. The ACLs are an argument, because they change with the metadata.
#[derive(Debug)]
pub struct StandardAuthorizer {
    super_users: BTreeSet<String>,
    allows_if_no_acl: bool,
}

impl StandardAuthorizer {
    pub fn new(config: AuthorizerConfig) -> StandardAuthorizer {
        StandardAuthorizer {
            super_users: config.super_users.into_iter().collect(),
            allows_if_no_acl: config.allow_if_no_acl,
        }
    }

    pub fn is_super_user(&self, principal: &str) -> bool {
        self.super_users.contains(principal)
    }

    /// Returns whether a principal may act as a node of the cluster.
    pub fn allows_cluster_action(&self, acls: &Acls, principal: &str, ip: IpAddr) -> bool {
        let (operation, resource_type) = (AclOperation::ClusterAction, ResourceType::Cluster);
        let requester = Requester { principal, ip };
        self.allows(acls, requester, operation, resource_type, CLUSTER_NAME)
    }

    /// Decides one operation on one resource. Any denial outweighs every permission.
    pub fn allows(
        &self,
        acls: &Acls,
        requester: Requester<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        if self.is_super_user(requester.principal) {
            return true;
        }
        let (mut has_acls, mut is_allowed) = (false, false);
        for rules in acls.applying(resource_type, name) {
            has_acls = true;
            for rule in requester.own(rules) {
                let is_named = rule.operation.includes(operation);
                match rule.permission {
                    Permission::Deny if is_named => return false,
                    Permission::Deny => {}
                    Permission::Allow => {
                        is_allowed |= is_named || rule.operation.implies(operation);
                    }
                }
            }
        }
        is_allowed || (!has_acls && self.allows_if_no_acl)
    }

    /// Returns whether the operation is allowed on at least one resource of a type, existing or
    /// not (Kafka's `authorizeByResourceType`). It may visit every pattern of the type.
    pub fn allows_on_any(
        &self,
        acls: &Acls,
        requester: Requester<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> bool {
        if self.allows(acls, requester, operation, resource_type, PROBE_NAME) {
            return true;
        }
        let has = |rules: &Rules, permission: Permission| {
            let mut own = requester.own(rules);
            own.any(|rule| rule.permission == permission && rule.operation.includes(operation))
        };
        let is_denied = |rules: &Rules| has(rules, Permission::Deny);
        if let Some(rules) = (acls.patterns(resource_type, PatternType::Literal)).get(WILDCARD) {
            if is_denied(rules) {
                return false;
            }
            if has(rules, Permission::Allow) {
                return true;
            }
        }
        PatternType::VALUES.iter().any(|&pattern_type| {
            let mut patterns = acls.patterns(resource_type, pattern_type).iter();
            patterns.any(|(name, rules)| {
                has(rules, Permission::Allow)
                    && !is_denied(rules)
                    && !acls.prefixes(resource_type, name).any(is_denied)
            })
        })
    }
}
