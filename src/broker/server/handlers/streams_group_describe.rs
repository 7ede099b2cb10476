//! StreamsGroupDescribe (89), versions 0-1: returns the topology, members and tasks of streams
//! groups. A group of another type gets GROUP_ID_NOT_FOUND.
//!
//! The client must be allowed to describe every topic of the topology. A requested topology
//! description (KIP-1331) has the status NOT_STORED, as in Kafka without a plugin.

use ringlog_protocol::messages::streams_group_describe_response::DescribedGroup;
use ringlog_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::GroupCall;

use super::group_access::message_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

const DESCRIPTION_NOT_STORED: i8 = 1;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: StreamsGroupDescribeRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let mut groups = Vec::with_capacity(request.group_ids.len());
        for id in request.group_ids {
            let mut group = describe(&call, &id).await.unwrap_or_else(|failure| {
                DescribedGroup::default()
                    .with_error_code(call.code_of(&failure))
                    .with_error_message(message_of(failure))
            });
            if request.include_authorized_operations && group.error_code == 0 {
                group.authorized_operations = call.authorized_operations(Resource::Group(&id));
            }
            if request.include_topology_description && group.error_code == 0 {
                group.topology_description_status = DESCRIPTION_NOT_STORED;
            }
            groups.push(group.with_group_id(id));
        }
        call.finish(&StreamsGroupDescribeResponse::default().with_groups(groups))
    }))
}

async fn describe(call: &Call, group_id: &StrBytes) -> Result<DescribedGroup, Failure> {
    let asked = call.ask_group(
        AclOperation::Describe,
        group_id.clone(),
        GroupCall::DescribeStreams,
    );
    let group: Box<DescribedGroup> = asked.await?;
    for it in group
        .topology
        .iter()
        .flat_map(|it| &it.subtopologies)
        .flatten()
    {
        let internal = it
            .repartition_source_topics
            .iter()
            .chain(&it.state_changelog_topics);
        let mut names = internal
            .map(|topic| &topic.name)
            .chain(&it.source_topics)
            .chain(&it.repartition_sink_topics);
        if !names.all(|name| call.is_authorized(AclOperation::Describe, Resource::Topic(name))) {
            let message =
                "The described group uses topics that the client is not authorized to describe.";
            return Err(Failure::new(
                KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED,
                message,
            ));
        }
    }
    call.admit(*group)
}
