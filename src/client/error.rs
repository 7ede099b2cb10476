//! The client's error type, on which all decisions about retries are made.

use std::sync::Arc;
use std::time::Duration;

use ringlog_protocol::Api;
use ringlog_protocol::types::{ErrorCode, KafkaErrorCode, NodeId};

/// An error of the client. It is cheap to clone, because one broken connection fails every request
/// in flight on it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// None of the addresses accepted a connection, so the request was not sent.
    #[error("cannot reach a broker at {servers}: {reason}; check the address and the broker")]
    Unreachable { servers: Arc<str>, reason: Arc<str> },
    /// A connection could not be opened, or ended with requests in flight.
    #[error("connection to {peer} failed: {reason}")]
    Connection { peer: Arc<str>, reason: Arc<str> },
    /// A response did not arrive in time. The connection was closed.
    #[error("{peer} did not respond to {api} within {} ms", .timeout.as_millis())]
    RequestTimeout {
        peer: Arc<str>,
        api: Api,
        timeout: Duration,
    },
    /// The broker and the client have no version of this API in common.
    #[error("{peer} supports no version of {api} that this client can use")]
    UnsupportedApi { peer: Arc<str>, api: Api },
    /// The broker sent bytes that are not a response. The connection was closed.
    #[error("{peer} sent a malformed {api} response: {reason}")]
    Malformed {
        peer: Arc<str>,
        api: Api,
        reason: Arc<str>,
    },
    /// A broker's error code. `subject` names the topic, partition or request.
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
    /// `reason` is the latest obstacle to the delivery.
    #[error("not delivered within delivery.timeout.ms ({} ms): {reason}", .timeout.as_millis())]
    DeliveryTimeout { timeout: Duration, reason: Arc<str> },
    #[error(
        "the producer's buffer stayed full for {} ms; increase buffer.memory or max.block.ms",
        .0.as_millis()
    )]
    BufferFull(Duration),
    #[error("a record of {size} bytes exceeds max.request.size ({max}); increase that property")]
    RecordTooLarge { size: usize, max: usize },
    /// A fetched batch is corrupt.
    #[error("{subject}: corrupt batch: {reason}")]
    Corrupt { subject: Arc<str>, reason: Arc<str> },
    /// The broker rejected the client's credentials, a certificate is invalid, or the listener uses
    /// another protocol or mechanism. `code` is the broker's error code, if it sent one.
    #[error("authentication with {peer} failed: {reason}")]
    Authentication {
        peer: Arc<str>,
        code: Option<KafkaErrorCode>,
        reason: Arc<str>,
    },
    /// An invalid option or argument.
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

impl ClientError {
    /// Returns whether the same call may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Unreachable { .. }
            | ClientError::Connection { .. }
            | ClientError::RequestTimeout { .. }
            | ClientError::Malformed { .. }
            | ClientError::UnknownBroker(_) => true,
            ClientError::Broker { code, .. } => code.is_retriable(),
            ClientError::UnsupportedApi { .. }
            | ClientError::UnknownPartition { .. }
            | ClientError::DeliveryTimeout { .. }
            | ClientError::BufferFull(_)
            | ClientError::RecordTooLarge { .. }
            | ClientError::Corrupt { .. }
            | ClientError::Authentication { .. }
            | ClientError::Invalid(_)
            | ClientError::Closed => false,
        }
    }

    /// Returns whether this is [`ClientError::Authentication`].
    pub fn is_authentication_failure(&self) -> bool {
        matches!(self, ClientError::Authentication { .. })
    }

    /// Returns the error code with which a broker responded, also to an authentication attempt.
    pub fn kafka_code(&self) -> Option<KafkaErrorCode> {
        match self {
            ClientError::Authentication { code, .. } => *code,
            _ => self.broker_code(),
        }
    }

    /// Returns the code of a [`ClientError::Broker`]. A code that [`ErrorCode`] lacks becomes
    /// [`ErrorCode::UnknownServerError`], so prefer [`ClientError::kafka_code`].
    pub fn code(&self) -> Option<ErrorCode> {
        self.broker_code().map(ErrorCode::from)
    }

    /// Returns the code of a [`ClientError::Broker`].
    #[doc(hidden)]
    pub fn broker_code(&self) -> Option<KafkaErrorCode> {
        match self {
            ClientError::Broker { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns whether the broker lacks `api`, or rejected the version of a request.
    pub(super) fn is_unsupported(&self, api: Api) -> bool {
        matches!(self, ClientError::UnsupportedApi { api: lacked, .. } if *lacked == api)
            || self.broker_code() == Some(KafkaErrorCode::UNSUPPORTED_VERSION)
    }

    /// Returns the reason for [`ClientError::Unreachable`], which already names the addresses.
    pub(super) fn connect_failure(&self) -> Arc<str> {
        match self {
            ClientError::Connection { reason, .. } => Arc::clone(reason),
            other => other.to_string().into(),
        }
    }

    /// Returns an authentication failure that no error code of a broker reports.
    pub(super) fn authentication(peer: &str, reason: impl ToString) -> ClientError {
        ClientError::Authentication {
            peer: peer.into(),
            code: None,
            reason: reason.to_string().into(),
        }
    }

    pub(super) fn authentication_rejected(
        peer: &str,
        code: KafkaErrorCode,
        reason: String,
    ) -> ClientError {
        ClientError::Authentication {
            peer: peer.into(),
            code: Some(code),
            reason: reason.into(),
        }
    }

    pub(super) fn malformed(peer: Arc<str>, api: Api, reason: &str) -> ClientError {
        let reason = reason.into();
        ClientError::Malformed { peer, api, reason }
    }

    /// `Ok` for code 0, otherwise [`ClientError::Broker`] about `subject`.
    pub(super) fn check(
        code: i16,
        subject: impl FnOnce() -> String,
        message: Option<&str>,
    ) -> Result<(), ClientError> {
        match KafkaErrorCode::error_of(code) {
            None => Ok(()),
            Some(code) => Err(ClientError::broker(subject(), code, message)),
        }
    }

    pub(super) fn broker(subject: String, code: KafkaErrorCode, message: Option<&str>) -> Self {
        ClientError::Broker {
            subject: subject.into(),
            code,
            message: message.map(Arc::from),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_and_message_of_a_broker_can_be_read_back() {
        for number in (-2..140).chain([i16::MAX]).filter(|number| *number != 0) {
            let code = KafkaErrorCode::from_code(number);
            for message in [None, Some("denied")] {
                let error = ClientError::check(number, || "g".into(), message).unwrap_err();
                assert_eq!(error.kafka_code(), Some(code));
                assert_eq!(error.code(), Some(ErrorCode::from_code(number)));
                assert_eq!(error.is_retriable(), code.is_retriable());
                let detail = message.map_or(String::new(), |it| format!(": {it}"));
                assert_eq!(error.to_string(), format!("g: {code}{detail}"));
                assert!(!error.is_authentication_failure());
            }
        }
    }

    #[test]
    fn an_authentication_failure_does_not_depend_on_its_wording() {
        let code = KafkaErrorCode::SASL_AUTHENTICATION_FAILED;
        let rejected = ClientError::authentication_rejected("b:1", code, "wrong".into());
        assert_eq!(rejected.kafka_code(), Some(code));
        let local = ClientError::authentication("b:1", "wrong");
        assert_eq!(local.kafka_code(), None);
        for error in [rejected, local] {
            assert!(error.is_authentication_failure() && error.code().is_none());
            assert_eq!(error.to_string(), "authentication with b:1 failed: wrong");
            let same_words = ClientError::Invalid(error.to_string().into());
            assert!(!same_words.is_authentication_failure());
        }
    }
}
