//! The state that results from the security records.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_config::security::acl::Acls;
use ringlog_config::security::scram::{ScramCredential, ScramMechanism};

use super::quotas::ClientQuotas;
use super::record::SecurityRecord;
use super::token::DelegationToken;

/// Each user's credentials. No user is without one.
pub(crate) type ScramCredentials =
    BTreeMap<Arc<str>, Arc<BTreeMap<ScramMechanism, ScramCredential>>>;

/// A clone shares everything with the original.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SecurityState {
    pub acls: Arc<Acls>,
    pub credentials: Arc<ScramCredentials>,
    pub quotas: Arc<ClientQuotas>,
    /// By ID.
    pub tokens: Arc<BTreeMap<Arc<str>, Arc<DelegationToken>>>,
}

impl SecurityState {
    pub fn is_empty(&self) -> bool {
        self.acls.count() == 0
            && self.credentials.is_empty()
            && self.quotas.is_empty()
            && self.tokens.is_empty()
    }

    /// Returns whether no credential or token has changed since `other`, without comparing them.
    pub fn shares_logins_with(&self, other: &SecurityState) -> bool {
        Arc::ptr_eq(&self.credentials, &other.credentials)
            && Arc::ptr_eq(&self.tokens, &other.tokens)
    }

    pub(crate) fn credential(
        &self,
        mechanism: ScramMechanism,
        user: &str,
    ) -> Option<&ScramCredential> {
        self.credentials.get(user)?.get(&mechanism)
    }

    /// Returns whether replaying a record would change anything.
    pub fn is_changed_by(&self, record: &SecurityRecord) -> bool {
        match record {
            SecurityRecord::AddAcl(acl) => !self.acls.contains(acl),
            SecurityRecord::RemoveAcl(acl) => self.acls.contains(acl),
            SecurityRecord::Credential {
                user,
                mechanism,
                credential,
            } => self.credential(*mechanism, user) != credential.as_ref(),
            SecurityRecord::Quota {
                entity,
                kind,
                limit,
            } => self.quotas.get(entity, *kind) != *limit,
            SecurityRecord::Token(token) => self.tokens.get(token.id.as_str()) != Some(token),
            SecurityRecord::RemoveToken(id) => self.tokens.contains_key(id.as_str()),
        }
    }

    pub fn apply(&mut self, record: &SecurityRecord) {
        match record {
            SecurityRecord::AddAcl(acl) => Arc::make_mut(&mut self.acls).insert(acl),
            SecurityRecord::RemoveAcl(acl) => Arc::make_mut(&mut self.acls).remove(acl),
            SecurityRecord::Credential {
                user,
                mechanism,
                credential,
            } => {
                let users = Arc::make_mut(&mut self.credentials);
                let own = Arc::make_mut(users.entry(user.as_str().into()).or_default());
                match credential {
                    Some(credential) => own.insert(*mechanism, credential.clone()),
                    None => own.remove(mechanism),
                };
                if own.is_empty() {
                    users.remove(user.as_str());
                }
            }
            SecurityRecord::Quota {
                entity,
                kind,
                limit,
            } => Arc::make_mut(&mut self.quotas).set(entity, *kind, *limit),
            SecurityRecord::Token(token) => {
                Arc::make_mut(&mut self.tokens).insert(token.id.as_str().into(), Arc::clone(token));
            }
            SecurityRecord::RemoveToken(id) => {
                Arc::make_mut(&mut self.tokens).remove(id.as_str());
            }
        }
    }

    /// Returns the fewest records that replay into this state.
    pub fn records(&self) -> impl Iterator<Item = SecurityRecord> {
        let acls = (self.acls.iter()).map(|acl| SecurityRecord::AddAcl(acl.owned()));
        let credentials = self.credentials.iter().flat_map(|(user, own)| {
            (own.iter()).map(|(&mechanism, credential)| SecurityRecord::Credential {
                user: user.to_string(),
                mechanism,
                credential: Some(credential.clone()),
            })
        });
        let quotas = self.quotas.iter().flat_map(|(entity, limits)| {
            (limits.into_iter()).map(move |(kind, limit)| SecurityRecord::Quota {
                entity: entity.clone(),
                kind,
                limit: Some(limit),
            })
        });
        let tokens = self.tokens.values().cloned().map(SecurityRecord::Token);
        acls.chain(credentials).chain(quotas).chain(tokens)
    }
}
