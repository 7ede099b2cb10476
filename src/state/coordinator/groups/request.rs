//! The requests and responses of the group coordinator. Most concern one group.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ringlog_config::security::acl::{AclOperation, Requester, ResourceType, StandardAuthorizer};
use ringlog_protocol::StrBytes;
use ringlog_protocol::batch::TransactionMarker;
use ringlog_protocol::messages::list_groups_response::ListedGroup;
use ringlog_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ringlog_protocol::messages::offset_fetch_response::OffsetFetchResponseTopics;
use ringlog_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, HeartbeatRequest,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, StreamsGroupHeartbeatRequest,
    SyncGroupRequest, SyncGroupResponse, consumer_group_describe_response,
    describe_groups_response, share_group_describe_response, streams_group_describe_response,
};
use ringlog_protocol::mirror::{MirroredOffset, UncopiedOffset};
use ringlog_protocol::types::{
    Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicIdPartition,
};

use super::assignment::AssignmentDue;
use super::share::{ShareFailures, ShareTask};
use super::streams::StreamsHeartbeat;
use crate::metadata::MetadataImage;

/// The sender of a request, and its API version.
#[derive(Clone, Debug)]
pub struct Client {
    pub id: StrBytes,
    pub ip: IpAddr,
    pub api_version: i16,
    /// Set for ConsumerGroupHeartbeat on a broker with an authorizer.
    pub subscriber: Option<Arc<Subscriber>>,
}

/// The principal whose ACLs decide which topics a regular expression may match.
#[derive(Debug)]
pub struct Subscriber {
    pub authorizer: Arc<StandardAuthorizer>,
    pub principal: String,
    pub ip: IpAddr,
}

impl Subscriber {
    pub(super) fn may_describe(&self, image: &MetadataImage, topic: &str) -> bool {
        let requester = Requester {
            principal: &self.principal,
            ip: self.ip,
        };
        let (operation, resource_type) = (AclOperation::Describe, ResourceType::Topic);
        (self.authorizer).allows(image.acls(), requester, operation, resource_type, topic)
    }
}

impl Client {
    /// The address in Java's notation, which Kafka's tools show.
    pub(super) fn host(&self) -> StrBytes {
        StrBytes::from_string(format!("/{}", self.ip))
    }
}

#[derive(Debug)]
pub struct GroupRequest {
    pub group_id: StrBytes,
    pub client: Client,
    pub call: GroupCall,
}

#[derive(Debug)]
pub enum GroupCall {
    Join(JoinGroupRequest),
    Sync(SyncGroupRequest),
    Heartbeat(HeartbeatRequest),
    /// With `members` filled in every version.
    Leave(LeaveGroupRequest),
    ConsumerHeartbeat(ConsumerGroupHeartbeatRequest),
    CommitOffsets(OffsetCommitRequest),
    /// A mirror's epoch, and offsets from its source.
    CommitMirrored(u64, Vec<MirroredOffset>),
    /// TxnOffsetCommit, in the form of a plain commit.
    CommitInTransaction((ProducerId, ProducerEpoch), OffsetCommitRequest),
    /// Concerns every group with offsets in the transaction; the group ID is ignored.
    EndTransaction(TransactionMarker),
    /// The request, and whether it requires stable offsets.
    FetchOffsets(OffsetFetchRequestGroup, bool),
    DeleteOffsets(OffsetDeleteRequest),
    DescribeClassic,
    DescribeConsumer,
    StreamsHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    DescribeStreams,
    ShareHeartbeat(ShareGroupHeartbeatRequest),
    DescribeShare,
    /// Lists the initialized share partitions. A group of another type has none.
    SharePartitions,
    /// The new start offsets.
    AlterShareOffsets(BTreeMap<TopicIdPartition, Offset>),
    DeleteShareOffsets(BTreeSet<TopicId>),
    Delete,
    /// Lists all groups of the coordinator; the group ID is ignored.
    List,
}

impl GroupCall {
    /// Whether the response can wait for other members, up to the rebalance timeout.
    pub fn waits_for_members(&self) -> bool {
        matches!(self, GroupCall::Join(_) | GroupCall::Sync(_))
    }

    /// Returns whether the call can be expensive, and may be queued while other calls pass it. The
    /// broker reads no request after a heartbeat until it has responded.
    pub fn may_queue(&self) -> bool {
        matches!(
            self,
            GroupCall::ConsumerHeartbeat(_)
                | GroupCall::ShareHeartbeat(_)
                | GroupCall::StreamsHeartbeat(_)
                | GroupCall::List
        )
    }
}

macro_rules! responses {
    ($($variant:ident($body:ty),)*) => {
        /// A successful response, or an effect. It converts from and to the type of its body.
        #[derive(Debug)]
        pub enum GroupResponse {
            $($variant($body),)*
        }

        $(impl From<$body> for GroupResponse {
            fn from(body: $body) -> GroupResponse {
                GroupResponse::$variant(body)
            }
        }

        impl TryFrom<GroupResponse> for $body {
            type Error = Box<GroupResponse>;

            fn try_from(response: GroupResponse) -> Result<$body, Self::Error> {
                match response {
                    GroupResponse::$variant(body) => Ok(body),
                    other => Err(Box::new(other)),
                }
            }
        })*
    };
}

responses! {
    Done(()),
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
    Leave(LeaveGroupResponse),
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    CommitOffsets(OffsetCommitResponse),
    CommitMirrored(Vec<UncopiedOffset>),
    FetchOffsets(Vec<OffsetFetchResponseTopics>),
    DeleteOffsets(OffsetDeleteResponse),
    DescribeClassic(describe_groups_response::DescribedGroup),
    DescribeConsumer(consumer_group_describe_response::DescribedGroup),
    ShareHeartbeat(ShareGroupHeartbeatResponse),
    DescribeShare(share_group_describe_response::DescribedGroup),
    SharePartitions(Vec<(TopicId, Vec<PartitionIndex>)>),
    ShareOffsets(ShareFailures),
    ShareTask(ShareTask),
    AssignmentDue(AssignmentDue),
    List(Vec<ListedGroup>),
    StreamsHeartbeat(StreamsHeartbeat),
    DescribeStreams(Box<streams_group_describe_response::DescribedGroup>),
}
