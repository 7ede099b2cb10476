//! The released form of a Fetch response, which adapts `FetchResponseBody`.

use bytes::Bytes;

use super::StrBytes;
use super::api_key::{EncodeError, RequestHeader};
use super::fetch_response::{FetchResponseBody, PartitionTags, ResponsePartition, ResponseTopic};
use super::gather::FramePiece;
use super::messages::fetch_response::{NodeEndpoint, PartitionData};
use crate::types::{ErrorCode, TopicId};

/// A Fetch response of any version from 4 on; fields that a version lacks are omitted.
#[derive(Clone, PartialEq, Debug)]
pub struct FetchResponseParts {
    pub throttle_time_ms: i32,
    pub error: ErrorCode,
    /// 0 outside of a session.
    pub session_id: i32,
    pub topics: Vec<FetchTopicParts>,
    /// From v16 on, for leaders named in `current_leader`.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// A topic of a [`FetchResponseParts`]: the name goes out up to v12, the id from v13 on.
#[derive(Clone, PartialEq, Debug)]
pub struct FetchTopicParts {
    pub topic: StrBytes,
    pub topic_id: TopicId,
    pub partitions: Vec<FetchedPartition>,
}

/// A partition of a [`FetchTopicParts`].
#[derive(Clone, PartialEq, Debug)]
pub struct FetchedPartition {
    /// All but the records: its `records` and unknown tags are not used.
    pub data: PartitionData,
    /// The batches, in any number of buffers. No buffers means an empty record set.
    pub records: Vec<Bytes>,
    /// Bytes of more batches, which the sender fills in after `records`.
    pub gap_size: usize,
}

impl FetchResponseParts {
    /// Returns the frame as chunks in order, size prefix included. Records are not copied. Gaps are
    /// in the order of the partitions that have one.
    pub fn encode(&self, header: &RequestHeader) -> Result<Vec<FramePiece>, EncodeError> {
        Ok(FetchResponseBody::from(self.clone()).encode_for(&header.into())?)
    }
}

impl From<FetchResponseParts> for FetchResponseBody {
    fn from(parts: FetchResponseParts) -> FetchResponseBody {
        FetchResponseBody {
            throttle_time_ms: parts.throttle_time_ms,
            error: parts.error.into(),
            session_id: parts.session_id,
            topics: parts.topics.into_iter().map(response_topic).collect(),
            node_endpoints: parts.node_endpoints,
        }
    }
}

fn response_topic(parts: FetchTopicParts) -> ResponseTopic {
    ResponseTopic {
        topic: parts.topic,
        topic_id: parts.topic_id,
        partitions: parts
            .partitions
            .into_iter()
            .map(response_partition)
            .collect(),
    }
}

fn response_partition(partition: FetchedPartition) -> ResponsePartition {
    let data = partition.data;
    let tags = PartitionTags {
        diverging_epoch: data.diverging_epoch,
        current_leader: data.current_leader,
        snapshot_id: data.snapshot_id,
    };
    ResponsePartition {
        index: data.partition_index,
        error_code: data.error_code,
        high_watermark: data.high_watermark,
        last_stable_offset: data.last_stable_offset,
        log_start_offset: data.log_start_offset,
        aborted: data.aborted_transactions,
        preferred_read_replica: *data.preferred_read_replica,
        records: partition.records,
        gap_size: partition.gap_size,
        tags: (tags != PartitionTags::default()).then(|| Box::new(tags)),
    }
}
