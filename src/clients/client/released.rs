//! Released items that mention [`ErrorCode`], and their conversions.
//!
//! [`ClientError`] cannot gain a field or a variant, so it carries the rest of a [`CallError`] in a
//! tag: a suffix of its text, such as ` [Kafka error: GROUP_AUTHORIZATION_FAILED (30)]`. Only this
//! module writes and parses tags, and `Display` omits them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ringlog_base::protocol::ApiKey;
use ringlog_base::types::{
    ErrorCode, KafkaErrorCode, LeaderEpoch, NodeId, PartitionIndex, TopicId, TopicPartition,
};

use super::admin_topics::ReplicaView;
use super::connection::Connection;
use super::error::CallError;

/// An error of the client. Cheap to clone: one broken connection fails all that is in flight on it.
///
/// For an [`Api`] without an [`ApiKey`], `Connection` takes the place of `RequestTimeout` and
/// `Malformed`, and `Broker` with UNSUPPORTED_VERSION takes the place of `UnsupportedApi`.
///
/// [`Api`]: ringlog_base::protocol::Api
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// No address of the list could be connected to.
    Unreachable {
        servers: Arc<str>,
        reason: Arc<str>,
    },
    /// A connection that could not be opened, or ended with requests in flight.
    Connection {
        peer: Arc<str>,
        reason: Arc<str>,
    },
    RequestTimeout {
        peer: Arc<str>,
        api: ApiKey,
        timeout: Duration,
    },
    /// The broker and the client have no version of this API in common.
    UnsupportedApi {
        peer: Arc<str>,
        api: ApiKey,
    },
    /// Bytes that are not a response. The connection was closed.
    Malformed {
        peer: Arc<str>,
        api: ApiKey,
        reason: Arc<str>,
    },
    /// A broker's error code; `subject` is the topic, partition or request that it is about.
    /// [`ClientError::kafka_code`] returns the code even if [`ErrorCode`] lacks it.
    Broker {
        subject: Arc<str>,
        code: ErrorCode,
        message: Option<Arc<str>>,
    },
    UnknownBroker(NodeId),
    UnknownPartition {
        topic: Arc<str>,
        partition: i32,
        count: usize,
    },
    /// `reason` is the latest obstacle to the delivery.
    DeliveryTimeout {
        timeout: Duration,
        reason: Arc<str>,
    },
    BufferFull(Duration),
    RecordTooLarge {
        size: usize,
        max: usize,
    },
    /// A fetched batch is corrupt.
    Corrupt {
        subject: Arc<str>,
        reason: Arc<str>,
    },
    /// An invalid option or argument, or an
    /// [authentication failure](ClientError::is_authentication_failure).
    Invalid(Arc<str>),
    Closed,
}

/// Converts between the two error types. `$arms` handles the variants in which they differ.
macro_rules! convert {
    ($error:expr, $from:ident => $to:ident, { $($arms:tt)* }) => {
        match $error {
            $from::Unreachable { servers, reason } => $to::Unreachable { servers, reason },
            $from::Connection { peer, reason } => $to::Connection { peer, reason },
            $from::RequestTimeout { peer, api, timeout } => {
                $to::RequestTimeout { peer, api, timeout }
            }
            $from::UnsupportedApi { peer, api } => $to::UnsupportedApi { peer, api },
            $from::Malformed { peer, api, reason } => $to::Malformed { peer, api, reason },
            $from::UnknownBroker(node) => $to::UnknownBroker(node),
            $from::UnknownPartition { topic, partition, count } => {
                $to::UnknownPartition { topic, partition, count }
            }
            $from::DeliveryTimeout { timeout, reason } => $to::DeliveryTimeout { timeout, reason },
            $from::BufferFull(timeout) => $to::BufferFull(timeout),
            $from::RecordTooLarge { size, max } => $to::RecordTooLarge { size, max },
            $from::Corrupt { subject, reason } => $to::Corrupt { subject, reason },
            $from::Closed => $to::Closed,
            $($arms)*
        }
    };
}

impl ClientError {
    /// Whether the same call may succeed later.
    pub fn is_retriable(&self) -> bool {
        self.to_call_error().is_retriable()
    }

    /// Returns whether the broker rejected the client's credentials, a certificate is invalid, or
    /// the listener reported that it uses another protocol or mechanism. Such an error is
    /// [`ClientError::Invalid`] and is not retriable.
    pub fn is_authentication_failure(&self) -> bool {
        self.to_call_error().is_authentication_failure()
    }

    /// Returns the error code with which a broker responded, also to an authentication attempt.
    pub fn kafka_code(&self) -> Option<KafkaErrorCode> {
        self.to_call_error().kafka_code()
    }

    /// Returns the code of a [`ClientError::Broker`]. A code that [`ErrorCode`] lacks becomes
    /// [`ErrorCode::UnknownServerError`], so prefer [`ClientError::kafka_code`].
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Broker { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns the complete code of a [`ClientError::Broker`].
    #[doc(hidden)]
    pub fn broker_code(&self) -> Option<KafkaErrorCode> {
        self.to_call_error().broker_code()
    }

    /// This is private and not a `From`, so that no error passes through a tag inside the client.
    fn to_call_error(&self) -> CallError {
        convert!(self.clone(), ClientError => CallError, {
            ClientError::Broker { subject, code, message } => {
                let (code, text) = untagged(code, message.as_deref());
                let message = message.is_some().then(|| text.into());
                CallError::Broker { subject, code, message }
            }
            ClientError::Invalid(text) => match split_tag(Tag::Authentication, &text) {
                (text, Some(code)) => CallError::Authentication { text: text.into(), code },
                (_, None) => CallError::Invalid(text),
            },
        })
    }
}

impl From<CallError> for ClientError {
    fn from(error: CallError) -> ClientError {
        convert!(error, CallError => ClientError, {
            CallError::Broker { subject, code, mut message } => {
                let text = message.as_deref().unwrap_or_default();
                // A broker's own text must not be mistaken for a tag.
                if untagged(code.into(), Some(text)) != (code, text) {
                    message = Some(append_tag(Tag::Broker, text, code));
                }
                ClientError::Broker { subject, code: code.into(), message }
            }
            CallError::Authentication { text, code } => {
                ClientError::Invalid(append_tag(Tag::Authentication, &text, code))
            }
            CallError::Invalid(text) => ClientError::Invalid(text),
        })
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.to_call_error(), f)
    }
}

impl std::error::Error for ClientError {}

impl Connection {
    /// Ends the connection for every clone; what is in flight fails with `reason`.
    pub fn close(&self, reason: ClientError) {
        self.end(reason.to_call_error());
    }
}

/// What a tag's code stands for.
#[derive(Clone, Copy)]
enum Tag {
    /// The real code of a `Broker` error whose field says UNKNOWN_SERVER_ERROR.
    Broker,
    /// Makes an `Invalid` error an authentication failure. NONE if no broker sent a code.
    Authentication,
}

impl Tag {
    fn opening(self) -> &'static str {
        match self {
            Tag::Broker => " [Kafka error: ",
            Tag::Authentication => " [authentication error: ",
        }
    }
}

fn append_tag(tag: Tag, text: &str, code: KafkaErrorCode) -> Arc<str> {
    let name = code.name().unwrap_or("UNKNOWN");
    format!("{text}{}{name} ({})]", tag.opening(), code.code()).into()
}

/// Returns the text before the tag and the tag's code, or all of a text that has no such tag.
fn split_tag(tag: Tag, text: &str) -> (&str, Option<KafkaErrorCode>) {
    let parse = || {
        let (before, inside) = text.strip_suffix(")]")?.rsplit_once(tag.opening())?;
        let (_name, number) = inside.split_once(" (")?;
        Some((before, KafkaErrorCode::from_code(number.parse().ok()?)))
    };
    parse().map_or((text, None), |(before, code)| (before, Some(code)))
}

/// Returns the real code of a [`ClientError::Broker`], and its message without the tag.
fn untagged(code: ErrorCode, message: Option<&str>) -> (KafkaErrorCode, &str) {
    let message = message.unwrap_or_default();
    match (code, split_tag(Tag::Broker, message)) {
        (ErrorCode::UnknownServerError, (text, Some(real))) => (real, text),
        _ => (code.into(), message),
    }
}

/// A topic.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicView {
    pub name: Arc<str>,
    /// [`TopicId::ZERO`] from a broker older than Metadata version 10.
    pub topic_id: TopicId,
    pub is_internal: bool,
    /// Why the topic cannot be used; [`ErrorCode::None`] when it can.
    pub error: ErrorCode,
    /// By index, without gaps; empty when there is an error.
    pub partitions: Vec<PartitionView>,
}

/// A partition.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionView {
    pub partition: PartitionIndex,
    pub error: ErrorCode,
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
}

/// A log directory of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirView {
    pub path: String,
    /// [`ErrorCode::KafkaStorageError`] when it is offline; then nothing else is known of it.
    pub error: ErrorCode,
    /// The size of its file system; `None` from a broker older than DescribeLogDirs version 4.
    pub total_bytes: Option<u64>,
    /// The free space that the broker can use.
    pub usable_bytes: Option<u64>,
    pub replicas: BTreeMap<TopicPartition, ReplicaView>,
}

impl TopicView {
    #[doc(hidden)]
    pub fn kafka_code(&self) -> KafkaErrorCode {
        self.error.into()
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
                let typed = CallError::check(number, || "g".into(), message).unwrap_err();
                let error = ClientError::from(typed);
                assert_eq!(ClientError::from(error.to_call_error()), error);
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
        let rejected = ClientError::from(CallError::authentication_rejected("b:1", code, "wrong"));
        assert_eq!(rejected.kafka_code(), Some(code));
        let local = ClientError::from(CallError::authentication("b:1", "wrong"));
        assert_eq!(local.kafka_code(), None);
        for error in [rejected, local] {
            assert!(error.is_authentication_failure() && error.code().is_none());
            assert_eq!(error.to_string(), "authentication with b:1 failed: wrong");
            let same_words = ClientError::Invalid(error.to_string().into());
            assert!(!same_words.is_authentication_failure());
        }
    }
}
