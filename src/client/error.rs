//! What can go wrong for a user of the client, each in one sentence.

use std::sync::Arc;
use std::time::Duration;

use super::error_tag::{self, Tag};
use crate::protocol::{Api, ApiKey};
use crate::types::{ErrorCode, KafkaErrorCode, NodeId};

/// An error of the client. Cheap to clone: one broken connection fails all that is in flight on it.
///
/// For an [`Api`] without an [`ApiKey`], `Connection` takes the place of `RequestTimeout` and
/// `Malformed`, and `Broker` with UNSUPPORTED_VERSION takes the place of `UnsupportedApi`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// No address of the list could be connected to.
    #[error("cannot reach a broker at {servers}: {reason}; check the address and the broker")]
    Unreachable { servers: Arc<str>, reason: Arc<str> },
    /// A connection that could not be opened, or ended with requests in flight.
    #[error("connection to {peer} failed: {reason}")]
    Connection { peer: Arc<str>, reason: Arc<str> },
    #[error("{peer} did not respond to {api} within {} ms", .timeout.as_millis())]
    RequestTimeout {
        peer: Arc<str>,
        api: ApiKey,
        timeout: Duration,
    },
    /// The broker and we have no version of this API in common.
    #[error("{peer} supports no version of {api} that this client can use")]
    UnsupportedApi { peer: Arc<str>, api: ApiKey },
    /// Bytes that are not a response. The connection was closed.
    #[error("{peer} sent a malformed {api} response: {reason}")]
    Malformed {
        peer: Arc<str>,
        api: ApiKey,
        reason: Arc<str>,
    },
    /// A broker's error code; `subject` is the topic, partition or request that it is about.
    /// [`ClientError::kafka_code`] returns the code even if [`ErrorCode`] lacks it.
    #[error("{subject}: {}", describe(*.code, .message.as_deref()))]
    Broker {
        subject: Arc<str>,
        code: ErrorCode,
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
    /// The last reason is why it was not delivered earlier.
    #[error("not delivered within delivery.timeout.ms ({} ms): {reason}", .timeout.as_millis())]
    DeliveryTimeout { timeout: Duration, reason: Arc<str> },
    #[error(
        "the producer's buffer stayed full for {} ms; increase buffer.memory or max.block.ms",
        .0.as_millis()
    )]
    BufferFull(Duration),
    #[error("a record of {size} bytes exceeds max.request.size ({max}); increase that property")]
    RecordTooLarge { size: usize, max: usize },
    /// A fetched batch that is damaged.
    #[error("{subject}: corrupt batch: {reason}")]
    Corrupt { subject: Arc<str>, reason: Arc<str> },
    /// An invalid option or argument, or an
    /// [authentication failure](ClientError::is_authentication_failure).
    #[error("{}", error_tag::split(Tag::Authentication, .0).0)]
    Invalid(Arc<str>),
    #[error("the client is closed")]
    Closed,
}

/// Returns the real code of a [`ClientError::Broker`], and its message without the tag.
fn untagged(code: ErrorCode, message: Option<&str>) -> (KafkaErrorCode, &str) {
    let message = message.unwrap_or_default();
    match (code, error_tag::split(Tag::Broker, message)) {
        (ErrorCode::UnknownServerError, (text, Some(real))) => (real, text),
        _ => (code.into(), message),
    }
}

fn describe(code: ErrorCode, message: Option<&str>) -> String {
    match untagged(code, message) {
        (code, "") => code.to_string(),
        (code, message) => format!("{code}: {message}"),
    }
}

impl ClientError {
    /// Whether the same call may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Unreachable { .. }
            | ClientError::Connection { .. }
            | ClientError::RequestTimeout { .. }
            | ClientError::Malformed { .. }
            | ClientError::UnknownBroker(_) => true,
            ClientError::Broker { code, message, .. } => {
                untagged(*code, message.as_deref()).0.is_retriable()
            }
            ClientError::UnsupportedApi { .. }
            | ClientError::UnknownPartition { .. }
            | ClientError::DeliveryTimeout { .. }
            | ClientError::BufferFull(_)
            | ClientError::RecordTooLarge { .. }
            | ClientError::Corrupt { .. }
            | ClientError::Invalid(_)
            | ClientError::Closed => false,
        }
    }

    /// Returns whether the broker rejected the client's credentials, a certificate is invalid, or
    /// the listener reported that it uses another protocol or mechanism. Such an error is
    /// [`ClientError::Invalid`] and is not retriable.
    pub fn is_authentication_failure(&self) -> bool {
        self.authentication_code().is_some()
    }

    fn authentication_code(&self) -> Option<KafkaErrorCode> {
        match self {
            ClientError::Invalid(text) => error_tag::split(Tag::Authentication, text).1,
            _ => None,
        }
    }

    /// Returns an authentication failure that no error code of a broker reports.
    pub(super) fn authentication(peer: &str, reason: impl std::fmt::Display) -> ClientError {
        ClientError::authentication_rejected(peer, KafkaErrorCode::NONE, reason)
    }

    pub(super) fn authentication_rejected(
        peer: &str,
        code: KafkaErrorCode,
        reason: impl std::fmt::Display,
    ) -> ClientError {
        let text = format!("authentication with {peer} failed: {reason}");
        ClientError::Invalid(error_tag::append(Tag::Authentication, &text, code))
    }

    /// Returns the error code with which a broker responded, also to an authentication attempt.
    pub fn kafka_code(&self) -> Option<KafkaErrorCode> {
        match self {
            ClientError::Broker { code, message, .. } => {
                Some(untagged(*code, message.as_deref()).0)
            }
            _ => (self.authentication_code()).filter(|code| *code != KafkaErrorCode::NONE),
        }
    }

    /// Returns the code of a [`ClientError::Broker`]. A code that [`ErrorCode`] lacks becomes
    /// [`ErrorCode::UnknownServerError`], so prefer [`ClientError::kafka_code`].
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Broker { code, .. } => Some(*code),
            _ => None,
        }
    }

    pub(super) fn request_timeout(peer: Arc<str>, api: Api, timeout: Duration) -> ClientError {
        match ApiKey::from_code(api.code()) {
            Some(api) => ClientError::RequestTimeout { peer, api, timeout },
            None => ClientError::Connection {
                peer,
                reason: format!("no response to {api} within {} ms", timeout.as_millis()).into(),
            },
        }
    }

    pub(super) fn unsupported_api(peer: Arc<str>, api: Api) -> ClientError {
        match ApiKey::from_code(api.code()) {
            Some(api) => ClientError::UnsupportedApi { peer, api },
            None => ClientError::Broker {
                subject: peer,
                code: ErrorCode::UnsupportedVersion,
                message: Some(
                    format!("it has no version of {api} that this client can use").into(),
                ),
            },
        }
    }

    pub(super) fn malformed(peer: Arc<str>, api: Api, reason: &str) -> ClientError {
        match ApiKey::from_code(api.code()) {
            Some(api) => ClientError::Malformed {
                peer,
                api,
                reason: reason.into(),
            },
            None => ClientError::Connection {
                peer,
                reason: format!("malformed {api} response: {reason}").into(),
            },
        }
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
        let (listed, text) = (ErrorCode::from(code), message.unwrap_or_default());
        // A broker's own text must not be mistaken for a tag.
        let needs_tag = untagged(listed, message) != (code, text);
        ClientError::Broker {
            subject: subject.into(),
            code: listed,
            message: if needs_tag {
                Some(error_tag::append(Tag::Broker, text, code))
            } else {
                message.map(Arc::from)
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_and_message_of_a_broker_can_be_read_back() {
        let lookalike = "no [Kafka error: GROUP_AUTHORIZATION_FAILED (30)]";
        for number in (-2..140).chain([i16::MAX]).filter(|number| *number != 0) {
            let code = KafkaErrorCode::from_code(number);
            for message in [None, Some("denied"), Some(lookalike)] {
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
        let rejected = ClientError::authentication_rejected("b:1", code, "wrong");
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
