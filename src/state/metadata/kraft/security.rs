//! Kafka's ACLs, SCRAM credentials, client quotas and delegation tokens.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_config::security::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use ringlog_config::security::scram::{ScramCredential, ScramMechanism};
use ringlog_protocol::types::ByteReader;

use super::reader::Reader;
use super::record::KraftError;
use super::translate::NotTranslatable;
use crate::metadata::{
    EntityName, QuotaEntity, QuotaKind, QuotaLimit, SecurityRecord, canonical_address,
};

// Kafka's record types.
const TOKEN: u32 = 10;
const CREDENTIAL: u32 = 11;
const QUOTA: u32 = 14;
const ACL: u32 = 18;
const REMOVE_ACL: u32 = 19;
const REMOVE_CREDENTIAL: u32 = 22;
const REMOVE_TOKEN: u32 = 26;

/// An entity's names by entity type, and a quota key.
type QuotaId = (BTreeMap<String, Option<String>>, String);

/// One record. `None` removes the entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum SecurityChange {
    Acl([u8; 16], Option<Acl>),
    Credential((String, ScramMechanism), Option<ScramCredential>),
    /// The value is the bits of an `f64`.
    Quota(QuotaId, Option<u64>),
    Token {
        id: String,
        is_removed: bool,
    },
}

/// The state that results from the records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct KraftSecurity {
    acls: BTreeMap<[u8; 16], Acl>,
    credentials: BTreeMap<(String, ScramMechanism), ScramCredential>,
    quotas: BTreeMap<QuotaId, u64>,
    tokens: BTreeSet<String>,
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

impl KraftSecurity {
    pub(super) fn apply(&mut self, change: SecurityChange) {
        match change {
            SecurityChange::Acl(id, acl) => set(&mut self.acls, id, acl),
            SecurityChange::Credential(key, value) => set(&mut self.credentials, key, value),
            SecurityChange::Quota(id, value) => set(&mut self.quotas, id, value),
            SecurityChange::Token { id, is_removed } => {
                if is_removed {
                    self.tokens.remove(&id)
                } else {
                    self.tokens.insert(id)
                };
            }
        }
    }

    /// Converts everything, or fails on the first entry that Ringlog would not enforce.
    pub(super) fn translate(&self) -> Result<Vec<SecurityRecord>, NotTranslatable> {
        if !self.tokens.is_empty() {
            let what = "it has delegation tokens, which Ringlog does not import; if nothing \
                depends on them, remove them with kafka-delegation-tokens, shut Kafka down cleanly \
                and retry";
            return Err(NotTranslatable(what.to_owned()));
        }
        let acls = self.acls.values().cloned().map(SecurityRecord::AddAcl);
        let credentials =
            self.credentials
                .iter()
                .map(|((user, mechanism), it)| SecurityRecord::Credential {
                    user: user.clone(),
                    mechanism: *mechanism,
                    credential: Some(it.clone()),
                });
        let quotas = self.quotas.iter().map(|(id, &bits)| {
            quota_record(id, f64::from_bits(bits)).ok_or_else(|| unsupported_quota(id))
        });
        acls.chain(credentials).map(Ok).chain(quotas).collect()
    }
}

fn quota_record((parts, key): &QuotaId, value: f64) -> Option<SecurityRecord> {
    let mut entity = QuotaEntity::default();
    for (entity_type, name) in parts {
        *entity.part_mut(entity_type)? = EntityName::of(name.as_deref());
    }
    if let EntityName::Named(name) = &mut entity.ip {
        *name = canonical_address(name)?.into();
    }
    let kind = QuotaKind::from_key(key)?;
    entity.accepts(kind).then_some(SecurityRecord::Quota {
        entity,
        kind,
        limit: Some(QuotaLimit::new(value)?),
    })
}

fn unsupported_quota((parts, key): &QuotaId) -> NotTranslatable {
    let parts = parts.iter().map(|(entity_type, name)| {
        format!("{entity_type}={}", name.as_deref().unwrap_or("<default>"))
    });
    NotTranslatable(format!(
        "it has the quota {key} for {}, which Ringlog does not enforce; remove it with \
         kafka-configs, shut Kafka down cleanly and retry",
        parts.collect::<Vec<_>>().join(", ")
    ))
}

impl Reader<'_> {
    pub(super) fn security_change(&mut self, kind: u32) -> Result<SecurityChange, KraftError> {
        Ok(match kind {
            ACL => SecurityChange::Acl(self.id()?, Some(self.acl()?)),
            REMOVE_ACL => SecurityChange::Acl(self.id()?, None),
            CREDENTIAL | REMOVE_CREDENTIAL => {
                let user = self.string()?.to_owned();
                let mechanism = self.coded("SCRAM mechanism", ScramMechanism::from_code)?;
                let credential = (kind == CREDENTIAL).then(|| self.credential());
                SecurityChange::Credential((user, mechanism), credential.transpose()?)
            }
            QUOTA => {
                let parts = self.list(|part| {
                    let entity_type = part.string()?.to_owned();
                    let name = part.optional_string()?.map(str::to_owned);
                    part.tagged(|_, _| Ok(()))?;
                    Ok((entity_type, name))
                })?;
                let id = (parts.into_iter().collect(), self.string()?.to_owned());
                let bits = self.i64()?.cast_unsigned();
                SecurityChange::Quota(id, (!self.boolean()?).then_some(bits))
            }
            TOKEN | REMOVE_TOKEN => {
                if kind == TOKEN {
                    self.string()?; // The owner.
                    self.string()?; // The requester.
                    self.list(|renewer| renewer.string().map(|_| ()))?;
                    self.take(3 * size_of::<i64>())?; // Its timestamps.
                }
                SecurityChange::Token {
                    id: self.string()?.to_owned(),
                    is_removed: kind == REMOVE_TOKEN,
                }
            }
            _ => return Err(KraftError::UnknownType(kind)),
        })
    }

    fn coded<T>(
        &mut self,
        field: &'static str,
        from_code: fn(i8) -> Option<T>,
    ) -> Result<T, KraftError> {
        from_code(self.i8()?).ok_or(KraftError::Invalid(field))
    }

    fn acl(&mut self) -> Result<Acl, KraftError> {
        Ok(Acl {
            resource_type: self.coded("ACL resource type", ResourceType::from_code)?,
            name: self.string()?.to_owned(),
            pattern_type: self.coded("ACL pattern type", PatternType::from_code)?,
            principal: self.string()?.to_owned(),
            host: self.string()?.to_owned(),
            operation: self.coded("ACL operation", AclOperation::from_code)?,
            permission: self.coded("ACL permission", Permission::from_code)?,
        })
    }

    fn credential(&mut self) -> Result<ScramCredential, KraftError> {
        let mut bytes = || -> Result<Vec<u8>, KraftError> {
            let bytes = self.optional_bytes()?;
            Ok(bytes.ok_or(KraftError::Invalid("null bytes"))?.to_vec())
        };
        let (salt, stored_key, server_key) = (bytes()?, bytes()?, bytes()?);
        Ok(ScramCredential {
            salt,
            stored_key,
            server_key,
            iterations: self.i32()?,
        })
    }
}
