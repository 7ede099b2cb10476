//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use super::api_key::{EncodeError, RequestHeader};
use super::fetch_response::{FetchResponseBody, FetchTopicParts};
use super::gather::FramePiece;
use super::messages::fetch_response::NodeEndpoint;
use crate::types::ErrorCode;

/// A Fetch response of any version from 4 on; what a version does not have is left out.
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

impl FetchResponseParts {
    /// Returns the frame as pieces in order, size prefix included. Records are not copied. Gaps are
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
            topics: parts.topics,
            node_endpoints: parts.node_endpoints,
        }
    }
}
