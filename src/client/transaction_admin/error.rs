//! Errors of the transaction admin calls.

use ringlog_protocol::types::{KafkaErrorCode, Offset, TopicPartition};

use crate::error::ClientError;

/// An error of a transaction admin call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionAdminError {
    /// The coordinator does not know this transactional ID.
    #[error("transactional ID `{0}` does not exist")]
    NotFound(String),
    #[error("no open transaction starts at offset {start_offset} of {partition}")]
    NotOpen {
        partition: TopicPartition,
        start_offset: Offset,
    },
    /// Any other error code from a broker. `subject` names the transactional ID or partition.
    #[error("{subject}: {}", KafkaErrorCode::from_code(*.code))]
    Rejected { subject: String, code: i16 },
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl TransactionAdminError {
    /// Converts the error code of a transactional ID.
    pub(super) fn check(code: i16, transactional_id: &str) -> Result<(), TransactionAdminError> {
        Err(match KafkaErrorCode::error_of(code) {
            None => return Ok(()),
            Some(KafkaErrorCode::TRANSACTIONAL_ID_NOT_FOUND) => {
                TransactionAdminError::NotFound(transactional_id.to_owned())
            }
            Some(_) => TransactionAdminError::Rejected {
                subject: subject_of(transactional_id),
                code,
            },
        })
    }
}

pub(super) fn subject_of(transactional_id: &str) -> String {
    format!("transactional ID `{transactional_id}`")
}

/// Fails only for a retriable code, so that the caller retries it and converts the others itself.
pub(super) fn check_retriable(
    code: i16,
    subject: impl FnOnce() -> String,
) -> Result<(), ClientError> {
    if code == KafkaErrorCode::CONCURRENT_TRANSACTIONS.code() {
        let message = "its previous transaction has not completed yet";
        return ClientError::check(
            KafkaErrorCode::REQUEST_TIMED_OUT.code(),
            subject,
            Some(message),
        );
    }
    if KafkaErrorCode::from_code(code).is_retriable() {
        ClientError::check(code, subject, None)
    } else {
        Ok(())
    }
}

/// Returns the error for a response that lacks a requested entry.
pub(super) fn omitted(subject: String) -> ClientError {
    ClientError::Broker {
        subject: subject.into(),
        code: KafkaErrorCode::UNKNOWN_SERVER_ERROR,
        message: Some("the broker's response omits it".into()),
    }
}
