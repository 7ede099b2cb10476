//! The error type inside the client, on which all decisions about retries are made.

use std::sync::Arc;
use std::time::Duration;

use ringlog_base::protocol::{Api, ApiKey};
use ringlog_base::types::{KafkaErrorCode, NodeId};

/// The complete successor of [`ClientError`](super::ClientError), which documents the variants.
/// Public methods convert it when they return.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CallError {
    #[error("cannot reach a broker at {servers}: {reason}; check the address and the broker")]
    Unreachable { servers: Arc<str>, reason: Arc<str> },
    #[error("connection to {peer} failed: {reason}")]
    Connection { peer: Arc<str>, reason: Arc<str> },
    #[error("{peer} did not respond to {api} within {} ms", .timeout.as_millis())]
    RequestTimeout {
        peer: Arc<str>,
        api: ApiKey,
        timeout: Duration,
    },
    #[error("{peer} supports no version of {api} that this client can use")]
    UnsupportedApi { peer: Arc<str>, api: ApiKey },
    #[error("{peer} sent a malformed {api} response: {reason}")]
    Malformed {
        peer: Arc<str>,
        api: ApiKey,
        reason: Arc<str>,
    },
    #[error("{subject}: {}", describe(*.code, .message.as_deref()))]
    Broker {
        subject: Arc<str>,
        code: KafkaErrorCode,
        message: Option<Arc<str>>,
    },
    #[error("the cluster has no active broker with ID {0}")]
    UnknownBroker(NodeId),
    #[error("topic `{topic}` has no partition {partition}; its partition count is {count}")]
    UnknownPartition {
        topic: Arc<str>,
        partition: i32,
        count: usize,
    },
    #[error("not delivered within delivery.timeout.ms ({} ms): {reason}", .timeout.as_millis())]
    DeliveryTimeout { timeout: Duration, reason: Arc<str> },
    #[error(
        "the producer's buffer stayed full for {} ms; increase buffer.memory or max.block.ms",
        .0.as_millis()
    )]
    BufferFull(Duration),
    #[error("a record of {size} bytes exceeds max.request.size ({max}); increase that property")]
    RecordTooLarge { size: usize, max: usize },
    #[error("{subject}: corrupt batch: {reason}")]
    Corrupt { subject: Arc<str>, reason: Arc<str> },
    /// `code` is NONE if no broker sent one.
    #[error("{text}")]
    Authentication {
        text: Arc<str>,
        code: KafkaErrorCode,
    },
    #[error("{0}")]
    Invalid(Arc<str>),
    #[error("the client is closed")]
    Closed,
}

fn describe(code: KafkaErrorCode, message: Option<&str>) -> String {
    match message.unwrap_or_default() {
        "" => code.to_string(),
        message => format!("{code}: {message}"),
    }
}

impl CallError {
    /// Whether the same call may succeed later.
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            CallError::Unreachable { .. }
            | CallError::Connection { .. }
            | CallError::RequestTimeout { .. }
            | CallError::Malformed { .. }
            | CallError::UnknownBroker(_) => true,
            CallError::Broker { code, .. } => code.is_retriable(),
            CallError::UnsupportedApi { .. }
            | CallError::UnknownPartition { .. }
            | CallError::DeliveryTimeout { .. }
            | CallError::BufferFull(_)
            | CallError::RecordTooLarge { .. }
            | CallError::Corrupt { .. }
            | CallError::Authentication { .. }
            | CallError::Invalid(_)
            | CallError::Closed => false,
        }
    }

    pub(super) fn is_authentication_failure(&self) -> bool {
        matches!(self, CallError::Authentication { .. })
    }

    /// Returns the error code with which a broker responded, also to an authentication attempt.
    pub(super) fn kafka_code(&self) -> Option<KafkaErrorCode> {
        match self {
            CallError::Authentication { code, .. } => code.is_error().then_some(*code),
            _ => self.broker_code(),
        }
    }

    /// Returns the code of a [`CallError::Broker`].
    pub(super) fn broker_code(&self) -> Option<KafkaErrorCode> {
        match self {
            CallError::Broker { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns an authentication failure that no error code of a broker reports.
    pub(super) fn authentication(peer: &str, reason: impl std::fmt::Display) -> CallError {
        CallError::authentication_rejected(peer, KafkaErrorCode::NONE, reason)
    }

    pub(super) fn authentication_rejected(
        peer: &str,
        code: KafkaErrorCode,
        reason: impl std::fmt::Display,
    ) -> CallError {
        let text = format!("authentication with {peer} failed: {reason}").into();
        CallError::Authentication { text, code }
    }

    pub(super) fn request_timeout(peer: Arc<str>, api: Api, timeout: Duration) -> CallError {
        match ApiKey::from_code(api.code()) {
            Some(api) => CallError::RequestTimeout { peer, api, timeout },
            None => CallError::Connection {
                peer,
                reason: format!("no response to {api} within {} ms", timeout.as_millis()).into(),
            },
        }
    }

    pub(super) fn unsupported_api(peer: Arc<str>, api: Api) -> CallError {
        match ApiKey::from_code(api.code()) {
            Some(api) => CallError::UnsupportedApi { peer, api },
            None => CallError::Broker {
                subject: peer,
                code: KafkaErrorCode::UNSUPPORTED_VERSION,
                message: Some(
                    format!("it has no version of {api} that this client can use").into(),
                ),
            },
        }
    }

    pub(super) fn malformed(peer: Arc<str>, api: Api, reason: &str) -> CallError {
        match ApiKey::from_code(api.code()) {
            Some(api) => CallError::Malformed {
                peer,
                api,
                reason: reason.into(),
            },
            None => CallError::Connection {
                peer,
                reason: format!("malformed {api} response: {reason}").into(),
            },
        }
    }

    /// `Ok` for code 0, otherwise [`CallError::Broker`] about `subject`.
    pub(super) fn check(
        code: i16,
        subject: impl FnOnce() -> String,
        message: Option<&str>,
    ) -> Result<(), CallError> {
        match KafkaErrorCode::error_of(code) {
            None => Ok(()),
            Some(code) => Err(CallError::broker(subject(), code, message)),
        }
    }

    pub(super) fn broker(subject: String, code: KafkaErrorCode, message: Option<&str>) -> Self {
        CallError::Broker {
            subject: subject.into(),
            code,
            message: message.map(Arc::from),
        }
    }
}
