//! [`TopicConfig`], the public subset of a topic's settings. Its fields are all public, so it
//! cannot gain any. Each function here converts from [`TopicSettings`], which new code uses.

use std::collections::BTreeMap;
use std::time::Duration;

use super::error::InvalidTopicConfig;
use super::settings::Settings;
use super::topic::{AckClass, CleanupPolicy, StoredCompression, TimestampType, TopicSettings};

/// A topic's settings, except those of the log cleaner and of replication throttles.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicConfig {
    pub cleanup_policy: CleanupPolicy,
    pub compression: StoredCompression,
    /// 1 to 9; `None` is gzip's own default.
    pub compression_gzip_level: Option<i32>,
    pub compression_zstd_level: i32,
    pub file_delete_delay: Duration,
    /// `flush.before.ack`; see [`TopicConfig::ack_class`].
    pub flush_before_ack: bool,
    /// Records between two flushes of a kill-safe log; `u64::MAX >> 1` is never.
    pub flush_messages: u64,
    /// Longest time that a record of a kill-safe log stays unflushed; `None`: no limit.
    pub flush_interval: Option<Duration>,
    pub index_interval_bytes: u32,
    pub max_message_bytes: u32,
    pub message_timestamp_type: TimestampType,
    /// How much earlier than the broker's clock a CreateTime may be; `i64::MAX`: any.
    pub message_timestamp_before_max_ms: i64,
    /// How much later than the broker's clock a CreateTime may be; `i64::MAX`: any.
    pub message_timestamp_after_max_ms: i64,
    pub min_insync_replicas: u32,
    /// Size above which old segments are deleted; `None`: no limit.
    pub retention_bytes: Option<u64>,
    /// Age at which segments are deleted; `None`: never.
    pub retention: Option<Duration>,
    pub segment_bytes: u32,
    pub segment_index_bytes: u32,
    /// Age at which a segment is rolled, in the time of its records.
    pub segment_ms: i64,
}

impl TopicConfig {
    /// Resolves a topic's settings from the broker's and the topic's overrides (name to text).
    ///
    /// The error is the message of an `INVALID_CONFIG` response.
    pub fn resolve(
        broker: &Settings,
        overrides: &BTreeMap<String, String>,
    ) -> Result<TopicConfig, InvalidTopicConfig> {
        Ok(TopicConfig::of(&TopicSettings::resolve(broker, overrides)?))
    }

    /// Resolves the settings of an existing topic. Overrides that are no longer valid, because the
    /// broker's limits have changed, are ignored and returned by name with the reason.
    pub fn resolve_stored(
        broker: &Settings,
        overrides: &BTreeMap<String, String>,
    ) -> (TopicConfig, BTreeMap<String, InvalidTopicConfig>) {
        let (settings, ignored) = TopicSettings::resolve_stored(broker, overrides);
        (TopicConfig::of(&settings), ignored)
    }

    /// Returns every topic key with its value and its source.
    pub fn settings(
        broker: &Settings,
        overrides: &BTreeMap<String, String>,
    ) -> Result<Settings, InvalidTopicConfig> {
        TopicSettings::values(broker, overrides)
    }

    /// Returns when a record may be acknowledged. `flush.messages=1` has the same effect as
    /// `flush.before.ack`.
    pub fn ack_class(&self) -> AckClass {
        AckClass::of(self.flush_before_ack, self.flush_messages)
    }

    #[doc(hidden)]
    pub fn of(settings: &TopicSettings) -> TopicConfig {
        TopicConfig {
            cleanup_policy: settings.cleanup_policy,
            compression: settings.compression,
            compression_gzip_level: settings.compression_gzip_level,
            compression_zstd_level: settings.compression_zstd_level,
            file_delete_delay: settings.file_delete_delay,
            flush_before_ack: settings.flush_before_ack,
            flush_messages: settings.flush_messages,
            flush_interval: settings.flush_interval,
            index_interval_bytes: settings.index_interval_bytes,
            max_message_bytes: settings.max_message_bytes,
            message_timestamp_type: settings.message_timestamp_type,
            message_timestamp_before_max_ms: settings.message_timestamp_before_max_ms,
            message_timestamp_after_max_ms: settings.message_timestamp_after_max_ms,
            min_insync_replicas: settings.min_insync_replicas.unwrap_or(1),
            retention_bytes: settings.retention_bytes,
            retention: settings.retention,
            segment_bytes: settings.segment_bytes,
            segment_index_bytes: settings.segment_index_bytes,
            segment_ms: settings.segment_ms,
        }
    }
}
