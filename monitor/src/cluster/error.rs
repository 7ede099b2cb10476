//! The error of a call to a cluster.

use ringlog_client::client::{ClientError, GroupError};
use ringlog_protocol::types::KafkaErrorCode;

/// Why a call to a cluster failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KafkaError {
    /// The cluster did not respond, or cannot serve the call now. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The cluster rejected the call.
    #[error("{0}")]
    Rejected(String),
}

impl KafkaError {
    /// Converts an error code in a response about `subject`.
    pub fn check(code: i16, subject: impl FnOnce() -> String) -> Result<(), KafkaError> {
        if code == 0 {
            return Ok(());
        }
        let error = KafkaErrorCode::from_code(code);
        let message = format!("{}: {error}", subject());
        Err(if error.is_retriable() {
            KafkaError::Unavailable(message)
        } else {
            KafkaError::Rejected(message)
        })
    }
}

impl From<ClientError> for KafkaError {
    fn from(error: ClientError) -> KafkaError {
        let is_unknown = error.kafka_code() == Some(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let has_expired = matches!(error, ClientError::DeliveryTimeout { .. });
        if (error.is_retriable() && !is_unknown) || has_expired {
            KafkaError::Unavailable(error.to_string())
        } else {
            KafkaError::Rejected(error.to_string())
        }
    }
}

impl From<GroupError> for KafkaError {
    fn from(error: GroupError) -> KafkaError {
        match error {
            GroupError::Client(error) => error.into(),
            other => KafkaError::Rejected(other.to_string()),
        }
    }
}
