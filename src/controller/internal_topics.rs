//! Keeps changes of the coordinators' topics from losing their state.

use ringlog_config::Overrides;
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::metadata::{
    GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC, is_internal_topic,
};

use super::placement::ApiError;

/// Adds the cleanup settings that an internal topic needs, unless they are set. The broker's
/// defaults would delete live state by its age.
pub(super) fn add_cleanup_settings(topic: &str, overrides: &mut Overrides) {
    let settings: &[(&str, &str)] = match topic {
        GROUP_METADATA_TOPIC | TRANSACTION_STATE_TOPIC => &[("cleanup.policy", "compact")],
        // The share coordinator prunes its log itself.
        SHARE_GROUP_STATE_TOPIC => &[
            ("cleanup.policy", "delete"),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
        ],
        _ => &[],
    };
    for &(key, value) in settings {
        overrides
            .entry(key.to_owned())
            .or_insert_with(|| value.to_owned());
    }
}

/// Rejects more partitions for an internal topic, because their count decides each coordinator.
pub(super) fn check_may_grow(topic: &str) -> Result<(), ApiError> {
    if !is_internal_topic(topic) {
        return Ok(());
    }
    let message = format!(
        "The partition count of the internal topic {topic} cannot change: groups and \
         transactional IDs would move to partitions that lack their state."
    );
    Err(ApiError(KafkaErrorCode::POLICY_VIOLATION, message))
}
