//! The errors of a transactional producer, classified by what the application must do next.

use std::fmt;
use std::sync::Arc;

use ringlog_protocol::Api;
use ringlog_protocol::types::KafkaErrorCode;

use crate::error::ClientError;

/// The APIs that only a transactional producer uses.
const TRANSACTION_APIS: [Api; 4] = [
    Api::AddPartitionsToTxn,
    Api::AddOffsetsToTxn,
    Api::TxnOffsetCommit,
    Api::EndTxn,
];

/// What an application may do after a [`TransactionError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionErrorKind {
    /// The call did not complete within `max.block.ms`. Repeat it. After a commit, nothing has been
    /// committed, so aborting is also allowed.
    Retriable,
    /// The transaction cannot commit. Abort it; the producer can then begin another.
    Abortable,
    /// The coordinator may or may not have received the commit. Only committing again is allowed.
    OutcomeUnknown,
    /// A newer producer has the same `transactional.id`, or the coordinator has revoked this
    /// producer's epoch after `transaction.timeout.ms`. The producer cannot be used again.
    Fenced,
    /// The producer cannot be used again.
    Fatal,
    /// The call is not allowed in the producer's current state, and changed nothing.
    InvalidState,
}

/// An error of a [`Producer`](super::Producer)'s transaction methods.
///
/// If a commit returns a [fatal](TransactionError::is_fatal) error, an earlier attempt whose
/// response was lost may still have committed the transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionError {
    kind: TransactionErrorKind,
    code: Option<i16>,
    cause: Arc<str>,
}

impl TransactionError {
    pub fn kind(&self) -> TransactionErrorKind {
        self.kind
    }

    /// Returns Kafka's error code for the cause, if it is known.
    pub fn code(&self) -> Option<i16> {
        self.code
    }

    /// Returns whether the producer must be replaced, which includes being fenced.
    pub fn is_fatal(&self) -> bool {
        matches!(
            self.kind,
            TransactionErrorKind::Fenced | TransactionErrorKind::Fatal
        )
    }

    pub(super) fn new(kind: TransactionErrorKind, cause: impl Into<Arc<str>>) -> Self {
        TransactionError {
            kind,
            code: None,
            cause: cause.into(),
        }
    }

    pub(super) fn invalid_state(cause: &str) -> Self {
        TransactionError::new(TransactionErrorKind::InvalidState, cause)
    }

    /// Classifies the error code of a response. `subject` names the request.
    pub(super) fn from_code(subject: &str, code: i16) -> Self {
        let remedy = match KafkaErrorCode::error_of(code) {
            Some(KafkaErrorCode::INVALID_TRANSACTION_TIMEOUT) => {
                ": transaction.timeout.ms exceeds the broker's transaction.max.timeout.ms"
            }
            Some(KafkaErrorCode::INVALID_PRODUCER_ID_MAPPING) => {
                ": the transactional ID has expired"
            }
            Some(
                KafkaErrorCode::UNKNOWN_MEMBER_ID
                | KafkaErrorCode::ILLEGAL_GENERATION
                | KafkaErrorCode::STALE_MEMBER_EPOCH,
            ) => ": the consumer group has rebalanced",
            _ => "",
        };
        TransactionError {
            kind: kind_of(code),
            code: Some(code),
            cause: format!("{subject}: {}{remedy}", KafkaErrorCode::from_code(code)).into(),
        }
    }

    /// Classifies the failure of a record or a request that will not be retried.
    pub(super) fn from_client(error: &ClientError) -> Self {
        let code = match error {
            // The broker issues producer IDs, but has no transactions.
            ClientError::UnsupportedApi { api, .. } if TRANSACTION_APIS.contains(api) => {
                Some(KafkaErrorCode::UNSUPPORTED_VERSION)
            }
            _ => error.kafka_code(),
        };
        let code = code.map(KafkaErrorCode::code);
        TransactionError {
            kind: code.map_or(TransactionErrorKind::Abortable, kind_of),
            code,
            cause: error.to_string().into(),
        }
    }

    pub(super) fn has_code(&self, error: KafkaErrorCode) -> bool {
        self.code == Some(error.code())
    }

    /// Changes the kind, unless the error is fatal.
    pub(super) fn or_kind(self, kind: TransactionErrorKind) -> Self {
        if self.is_fatal() {
            self
        } else {
            TransactionError { kind, ..self }
        }
    }

    pub(super) fn cause(&self) -> &str {
        &self.cause
    }
}

/// INVALID_PRODUCER_EPOCH is abortable (KIP-588): only the coordinator's response to the abort
/// distinguishes a timed-out transaction from a fenced producer.
fn kind_of(code: i16) -> TransactionErrorKind {
    match KafkaErrorCode::error_of(code) {
        Some(KafkaErrorCode::PRODUCER_FENCED) => TransactionErrorKind::Fenced,
        Some(
            KafkaErrorCode::INVALID_PRODUCER_ID_MAPPING
            | KafkaErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            | KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED
            | KafkaErrorCode::UNSUPPORTED_VERSION,
        ) => TransactionErrorKind::Fatal,
        _ => TransactionErrorKind::Abortable,
    }
}

impl fmt::Display for TransactionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = match self.kind {
            TransactionErrorKind::Retriable => "; try again",
            TransactionErrorKind::Abortable => "; the transaction must be aborted",
            TransactionErrorKind::OutcomeUnknown => "; the outcome of the commit is unknown",
            TransactionErrorKind::Fenced => {
                "; another producer has the same transactional.id, or the transaction timed out"
            }
            TransactionErrorKind::Fatal => "; the producer cannot continue",
            TransactionErrorKind::InvalidState => "",
        };
        write!(f, "{}{advice}", self.cause)
    }
}

impl std::error::Error for TransactionError {}
