//! The rules that a topic's settings impose on produced batches.

use ringlog_config::{StoredCompression, TopicConfig};
use ringlog_protocol::batch::{Codec, Compression, DECOMPRESSED_SIZE_MAX, ProduceLimits};
use ringlog_protocol::types::Timestamp;

use crate::shard::kernel::metadata::state::TopicView;

impl TopicView {
    pub(crate) fn produce_limits(&self, produce_version: i16, now: Timestamp) -> ProduceLimits {
        let config = &*self.config;
        ProduceLimits {
            produce_version,
            max_message_bytes: config.max_message_bytes as usize,
            decompressed_size_max: DECOMPRESSED_SIZE_MAX,
            compression: compression(config),
            timestamp_type: match config.message_timestamp_type {
                ringlog_config::TimestampType::CreateTime => {
                    ringlog_protocol::batch::TimestampType::CreateTime
                }
                ringlog_config::TimestampType::LogAppendTime => {
                    ringlog_protocol::batch::TimestampType::LogAppendTime
                }
            },
            timestamp_before_max_ms: config.message_timestamp_before_max_ms,
            timestamp_after_max_ms: config.message_timestamp_after_max_ms,
            is_compacted: config.cleanup_policy.compact,
            now,
        }
    }

    /// Returns `max.decompressed.message.bytes`.
    pub(crate) fn decompressed_record_size_max(&self) -> usize {
        self.config.max_decompressed_message_bytes as usize
    }
}

fn compression(config: &TopicConfig) -> Option<Compression> {
    let (codec, level) = match config.compression {
        StoredCompression::Producer => return None,
        StoredCompression::Uncompressed => (Codec::None, None),
        StoredCompression::Gzip => (Codec::Gzip, config.compression_gzip_level),
        StoredCompression::Snappy => (Codec::Snappy, None),
        StoredCompression::Lz4 => (Codec::Lz4, None),
        StoredCompression::Zstd => (Codec::Zstd, Some(config.compression_zstd_level)),
    };
    Some(Compression { codec, level })
}
