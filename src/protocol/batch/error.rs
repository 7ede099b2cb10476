//! Batch errors, and their error codes for clients.

use super::compression::Codec;
use crate::types::{ErrorCode, KafkaErrorCode, Offset, Timestamp};

/// Why a batch is rejected. [`BatchError::kafka_code`] gives the producer the same code as Kafka
/// (measured on 4.1.1). The message suits `error_message` of a Produce response.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BatchError {
    #[error("the records field contains no batch")]
    Empty,
    #[error("truncated batch: expected {needed} bytes, found {available}")]
    Truncated { needed: usize, available: usize },
    #[error("batch length {0} is smaller than the batch header")]
    Length(i32),
    #[error(
        "message format v{0} is not supported; use a client that sends record batches with magic 2"
    )]
    OldMagic(i8),
    #[error("unknown magic byte {0}")]
    UnknownMagic(i8),
    #[error("{0} bytes follow the batch; exactly one batch per partition is allowed")]
    MoreThanOne(usize),
    #[error("base offset is {0}, but a producer must send 0")]
    BaseOffset(Offset),
    #[error(
        "batch size of {size} bytes exceeds max.message.bytes ({max}); send smaller batches or \
         raise the limit"
    )]
    TooLarge { size: usize, max: usize },
    #[error("stored CRC {stored:#010x} does not match the computed {computed:#010x}")]
    Crc { stored: u32, computed: u32 },
    #[error("record count {count} does not match last offset delta {last_offset_delta}")]
    Count { count: i32, last_offset_delta: i32 },
    #[error("clients may not write control records")]
    Control,
    #[error("invalid base sequence {base_sequence} for producer id {producer_id}")]
    Sequence {
        producer_id: i64,
        base_sequence: i32,
    },
    #[error("unknown compression codec {0}")]
    UnknownCodec(u8),
    #[error("zstd compression requires Produce version 7 or later")]
    ZstdTooEarly,
    #[error("a producer may not set the timestamp type to LogAppendTime")]
    TimestampType,
    #[error("timestamp {timestamp} of record {index} is out of range [{min}, {max}]")]
    Timestamp {
        index: i32,
        timestamp: Timestamp,
        min: Timestamp,
        max: Timestamp,
    },
    #[error("record {0} has no key; a compacted topic requires one")]
    MissingKey(i32),
    #[error("record {index}: {fault}")]
    Record { index: i32, fault: &'static str },
    #[error("unexpected bytes after the last record")]
    TrailingBytes,
    #[error("cannot decompress the records ({0:?})")]
    Decompression(Codec),
    #[error("the records exceed {0} bytes when decompressed")]
    DecompressedTooLarge(usize),
    #[error("invalid control record: {0}")]
    ControlRecord(&'static str),
}

impl BatchError {
    /// Returns [`BatchError::kafka_code`] as an [`ErrorCode`].
    pub fn error_code(&self) -> ErrorCode {
        self.kafka_code().into()
    }

    /// Returns the error code that the producer of such a batch receives.
    pub fn kafka_code(&self) -> KafkaErrorCode {
        match self {
            BatchError::Length(_) | BatchError::UnknownMagic(_) | BatchError::Crc { .. } => {
                KafkaErrorCode::CORRUPT_MESSAGE
            }
            BatchError::TooLarge { .. } => KafkaErrorCode::MESSAGE_TOO_LARGE,
            BatchError::ZstdTooEarly => KafkaErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            BatchError::TimestampType | BatchError::Timestamp { .. } => {
                KafkaErrorCode::INVALID_TIMESTAMP
            }
            BatchError::Empty
            | BatchError::Truncated { .. }
            | BatchError::OldMagic(_)
            | BatchError::MoreThanOne(_)
            | BatchError::BaseOffset(_)
            | BatchError::Count { .. }
            | BatchError::Control
            | BatchError::Sequence { .. }
            | BatchError::UnknownCodec(_)
            | BatchError::MissingKey(_)
            | BatchError::Record { .. }
            | BatchError::TrailingBytes
            | BatchError::Decompression(_)
            | BatchError::DecompressedTooLarge(_)
            | BatchError::ControlRecord(_) => KafkaErrorCode::INVALID_RECORD,
        }
    }

    /// Returns whether Kafka's partition leader detects this error during the append. The request
    /// handler detects the others earlier (`ProduceRequest.validateRecords`, CRC, sizes), and their
    /// responses have no log start offset.
    pub fn is_of_leader(&self) -> bool {
        match self {
            BatchError::BaseOffset(_)
            | BatchError::Count { .. }
            | BatchError::Control
            | BatchError::Sequence { .. }
            | BatchError::UnknownCodec(_)
            | BatchError::TimestampType
            | BatchError::Timestamp { .. }
            | BatchError::MissingKey(_)
            | BatchError::Record { .. }
            | BatchError::TrailingBytes
            | BatchError::Decompression(_)
            | BatchError::DecompressedTooLarge(_)
            | BatchError::ControlRecord(_) => true,
            BatchError::Empty
            | BatchError::Truncated { .. }
            | BatchError::Length(_)
            | BatchError::OldMagic(_)
            | BatchError::UnknownMagic(_)
            | BatchError::MoreThanOne(_)
            | BatchError::TooLarge { .. }
            | BatchError::Crc { .. }
            | BatchError::ZstdTooEarly => false,
        }
    }

    /// The record at fault, counted from 0, for `record_errors` of a Produce response (KIP-467).
    pub fn record_index(&self) -> Option<i32> {
        match self {
            BatchError::Timestamp { index, .. }
            | BatchError::MissingKey(index)
            | BatchError::Record { index, .. } => Some(*index),
            _ => None,
        }
    }
}
