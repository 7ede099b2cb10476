//! The errors of a consumer.

use std::sync::Arc;
use std::time::Duration;

use ringlog_protocol::types::{KafkaErrorCode, Offset, TopicPartition};

use crate::error::ClientError;

/// An error of a [`Consumer`](super::Consumer) or a [`ShareConsumer`](super::ShareConsumer).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConsumerError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The coordinator rejected a request. `code` is Kafka's error code.
    #[error("{subject}: {}", describe(*.code, .message.as_deref()))]
    Coordinator {
        subject: Arc<str>,
        code: i16,
        message: Option<Arc<str>>,
    },
    /// A commit failed because the group has rebalanced without this consumer, or because the
    /// consumer assigned its partitions manually and the group has members.
    #[error(
        "cannot commit offsets: this consumer is not an active member of group `{}`, so its \
         partitions may belong to another consumer",
        .group_id.escape_debug()
    )]
    NotAMember { group_id: Arc<str> },
    #[error("{0} has no committed offset, and auto.offset.reset is none; seek to a position")]
    NoOffset(TopicPartition),
    #[error("{0} is not assigned to this consumer")]
    NotAssigned(TopicPartition),
    /// A partition cannot be read. Later polls try again unless it is paused.
    #[error("{error}")]
    Fetch {
        partition: TopicPartition,
        error: ClientError,
    },
    /// The position stays at `offset`. Seek to the next offset to skip the record.
    #[error("cannot deserialize the record at offset {offset} of {partition}: {reason}")]
    Deserialization {
        partition: TopicPartition,
        offset: Offset,
        reason: Arc<str>,
    },
    /// A share consumer's acknowledgements for a partition were not confirmed.
    #[error("cannot acknowledge records of {partition}: {reason}; they may be delivered again")]
    Acknowledge {
        partition: TopicPartition,
        reason: Arc<str>,
    },
    /// The rebalance completed regardless.
    #[error("the rebalance listener failed: {0}")]
    Listener(Arc<str>),
    #[error("cannot {action} within default.api.timeout.ms ({} ms)", .timeout.as_millis())]
    Timeout { action: Arc<str>, timeout: Duration },
}

impl ConsumerError {
    pub(super) fn invalid(message: impl Into<Arc<str>>) -> ConsumerError {
        ConsumerError::Client(ClientError::Invalid(message.into()))
    }

    /// Returns [`ConsumerError::Coordinator`] unless `code` is 0.
    pub(super) fn check(
        code: i16,
        subject: impl FnOnce() -> String,
        message: Option<&str>,
    ) -> Result<(), ConsumerError> {
        if code == 0 {
            return Ok(());
        }
        Err(ConsumerError::Coordinator {
            subject: subject().into(),
            code,
            message: message.filter(|it| !it.is_empty()).map(Arc::from),
        })
    }

    pub(super) fn response_error(&self) -> Option<KafkaErrorCode> {
        match self {
            ConsumerError::Coordinator { code, .. } => KafkaErrorCode::error_of(*code),
            _ => None,
        }
    }

    /// Returns whether the coordinator responded with a retriable error code.
    pub(super) fn has_retriable_code(&self) -> bool {
        self.response_error().is_some_and(|it| it.is_retriable())
    }

    /// Returns whether the same request may succeed later.
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            ConsumerError::Client(error) => error.is_retriable(),
            _ => self.has_retriable_code(),
        }
    }
}

/// Returns Kafka's name of an error code, followed by the broker's message or a remedy.
fn describe(code: i16, message: Option<&str>) -> String {
    let code = KafkaErrorCode::from_code(code);
    match message.or(remedy(code)) {
        Some(detail) => format!("{code}: {detail}"),
        None => code.to_string(),
    }
}

fn remedy(error: KafkaErrorCode) -> Option<&'static str> {
    Some(match error {
        KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL => {
            "the group's members share no assignor with this consumer; check \
             partition.assignment.strategy"
        }
        KafkaErrorCode::INVALID_SESSION_TIMEOUT => {
            "session.timeout.ms must be between the broker's group.min.session.timeout.ms and \
             group.max.session.timeout.ms"
        }
        KafkaErrorCode::FENCED_INSTANCE_ID | KafkaErrorCode::UNRELEASED_INSTANCE_ID => {
            "another consumer has the same group.instance.id"
        }
        KafkaErrorCode::OFFSET_METADATA_TOO_LARGE => {
            "the metadata exceeds the broker's offset.metadata.max.bytes"
        }
        _ => return None,
    })
}
