//! The records that change ACLs, credentials, delegation tokens and quotas.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_config::security::acl::Acl;
use ringlog_config::security::scram::{ScramCredential, ScramMechanism};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::quotas::{QuotaEntity, QuotaKind, QuotaLimit};
use super::token::DelegationToken;
use crate::metadata::MetadataRecord;

/// Replaying a record twice has the effect of replaying it once. `Debug` and `Display` show no
/// keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SecurityRecord {
    AddAcl(Acl),
    RemoveAcl(Acl),
    /// Sets a credential or, with `None`, removes it.
    Credential {
        user: String,
        mechanism: ScramMechanism,
        credential: Option<ScramCredential>,
    },
    /// Sets a quota or, with `None`, removes it.
    Quota {
        entity: QuotaEntity,
        kind: QuotaKind,
        limit: Option<QuotaLimit>,
    },
    /// Adds or replaces a token. Release 0.7.0 must be finalized.
    Token(Arc<DelegationToken>),
    /// Removes the token with this ID.
    RemoveToken(String),
}

impl fmt::Display for SecurityRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SecurityRecord::AddAcl(acl) => write!(f, "add ACL {acl}"),
            SecurityRecord::RemoveAcl(acl) => write!(f, "remove ACL {acl}"),
            SecurityRecord::Credential {
                user,
                mechanism,
                credential,
            } => {
                let mechanism = mechanism.name();
                match credential.as_ref().map(|it| it.iterations) {
                    Some(count) => write!(f, "set {mechanism} of {user:?} with {count} iterations"),
                    None => write!(f, "remove {mechanism} of {user:?}"),
                }
            }
            SecurityRecord::Quota {
                entity,
                kind,
                limit,
            } => match limit {
                Some(limit) => write!(f, "set {} of {entity} to {}", kind.key(), limit.get()),
                None => write!(f, "remove {} of {entity}", kind.key()),
            },
            SecurityRecord::Token(token) => write!(
                f,
                "set delegation token {} of {:?} to expire at {}",
                token.id, token.owner, token.expires_at_ms
            ),
            SecurityRecord::RemoveToken(id) => write!(f, "remove delegation token {id}"),
        }
    }
}

/// A record travels to the active controller as its bytes, in base64.
impl Serialize for SecurityRecord {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(&STANDARD.encode(MetadataRecord::Security(self.clone()).encode()))
    }
}

impl<'de> Deserialize<'de> for SecurityRecord {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<SecurityRecord, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(input)?);
        match MetadataRecord::decode(&bytes.map_err(D::Error::custom)?) {
            Ok(MetadataRecord::Security(record)) => Ok(record),
            Ok(_) => Err(D::Error::custom("expected a security record")),
            Err(error) => Err(D::Error::custom(error)),
        }
    }
}
