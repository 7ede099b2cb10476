//! Administration of ACLs, SCRAM users and client quotas.
//!
//! A change returns when the controller has committed it. Brokers apply it shortly afterwards.

mod acl_enums;
mod acl_types;
mod acls;
mod quotas;
mod scram;

use ringlog_protocol::StrBytes;
use ringlog_protocol::types::KafkaErrorCode;

pub use self::acl_types::{
    AclBinding, AclFilter, AclOperation, AclPatternType, AclPermission, AclResource,
    AclResourceType,
};
pub use self::quotas::{ClientQuota, QuotaEntity, QuotaFilter, QuotaName};
pub use self::scram::{ScramCredentialInfo, ScramMechanism, ScramUser};
use super::admin_cluster::text;
use super::error::ClientError;

/// An error of an ACL, SCRAM or quota call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecurityAdminError {
    /// The cluster has no authorizer, and therefore no ACLs (SECURITY_DISABLED).
    #[error(
        "the cluster has no authorizer; set authorizer.class.name=\
         org.apache.kafka.metadata.authorizer.StandardAuthorizer on every node and restart it"
    )]
    NoAuthorizer,
    /// The client's principal lacks this operation on the cluster (CLUSTER_AUTHORIZATION_FAILED).
    #[error(
        "{}: this client's principal needs the {} operation on the cluster; add that ACL, or \
         connect as a super user",
        KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        .0.name()
    )]
    NotAuthorized(AclOperation),
    /// The user or credential does not exist (RESOURCE_NOT_FOUND).
    #[error("{0} does not exist")]
    NotFound(String),
    /// Any other error code from a broker.
    #[error("{subject}: {}{}", KafkaErrorCode::from_code(*.code), after_colon(.message))]
    Rejected {
        subject: String,
        code: i16,
        message: Option<String>,
    },
    #[error(transparent)]
    Client(#[from] ClientError),
}

fn after_colon(message: &Option<String>) -> String {
    let message = message.as_ref().map(|message| format!(": {message}"));
    message.unwrap_or_default()
}

/// Converts the error code of a request that needs the operation `needed` on the cluster.
fn check(
    code: i16,
    message: &Option<StrBytes>,
    needed: AclOperation,
    subject: impl FnOnce() -> String,
) -> Result<(), SecurityAdminError> {
    Err(match KafkaErrorCode::error_of(code) {
        None => return Ok(()),
        Some(KafkaErrorCode::SECURITY_DISABLED) => SecurityAdminError::NoAuthorizer,
        Some(KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            SecurityAdminError::NotAuthorized(needed)
        }
        Some(KafkaErrorCode::RESOURCE_NOT_FOUND) => SecurityAdminError::NotFound(subject()),
        Some(_) => SecurityAdminError::Rejected {
            subject: subject(),
            code,
            message: text(message).map(str::to_owned),
        },
    })
}

/// Returns the error for a response that lacks a requested entry.
fn omitted(subject: &str) -> SecurityAdminError {
    SecurityAdminError::Rejected {
        subject: subject.to_owned(),
        code: KafkaErrorCode::UNKNOWN_SERVER_ERROR.code(),
        message: Some("the broker's response omits a requested entry".to_owned()),
    }
}

fn wire(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
