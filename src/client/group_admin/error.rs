//! Errors of the group admin calls.

use ringlog_protocol::types::KafkaErrorCode;

use crate::error::ClientError;

/// An error of a group admin call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The group with this ID does not exist.
    #[error("group `{0}` does not exist")]
    NotFound(String),
    /// The group with this ID has members, and the change requires an empty group.
    #[error("group `{0}` has active members; stop them and try again")]
    Active(String),
    /// The offsets of a topic cannot be deleted while a member subscribes to it.
    #[error("group `{group_id}` is subscribed to topic `{topic}`; stop its consumers first")]
    Subscribed { group_id: String, topic: String },
    /// Any other error code from the coordinator. `subject` names the group or partition.
    #[error("{subject}: {}", KafkaErrorCode::from_code(*.code))]
    Rejected { subject: String, code: i16 },
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl GroupError {
    /// Converts the error code of a group.
    pub(super) fn check(code: i16, group_id: &str) -> Result<(), GroupError> {
        Err(match KafkaErrorCode::error_of(code) {
            None => return Ok(()),
            Some(KafkaErrorCode::GROUP_ID_NOT_FOUND) => GroupError::NotFound(group_id.to_owned()),
            // A commit without a member ID gets UNKNOWN_MEMBER_ID unless the group is empty.
            Some(
                KafkaErrorCode::NON_EMPTY_GROUP
                | KafkaErrorCode::UNKNOWN_MEMBER_ID
                | KafkaErrorCode::REBALANCE_IN_PROGRESS,
            ) => GroupError::Active(group_id.to_owned()),
            Some(_) => GroupError::Rejected {
                subject: format!("group `{group_id}`"),
                code,
            },
        })
    }

    /// Converts the error code of one of a group's partitions.
    pub(super) fn check_partition(
        code: i16,
        group_id: &str,
        topic: &str,
        partition: i32,
    ) -> Result<(), GroupError> {
        GroupError::check(code, group_id).map_err(|error| match error {
            _ if code == KafkaErrorCode::GROUP_SUBSCRIBED_TO_TOPIC.code() => {
                GroupError::Subscribed {
                    group_id: group_id.to_owned(),
                    topic: topic.to_owned(),
                }
            }
            GroupError::Rejected { subject, code } => GroupError::Rejected {
                subject: format!("{topic}-{partition} in {subject}"),
                code,
            },
            other => other,
        })
    }

    /// Returns the error for a response that lacks a requested group or partition.
    pub(super) fn omitted(subject: String) -> GroupError {
        GroupError::from(ClientError::Broker {
            subject: subject.into(),
            code: KafkaErrorCode::UNKNOWN_SERVER_ERROR,
            message: Some("the broker's response omits it".into()),
        })
    }
}
