//! TLS, SASL, ACLs, quotas and the audit log.

pub(crate) mod acls;
pub(crate) mod audit_log;
pub(crate) mod authorization;
pub(crate) mod client_quotas;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod delegation_tokens;
pub(crate) mod listeners;
pub(crate) mod missing_authorizer;
pub(crate) mod quotas;
pub(crate) mod revocation;
pub(crate) mod sasl;
pub(crate) mod scram_credentials;
pub(crate) mod tls;
pub(crate) mod tls_rotation;
