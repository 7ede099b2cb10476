//! The bytes of the records for ACLs, SCRAM credentials, delegation tokens and client quotas.

use std::sync::Arc;

use ringlog_config::security::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use ringlog_config::security::scram::{ScramCredential, ScramMechanism};
use ringlog_protocol::types::ByteReader;

use super::{Reader, RecordError, Writer};
use crate::metadata::{
    DelegationToken, EntityName, QuotaEntity, QuotaKind, QuotaLimit, SecurityRecord,
};

const ACL: u64 = 15;
const REMOVE_ACL: u64 = 16;
const CREDENTIAL: u64 = 17;
const REMOVE_CREDENTIAL: u64 = 18;
const QUOTA: u64 = 19;
const REMOVE_QUOTA: u64 = 20;
pub(super) const TOKEN: u64 = 50;
pub(super) const REMOVE_TOKEN: u64 = 51;

pub(super) const FIRST_KIND: u64 = ACL;
pub(super) const LAST_KIND: u64 = REMOVE_QUOTA;

/// The type of Kafka's `UserScramCredentialRecord`, whose frame begins like ours.
const KAFKA_CREDENTIAL: u64 = 11;

/// Returns whether a record of Ringlog's or Kafka's metadata log has a credential's type. The
/// record may be corrupt.
pub fn may_hold_scram_keys(record: &[u8]) -> bool {
    let kind = record.get(1).map(|&kind| u64::from(kind));
    matches!(kind, Some(CREDENTIAL | KAFKA_CREDENTIAL))
}

impl Writer {
    pub(super) fn security_record(&mut self, record: &SecurityRecord) {
        match record {
            SecurityRecord::AddAcl(acl) => self.acl(ACL, acl),
            SecurityRecord::RemoveAcl(acl) => self.acl(REMOVE_ACL, acl),
            SecurityRecord::Credential {
                user,
                mechanism,
                credential,
            } => {
                self.kind(match credential {
                    Some(_) => CREDENTIAL,
                    None => REMOVE_CREDENTIAL,
                });
                self.string(user);
                self.unsigned(*mechanism as u64);
                if let Some(it) = credential {
                    for bytes in [&it.salt, &it.stored_key, &it.server_key] {
                        self.unsigned(bytes.len() as u64);
                        self.0.extend_from_slice(bytes);
                    }
                    self.signed(i64::from(it.iterations));
                }
            }
            SecurityRecord::Quota {
                entity,
                kind,
                limit,
            } => {
                self.kind(limit.map_or(REMOVE_QUOTA, |_| QUOTA));
                self.entity_name(&entity.user);
                self.entity_name(&entity.client_id);
                self.unsigned(*kind as u64);
                if *kind == QuotaKind::Connections {
                    self.entity_name(&entity.ip);
                }
                if let Some(limit) = limit {
                    self.0.extend_from_slice(&limit.get().to_be_bytes());
                }
            }
            SecurityRecord::Token(token) => self.token(token),
            SecurityRecord::RemoveToken(id) => {
                self.kind(REMOVE_TOKEN);
                self.string(id);
            }
        }
    }

    fn token(&mut self, token: &DelegationToken) {
        self.kind(TOKEN);
        self.string(&token.id);
        self.string(&token.owner);
        self.string(&token.requester);
        self.unsigned(token.renewers.len() as u64);
        token.renewers.iter().for_each(|it| self.string(it));
        self.signed(token.issued_at_ms);
        self.signed(token.expires_at_ms);
        self.signed(token.expires_at_ms_max);
    }

    pub(super) fn acl(&mut self, kind: u64, acl: &Acl) {
        self.kind(kind);
        self.unsigned(acl.resource_type as u64);
        self.unsigned(acl.pattern_type as u64);
        self.string(&acl.name);
        self.string(&acl.principal);
        self.string(&acl.host);
        self.unsigned(acl.operation as u64);
        self.unsigned(acl.permission as u64);
    }

    fn entity_name(&mut self, name: &EntityName) {
        match name {
            EntityName::Absent => self.unsigned(0),
            EntityName::Default => self.unsigned(1),
            EntityName::Named(name) => {
                self.unsigned(2);
                self.string(name);
            }
        }
    }
}

impl Reader<'_> {
    pub(super) fn security_record(&mut self, kind: u64) -> Result<SecurityRecord, RecordError> {
        Ok(match kind {
            ACL => SecurityRecord::AddAcl(self.acl()?),
            REMOVE_ACL => SecurityRecord::RemoveAcl(self.acl()?),
            CREDENTIAL | REMOVE_CREDENTIAL => SecurityRecord::Credential {
                user: self.string()?.to_string(),
                mechanism: self.coded("mechanism", ScramMechanism::from_code)?,
                credential: (kind == CREDENTIAL)
                    .then(|| self.credential())
                    .transpose()?,
            },
            QUOTA | REMOVE_QUOTA => self.quota(kind == QUOTA)?,
            TOKEN => SecurityRecord::Token(Arc::new(self.token()?)),
            REMOVE_TOKEN => SecurityRecord::RemoveToken(self.string()?.to_string()),
            _ => return Err(RecordError::UnknownType(kind)),
        })
    }

    fn token(&mut self) -> Result<DelegationToken, RecordError> {
        Ok(DelegationToken {
            id: self.string()?.to_string(),
            owner: self.string()?.to_string(),
            requester: self.string()?.to_string(),
            renewers: (0..self.count()?)
                .map(|_| Ok(self.string()?.to_string()))
                .collect::<Result<_, RecordError>>()?,
            issued_at_ms: self.signed("issued_at_ms")?,
            expires_at_ms: self.signed("expires_at_ms")?,
            expires_at_ms_max: self.signed("expires_at_ms_max")?,
        })
    }

    fn coded<T>(
        &mut self,
        field: &'static str,
        from_code: impl FnOnce(i8) -> Option<T>,
    ) -> Result<T, RecordError> {
        let code = i8::try_from(self.unsigned()?).ok();
        code.and_then(from_code).ok_or(RecordError::Invalid(field))
    }

    pub(super) fn acl(&mut self) -> Result<Acl, RecordError> {
        Ok(Acl {
            resource_type: self.coded("resource_type", ResourceType::from_code)?,
            pattern_type: self.coded("pattern_type", PatternType::from_code)?,
            name: self.string()?.to_string(),
            principal: self.string()?.to_string(),
            host: self.string()?.to_string(),
            operation: self.coded("operation", AclOperation::from_code)?,
            permission: self.coded("permission", Permission::from_code)?,
        })
    }

    fn credential(&mut self) -> Result<ScramCredential, RecordError> {
        Ok(ScramCredential {
            salt: self.blob()?,
            stored_key: self.blob()?,
            server_key: self.blob()?,
            iterations: self.signed("iterations")?,
        })
    }

    fn blob(&mut self) -> Result<Vec<u8>, RecordError> {
        let size = self.count()?;
        Ok(self.take(size)?.to_vec())
    }

    fn quota(&mut self, has_limit: bool) -> Result<SecurityRecord, RecordError> {
        let (user, client_id) = (self.entity_name()?, self.entity_name()?);
        let kind = self.coded("quota", |code| {
            QuotaKind::ALL.into_iter().find(|it| *it as i8 == code)
        })?;
        let ip = match kind {
            QuotaKind::Connections => self.entity_name()?,
            _ => EntityName::Absent,
        };
        let entity = QuotaEntity {
            user,
            client_id,
            ip,
        };
        if !entity.accepts(kind) {
            return Err(RecordError::Invalid("entity"));
        }
        let limit = has_limit.then(|| self.limit()).transpose()?;
        Ok(SecurityRecord::Quota {
            entity,
            kind,
            limit,
        })
    }

    fn entity_name(&mut self) -> Result<EntityName, RecordError> {
        match self.unsigned()? {
            0 => Ok(EntityName::Absent),
            1 => Ok(EntityName::Default),
            2 => self.string().map(EntityName::Named),
            _ => Err(RecordError::Invalid("entity")),
        }
    }

    fn limit(&mut self) -> Result<QuotaLimit, RecordError> {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(self.take(8)?);
        QuotaLimit::new(f64::from_be_bytes(bytes)).ok_or(RecordError::Invalid("limit"))
    }
}
