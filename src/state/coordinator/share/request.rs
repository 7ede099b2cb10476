//! The requests and responses of the share coordinator. Each concerns one share partition.

use std::fmt;

use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Offset, TopicId, TopicIdPartition};

use super::state::ShareState;
use crate::coordinator::machine::Failure;
use crate::coordinator::wire::own;

/// Identifies a share partition. It displays as Kafka's coordinator key, `group:topicId:partition`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SharePartitionKey {
    pub group_id: StrBytes,
    pub partition: TopicIdPartition,
}

impl SharePartitionKey {
    /// Parses a coordinator key. The group ID may contain colons.
    pub fn parse(text: &str) -> Option<SharePartitionKey> {
        let mut parts = text.rsplitn(3, ':');
        let partition = parts.next()?.parse().ok()?;
        let topic_id = TopicId::parse(parts.next()?)?;
        let group_id = parts.next().filter(|id| !id.trim().is_empty())?;
        Some(SharePartitionKey {
            group_id: own(group_id),
            partition: TopicIdPartition {
                topic_id,
                partition,
            },
        })
    }
}

impl fmt::Display for SharePartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TopicIdPartition {
            topic_id,
            partition,
        } = self.partition;
        write!(f, "{}:{topic_id}:{partition}", self.group_id.as_str())
    }
}

#[derive(Clone, Debug)]
pub struct ShareStateRequest {
    pub key: SharePartitionKey,
    pub call: ShareStateCall,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareStateCall {
    /// Replaces the state. With a start offset of -1, the partition's leader chooses the offset.
    Initialize {
        state_epoch: i32,
        start_offset: Offset,
    },
    /// Returns the state, and fences the leaders of earlier epochs.
    Read(LeaderEpoch),
    /// Merges changes into the state. An epoch or start offset of -1 means "unchanged".
    Write(ShareState),
    Delete,
    /// Returns the state without its batches. A missing state has the start offset -1.
    Summarize,
}

/// The result of a call. Only `Read` and `Summarize` fill the state.
pub type StateOutcome = Result<ShareState, Failure>;

#[derive(Debug)]
pub enum ShareStateResponse {
    State(ShareState),
    /// An effect: the records below this offset are no longer needed.
    Prune(Offset),
}

/// Returns UNKNOWN_TOPIC_OR_PARTITION with Kafka's message.
pub fn unknown_partition() -> Failure {
    Failure::new(
        KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        "This server does not host this topic-partition.",
    )
}
