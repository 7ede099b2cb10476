//! The rules for topic names (org.apache.kafka.common.internals.Topic).

pub use ringlog_log_state::CLUSTER_METADATA_TOPIC;
use ringlog_protocol::types::TOPIC_NAME_SIZE_MAX;

/// Committed offsets and members of groups.
pub const GROUP_METADATA_TOPIC: &str = "__consumer_offsets";

/// State of transactions.
pub const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";

/// State of share partitions.
pub const SHARE_GROUP_STATE_TOPIC: &str = "__share_group_state";

/// Whether the broker itself writes this topic (`is_internal` of a Metadata response).
pub fn is_internal_topic(name: &str) -> bool {
    matches!(
        name,
        GROUP_METADATA_TOPIC | TRANSACTION_STATE_TOPIC | SHARE_GROUP_STATE_TOPIC
    )
}

/// Checks a name for a new topic; the error is the message that the client gets with
/// `INVALID_TOPIC_EXCEPTION`.
pub fn validate_topic_name(name: &str) -> Result<(), String> {
    let reason = if name.is_empty() {
        "the empty string is not allowed".to_owned()
    } else if name == "." || name == ".." {
        format!("'{name}' is not allowed")
    } else if name.len() > TOPIC_NAME_SIZE_MAX && name.is_ascii() {
        format!(
            "the length of '{name}' is longer than the max allowed length {TOPIC_NAME_SIZE_MAX}"
        )
    } else if !name.bytes().all(is_legal) {
        let legal = "ASCII alphanumerics, '.', '_' and '-'";
        format!("'{name}' contains one or more characters other than {legal}")
    } else {
        return Ok(());
    };
    Err(format!("Topic name is invalid: {reason}"))
}

/// Two names with the same key collide: metrics write `.` as `_`. `None` when the name has neither.
pub fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

fn is_legal(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')
}
