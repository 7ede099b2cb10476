//! The commonest error codes as an enum, for programs. Ringlog itself uses [`KafkaErrorCode`].

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{KafkaErrorCode, error_name};

/// A subset of Kafka's error codes. It cannot gain variants; [`KafkaErrorCode`] is complete.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
#[repr(i16)]
pub enum ErrorCode {
    UnknownServerError = -1,
    None = 0,
    OffsetOutOfRange = 1,
    CorruptMessage = 2,
    UnknownTopicOrPartition = 3,
    InvalidFetchSize = 4,
    LeaderNotAvailable = 5,
    NotLeaderOrFollower = 6,
    RequestTimedOut = 7,
    BrokerNotAvailable = 8,
    ReplicaNotAvailable = 9,
    MessageTooLarge = 10,
    NetworkException = 13,
    CoordinatorLoadInProgress = 14,
    CoordinatorNotAvailable = 15,
    NotCoordinator = 16,
    InvalidTopicException = 17,
    RecordListTooLarge = 18,
    NotEnoughReplicas = 19,
    NotEnoughReplicasAfterAppend = 20,
    InvalidRequiredAcks = 21,
    TopicAuthorizationFailed = 29,
    ClusterAuthorizationFailed = 31,
    InvalidTimestamp = 32,
    UnsupportedVersion = 35,
    TopicAlreadyExists = 36,
    InvalidPartitions = 37,
    InvalidReplicationFactor = 38,
    InvalidReplicaAssignment = 39,
    InvalidConfig = 40,
    NotController = 41,
    InvalidRequest = 42,
    UnsupportedForMessageFormat = 43,
    PolicyViolation = 44,
    OutOfOrderSequenceNumber = 45,
    DuplicateSequenceNumber = 46,
    InvalidProducerEpoch = 47,
    InvalidTxnState = 48,
    InvalidProducerIdMapping = 49,
    TransactionalIdAuthorizationFailed = 53,
    KafkaStorageError = 56,
    UnknownProducerId = 59,
    FetchSessionIdNotFound = 70,
    InvalidFetchSessionEpoch = 71,
    ListenerNotFound = 72,
    TopicDeletionDisabled = 73,
    FencedLeaderEpoch = 74,
    UnknownLeaderEpoch = 75,
    UnsupportedCompressionType = 76,
    OffsetNotAvailable = 78,
    InvalidRecord = 87,
    UnstableOffsetCommit = 88,
    ThrottlingQuotaExceeded = 89,
    ProducerFenced = 90,
    UnknownTopicId = 100,
    InconsistentTopicId = 103,
    FetchSessionTopicIdError = 106,
    MismatchedEndpointType = 114,
    UnsupportedEndpointType = 115,
}

impl ErrorCode {
    /// The number on the wire.
    pub fn code(self) -> i16 {
        self as i16
    }

    /// Whether this is an error at all.
    pub fn is_error(self) -> bool {
        self != ErrorCode::None
    }

    /// The code of a number on the wire; an unlisted one is [`ErrorCode::UnknownServerError`].
    pub fn from_code(code: i16) -> ErrorCode {
        ALL.iter()
            .copied()
            .find(|e| e.code() == code)
            .unwrap_or(ErrorCode::UnknownServerError)
    }

    /// Whether a client may simply try again (Kafka's `RetriableException`).
    pub fn is_retriable(self) -> bool {
        // Kafka retries this one too, but this method has always returned false for it.
        self != ErrorCode::UnstableOffsetCommit && KafkaErrorCode::from(self).is_retriable()
    }

    /// Kafka's name of it: `UNKNOWN_TOPIC_OR_PARTITION`.
    pub fn name(self) -> String {
        error_name(self.code())
    }
}

impl std::fmt::Display for ErrorCode {
    /// As Kafka's documents write it: `UNKNOWN_TOPIC_OR_PARTITION (3)`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.name(), self.code())
    }
}

impl From<ErrorCode> for KafkaErrorCode {
    fn from(code: ErrorCode) -> KafkaErrorCode {
        KafkaErrorCode::from_code(code.code())
    }
}

impl From<KafkaErrorCode> for ErrorCode {
    /// Converts a code without a variant to [`ErrorCode::UnknownServerError`].
    fn from(code: KafkaErrorCode) -> ErrorCode {
        ErrorCode::from_code(code.code())
    }
}

impl PartialEq<KafkaErrorCode> for ErrorCode {
    fn eq(&self, other: &KafkaErrorCode) -> bool {
        self.code() == other.code()
    }
}

impl PartialEq<ErrorCode> for KafkaErrorCode {
    fn eq(&self, other: &ErrorCode) -> bool {
        self.code() == other.code()
    }
}

impl Serialize for ErrorCode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_i16(self.code())
    }
}

impl<'de> Deserialize<'de> for ErrorCode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ErrorCode, D::Error> {
        i16::deserialize(deserializer).map(ErrorCode::from_code)
    }
}

const ALL: &[ErrorCode] = {
    use ErrorCode::*;
    &[
        UnknownServerError,
        None,
        OffsetOutOfRange,
        CorruptMessage,
        UnknownTopicOrPartition,
        InvalidFetchSize,
        LeaderNotAvailable,
        NotLeaderOrFollower,
        RequestTimedOut,
        BrokerNotAvailable,
        ReplicaNotAvailable,
        MessageTooLarge,
        NetworkException,
        CoordinatorLoadInProgress,
        CoordinatorNotAvailable,
        NotCoordinator,
        InvalidTopicException,
        RecordListTooLarge,
        NotEnoughReplicas,
        NotEnoughReplicasAfterAppend,
        InvalidRequiredAcks,
        TopicAuthorizationFailed,
        ClusterAuthorizationFailed,
        InvalidTimestamp,
        UnsupportedVersion,
        TopicAlreadyExists,
        InvalidPartitions,
        InvalidReplicationFactor,
        InvalidReplicaAssignment,
        InvalidConfig,
        NotController,
        InvalidRequest,
        UnsupportedForMessageFormat,
        PolicyViolation,
        OutOfOrderSequenceNumber,
        DuplicateSequenceNumber,
        InvalidProducerEpoch,
        InvalidTxnState,
        InvalidProducerIdMapping,
        TransactionalIdAuthorizationFailed,
        KafkaStorageError,
        UnknownProducerId,
        FetchSessionIdNotFound,
        InvalidFetchSessionEpoch,
        ListenerNotFound,
        TopicDeletionDisabled,
        FencedLeaderEpoch,
        UnknownLeaderEpoch,
        UnsupportedCompressionType,
        OffsetNotAvailable,
        InvalidRecord,
        UnstableOffsetCommit,
        ThrottlingQuotaExceeded,
        ProducerFenced,
        UnknownTopicId,
        InconsistentTopicId,
        FetchSessionTopicIdError,
        MismatchedEndpointType,
        UnsupportedEndpointType,
    ]
};

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError;

    use super::*;

    #[test]
    fn the_table_has_no_gaps_and_agrees_with_the_protocol_crate() {
        for number in (-1..=136).filter(|number| *number != 0) {
            let code = KafkaErrorCode::from_code(number);
            assert!(code.name().is_some(), "{code}");
            match ResponseError::try_from_code(number).unwrap() {
                ResponseError::Unknown(_) => assert!(number > 133, "{code}"),
                known => {
                    assert_eq!(code.camel_case_name().to_string(), format!("{known:?}"));
                    // The crate has this one as final, but Kafka 4.4 retries it.
                    let is_newer = code == KafkaErrorCode::CONCURRENT_TRANSACTIONS;
                    assert_eq!(code.is_retriable(), known.is_retriable() || is_newer);
                }
            }
        }
    }

    #[test]
    fn every_listed_code_survives_the_wire() {
        for &error in ALL {
            assert_eq!(ErrorCode::from_code(error.code()), error);
            assert_eq!(KafkaErrorCode::from(error), error);
            assert_ne!(error, KafkaErrorCode::GROUP_AUTHORIZATION_FAILED);
            let variant = format!("{error:?}");
            assert_eq!(
                KafkaErrorCode::from(error).camel_case_name().to_string(),
                variant
            );
            assert_eq!(error.name().replace('_', ""), variant.to_uppercase());
        }
        assert_eq!(error_name(25), "UNKNOWN_MEMBER_ID");
        assert_eq!(ErrorCode::from_code(9999), ErrorCode::UnknownServerError);
        let unknown = KafkaErrorCode::from_code(9999);
        assert_eq!(ErrorCode::from(unknown), ErrorCode::UnknownServerError);
    }

    #[test]
    fn names_are_kafkas() {
        let error = ErrorCode::UnknownTopicOrPartition;
        assert_eq!(error.to_string(), "UNKNOWN_TOPIC_OR_PARTITION (3)");
    }
}
