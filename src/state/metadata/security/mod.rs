//! ACLs, SCRAM credentials, delegation tokens and client quotas in the metadata.

mod quotas;
mod record;
mod state;
#[cfg(test)]
mod tests;
mod token;

pub use quotas::{
    CLIENT_ID_ENTITY, ClientQuotas, EntityName, IP_ENTITY, QuotaEntity, QuotaKind, QuotaLimit,
    ResolvedQuota, USER_ENTITY, canonical_address,
};
pub use record::SecurityRecord;
pub use state::SecurityState;
pub use token::DelegationToken;
