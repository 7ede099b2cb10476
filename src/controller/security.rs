//! Changes to ACLs, SCRAM credentials, delegation tokens and client quotas.
//!
//! The broker that receives a request validates it and derives its records, so a salted password
//! never leaves that broker. The controller checks what depends on the current metadata.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_config::security::acl::{Acl, AclFilter};
use ringlog_config::security::scram::CredentialId;
use ringlog_protocol::types::{KafkaErrorCode, Timestamp};
use ringlog_state::metadata::{DelegationToken, MetadataRecord, SecurityRecord, SecurityState};
use serde::{Deserialize, Serialize};

use super::machine::Controller;

/// The longest resource name, principal, host, user name, client ID or salt, in bytes.
pub const SECURITY_NAME_SIZE_MAX: usize = 1024;

/// The elements of one request, and the ACLs that it deletes (Kafka's `MAX_RECORDS_PER_USER_OP`).
pub const SECURITY_CHANGES_MAX: usize = 10_000;

/// The bytes of those elements. Their records then fit into one batch of the metadata log.
pub const SECURITY_CHANGES_SIZE_MAX: usize = 4 << 20;

/// Each change copies a map of up to this many entries.
const ACLS_MAX: usize = 100_000;
const SCRAM_USERS_MAX: usize = 20_000;
const QUOTA_ENTITIES_MAX: usize = 10_000;
const TOKENS_MAX: usize = 20_000;

/// Any user may create tokens, and must not be able to use up all of them.
const TOKENS_PER_OWNER_MAX: usize = 5_000;

/// The names in all ACLs, in bytes. One DescribeAcls response holds them all.
const ACLS_SIZE_MAX: usize = 16 << 20;

/// The ACLs that the filters of one request may be compared with.
const COMPARISONS_MAX: usize = 2_000_000;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SecurityRequest {
    /// Each inner list succeeds or fails as a whole.
    Change {
        changes: Vec<Vec<SecurityRecord>>,
        validate_only: bool,
    },
    DeleteAcls(Vec<AclFilter>),
    /// Fails if the token was removed, or has expired by `now_ms`. Release 0.7.0 must be finalized.
    SetTokenExpiry {
        id: String,
        now_ms: Timestamp,
        expires_at_ms: Timestamp,
    },
    /// Release 0.7.0 must be finalized.
    RemoveExpiredTokens {
        now_ms: Timestamp,
    },
}

/// The outcome of one change or filter: the ACLs that it deleted, or an error code and message.
pub type SecurityResult = Result<Vec<Acl>, (i16, String)>;

impl Controller {
    /// Returns the records of a request, and a result for each of its elements.
    pub fn decide_security(
        &self,
        request: SecurityRequest,
    ) -> (Vec<MetadataRecord>, Vec<SecurityResult>) {
        let before = self.image.security();
        let mut draft = SecurityDraft {
            state: before.clone(),
            records: Vec::new(),
        };
        match request {
            SecurityRequest::Change {
                changes,
                validate_only,
            } => {
                let in_use = self.soft.broker_credentials();
                let results = changes.into_iter().map(|records| {
                    Controller::check_broker_credentials(&records, &in_use)?;
                    draft.change(records)
                });
                let results = results.collect();
                draft.revoke_tokens_of_deleted_users();
                if validate_only {
                    draft.records.clear();
                }
                (draft.records, results)
            }
            SecurityRequest::DeleteAcls(filters) => {
                let mut budget = DeletionBudget {
                    comparisons: COMPARISONS_MAX,
                    count: SECURITY_CHANGES_MAX,
                    size: SECURITY_CHANGES_SIZE_MAX,
                };
                // As in Kafka, each filter lists an ACL that several filters match.
                let results = filters.iter().map(|filter| budget.select(before, filter));
                let results: Vec<SecurityResult> = results.collect();
                for acl in results.iter().flatten().flatten() {
                    draft.add(SecurityRecord::RemoveAcl(acl.clone()));
                }
                (draft.records, results)
            }
            SecurityRequest::SetTokenExpiry {
                id,
                now_ms,
                expires_at_ms,
            } => {
                let result = draft.set_token_expiry(&id, now_ms, expires_at_ms);
                (draft.records, vec![result])
            }
            SecurityRequest::RemoveExpiredTokens { now_ms } => {
                let expired = before.tokens.values().filter(|it| it.is_expired(now_ms));
                for token in expired.take(SECURITY_CHANGES_MAX) {
                    draft.add(SecurityRecord::RemoveToken(token.id.clone()));
                }
                (draft.records, Vec::new())
            }
        }
    }

    /// Rejects records that delete a credential with which brokers log in to each other.
    pub fn check_broker_credentials(
        records: &[SecurityRecord],
        in_use: &[CredentialId],
    ) -> Result<(), (i16, String)> {
        let is_deleted = |id: &CredentialId| {
            records.contains(&SecurityRecord::Credential {
                user: id.user.clone(),
                mechanism: id.mechanism,
                credential: None,
            })
        };
        if in_use.iter().any(is_deleted) {
            let message = "Brokers log in to each other with this credential, so deleting it would \
                stop replication. Restart them with another user first.";
            return Err(policy_violation(message.to_owned()));
        }
        Ok(())
    }

    /// Sets the records of `ringlog format --add-scram`, which a new cluster begins with.
    pub fn set_bootstrap(&mut self, records: &[SecurityRecord]) {
        records.iter().for_each(|it| self.bootstrap.apply(it));
    }
}

fn policy_violation(message: String) -> (i16, String) {
    (KafkaErrorCode::POLICY_VIOLATION.code(), message)
}

/// The state after the accepted parts of a request.
struct SecurityDraft {
    state: SecurityState,
    records: Vec<MetadataRecord>,
}

impl SecurityDraft {
    fn change(&mut self, records: Vec<SecurityRecord>) -> SecurityResult {
        records.iter().try_for_each(|record| self.check(record))?;
        records.into_iter().for_each(|record| self.add(record));
        Ok(Vec::new())
    }

    /// Removes the tokens of each user whose last credential the draft deletes.
    fn revoke_tokens_of_deleted_users(&mut self) {
        let deleted = self.records.iter().filter_map(|record| match record {
            MetadataRecord::Security(SecurityRecord::Credential { user, .. })
                if !self.state.credentials.contains_key(user.as_str()) =>
            {
                Some(format!("User:{user}"))
            }
            _ => None,
        });
        let owners: BTreeSet<String> = deleted.collect();
        let tokens = Arc::clone(&self.state.tokens);
        for token in tokens.values().filter(|it| owners.contains(&it.owner)) {
            self.add(SecurityRecord::RemoveToken(token.id.clone()));
        }
    }

    fn set_token_expiry(
        &mut self,
        id: &str,
        now_ms: Timestamp,
        expires_at_ms: Timestamp,
    ) -> SecurityResult {
        let Some(token) = self.state.tokens.get(id) else {
            let code = KafkaErrorCode::DELEGATION_TOKEN_NOT_FOUND.code();
            return Err((code, "The token was removed.".to_owned()));
        };
        if token.is_expired(now_ms) {
            let code = KafkaErrorCode::DELEGATION_TOKEN_EXPIRED.code();
            return Err((code, "The token has expired.".to_owned()));
        }
        self.add(SecurityRecord::Token(Arc::new(DelegationToken {
            expires_at_ms,
            ..DelegationToken::clone(token)
        })));
        Ok(Vec::new())
    }

    /// Returns whether `token` is new and exceeds a limit.
    fn lacks_capacity_for(&self, token: &DelegationToken) -> bool {
        let tokens = &self.state.tokens;
        let own = tokens.values().filter(|it| it.owner == token.owner);
        !tokens.contains_key(token.id.as_str())
            && (tokens.len() >= TOKENS_MAX || own.count() >= TOKENS_PER_OWNER_MAX)
    }

    fn add(&mut self, record: SecurityRecord) {
        if self.state.is_changed_by(&record) {
            self.state.apply(&record);
            self.records.push(MetadataRecord::Security(record));
        }
    }

    fn check(&self, record: &SecurityRecord) -> Result<(), (i16, String)> {
        let (acls, quotas) = (&self.state.acls, &self.state.quotas);
        let users = &self.state.credentials;
        let message = match record {
            SecurityRecord::Credential {
                credential: None, ..
            } if !self.state.is_changed_by(record) => {
                let message = "Attempt to delete a user credential that does not exist";
                return Err((
                    KafkaErrorCode::RESOURCE_NOT_FOUND.code(),
                    message.to_owned(),
                ));
            }
            SecurityRecord::AddAcl(acl)
                if (acls.count() >= ACLS_MAX
                    || acls.size() + acl.borrowed().size() > ACLS_SIZE_MAX)
                    && !acls.contains(acl) =>
            {
                format!(
                    "A cluster holds at most {ACLS_MAX} ACLs, with {ACLS_SIZE_MAX} bytes of \
                     names. Delete some, or replace them with prefixed ACLs."
                )
            }
            SecurityRecord::Credential { user, .. }
                if users.len() >= SCRAM_USERS_MAX && !users.contains_key(user.as_str()) =>
            {
                format!("At most {SCRAM_USERS_MAX} users can have SCRAM credentials. Delete some.")
            }
            SecurityRecord::Quota {
                entity,
                limit: Some(_),
                ..
            } if quotas.entity_count() >= QUOTA_ENTITIES_MAX && !quotas.has_entity(entity) => {
                format!(
                    "At most {QUOTA_ENTITIES_MAX} entities can have quotas. Delete some, or use \
                     default quotas."
                )
            }
            SecurityRecord::Token(token) if self.lacks_capacity_for(token) => format!(
                "A cluster holds at most {TOKENS_MAX} delegation tokens, and \
                 {TOKENS_PER_OWNER_MAX} of one owner. Expire some."
            ),
            _ => return Ok(()),
        };
        Err(policy_violation(message))
    }
}

/// The budget of the remaining filters of a DeleteAcls request.
struct DeletionBudget {
    comparisons: usize,
    count: usize,
    size: usize,
}

impl DeletionBudget {
    fn select(&mut self, state: &SecurityState, filter: &AclFilter) -> SecurityResult {
        let (mut selected, mut size) = (Vec::new(), 0);
        for acl in state.acls.candidates(filter) {
            self.comparisons = self.comparisons.checked_sub(1).ok_or_else(|| {
                let message = "The filters of this request search too many ACLs. Send fewer \
                    filters at once, or name their resources.";
                policy_violation(message.to_owned())
            })?;
            if !filter.matches(&acl) {
                continue;
            }
            size += acl.size();
            if selected.len() == self.count || size > self.size {
                return Err(policy_violation(format!(
                    "Cannot remove more than {SECURITY_CHANGES_MAX} acls, or \
                     {SECURITY_CHANGES_SIZE_MAX} bytes of them, in a single delete operation. \
                     Use narrower filters."
                )));
            }
            selected.push(acl);
        }
        self.count -= selected.len();
        self.size -= size;
        Ok(selected.iter().map(|acl| acl.owned()).collect())
    }
}
