//! Shared code of the group handlers: authorization, the call to the coordinator and response
//! limits.

use std::future::Future;
use std::sync::Arc;

use kafka_protocol::protocol::Encodable;
use ringlog_protocol::messages::TopicName;
use ringlog_protocol::types::{KafkaErrorCode, TopicId, TopicIdPartition};
use ringlog_protocol::{Api, StrBytes, from_uuid};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::{
    Client, GroupCall, GroupRequest, GroupResponse, Subscriber,
};
use ringlog_state::coordinator::share::unknown_partition;

use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};

/// The largest part of a response that one group may take, in bytes.
const GROUP_RESPONSE_SIZE_MAX: usize = 100 << 20;

/// Messages quote the request, and must fit a protocol string.
const MESSAGE_SIZE_MAX: usize = 4096;

pub(super) fn message_of(failure: Failure) -> Option<StrBytes> {
    let mut message = failure.message?;
    message.truncate(message.floor_char_boundary(MESSAGE_SIZE_MAX));
    Some(StrBytes::from_string(message))
}

pub(super) fn topic_denied() -> Failure {
    Failure::new(
        KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED,
        "Topic authorization failed.",
    )
}

impl Call {
    /// Checks the group of a request that changes share offsets, with Kafka's messages.
    pub(super) fn check_share_group(
        &self,
        operation: AclOperation,
        id: &str,
    ) -> Result<(), Failure> {
        if !self.is_authorized(operation, Resource::Group(id)) {
            let message = "Group authorization failed.";
            Err(Failure::new(
                KafkaErrorCode::GROUP_AUTHORIZATION_FAILED,
                message,
            ))
        } else if id.is_empty() {
            Err(Failure::new(
                KafkaErrorCode::INVALID_GROUP_ID,
                "The group id is invalid.",
            ))
        } else {
            Ok(())
        }
    }

    /// Returns the ID of a topic, if it exists and the client may read it.
    pub(super) fn readable_topic(&self, name: &str) -> Result<TopicId, Failure> {
        if !self.is_authorized(AclOperation::Read, Resource::Topic(name)) {
            return Err(topic_denied());
        }
        let topic = self.node.shard.topic_by_name(name);
        topic.map(|it| it.topic_id).ok_or_else(unknown_partition)
    }

    /// Returns the name of the topic with this ID, if it exists.
    pub(super) fn topic_name(&self, topic_id: uuid::Uuid) -> Option<TopicName> {
        let copy = |name: &str| TopicName(name.to_owned().into());
        self.node.shard.with_topic_name(from_uuid(topic_id), copy)
    }

    /// Authorizes `operation` on a group and sends the call to its coordinator. It is on its way,
    /// in order, when this returns. `T` is the body of the call's response.
    pub(super) fn ask_group<T: TryFrom<GroupResponse>>(
        &self,
        operation: AclOperation,
        group_id: StrBytes,
        call: GroupCall,
    ) -> impl Future<Output = Result<T, Failure>> + use<T> {
        let is_of_member = matches!(
            call,
            GroupCall::Join(_) | GroupCall::Sync(_) | GroupCall::Heartbeat(_) | GroupCall::Leave(_)
        );
        let needs_id = is_of_member
            || matches!(
                call,
                GroupCall::DeleteOffsets(_)
                    | GroupCall::DescribeConsumer
                    | GroupCall::DescribeShare
                    | GroupCall::DescribeStreams
            );
        let asked = if !self.is_authorized(operation, Resource::Group(&group_id)) {
            Err(KafkaErrorCode::GROUP_AUTHORIZATION_FAILED)
        } else if needs_id && group_id.is_empty() {
            Err(KafkaErrorCode::INVALID_GROUP_ID)
        } else {
            let partition = self.node.shard.group_partition(&group_id);
            Ok(self.ask_coordinator(partition, group_id, call))
        };
        async move { asked?.await }
    }

    pub(super) fn ask_coordinator<T: TryFrom<GroupResponse>>(
        &self,
        partition: Option<TopicIdPartition>,
        group_id: StrBytes,
        call: GroupCall,
    ) -> impl Future<Output = Result<T, Failure>> + use<T> {
        let request = GroupRequest {
            group_id,
            client: self.group_client(),
            call,
        };
        let on_new_group = self.on_new_group(&request.call);
        let asked = self
            .node
            .shard
            .ask_group_coordinator(partition, request, on_new_group);
        async move {
            let body = T::try_from(asked.await?).ok();
            Ok(body.expect("the response has the type of its call"))
        }
    }

    pub(super) fn group_client(&self) -> Client {
        let authorizer = self.node.authorizer.as_ref();
        let authorizer = authorizer.filter(|_| self.header.api_key == Api::ConsumerGroupHeartbeat);
        let subscriber = authorizer.map(|authorizer| Subscriber {
            authorizer: Arc::clone(authorizer),
            principal: self.session.principal().to_owned(),
            ip: self.peer_ip(),
        });
        Client {
            id: self.header.client_id.clone().unwrap_or_default(),
            ip: self.peer_ip(),
            api_version: self.header.api_version,
            subscriber: subscriber.map(Arc::new),
        }
    }

    /// Releases the request's memory before a wait for other members, which can take minutes. The
    /// handler must hold no other slice of the frame.
    pub(super) fn release_frame(&mut self) {
        self.header.client_id = None;
        self.charge.shrink_to(0);
    }

    /// Takes the memory to encode one group's part of the response. It fails with an error that
    /// clients retry if other responses hold that memory.
    pub(super) fn admit<T: Encodable>(&self, part: T) -> Result<T, Failure> {
        let size = part.compute_size(self.header.api_version).unwrap_or(0);
        if size > GROUP_RESPONSE_SIZE_MAX {
            return Err(KafkaErrorCode::MESSAGE_TOO_LARGE.into());
        }
        // One large group must fit however small the budget is.
        if self.has_room_for(1, size.min(self.node.decoded_memory.capacity() / 2)) {
            Ok(part)
        } else {
            Err(KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into())
        }
    }

    /// Counts an error code of the response, and returns it.
    pub(super) fn counted(&self, code: i16) -> i16 {
        self.count_error(KafkaErrorCode::from_code(code));
        code
    }

    /// Counts a failure, and returns its error code.
    pub(super) fn code_of(&self, failure: &Failure) -> i16 {
        self.counted(failure.error.code())
    }
}
