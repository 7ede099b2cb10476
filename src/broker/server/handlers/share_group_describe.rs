//! ShareGroupDescribe (77), version 1: returns the epochs, members and assignments of share groups.
//! A group of another type gets GROUP_ID_NOT_FOUND.

use ringlog_protocol::messages::share_group_describe_response::DescribedGroup;
use ringlog_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::GroupCall;

use super::group_access::message_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ShareGroupDescribeRequest = call.decode(body)?;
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
            groups.push(group.with_group_id(id));
        }
        call.finish(&ShareGroupDescribeResponse::default().with_groups(groups))
    }))
}

async fn describe(call: &Call, group_id: &StrBytes) -> Result<DescribedGroup, Failure> {
    let asked = call.ask_group(
        AclOperation::Describe,
        group_id.clone(),
        GroupCall::DescribeShare,
    );
    let group: DescribedGroup = asked.await?;
    let mut topics = group
        .members
        .iter()
        .flat_map(|it| &it.assignment.topic_partitions);
    if !topics.all(|it| call.is_authorized(AclOperation::Describe, Resource::Topic(&it.topic_name)))
    {
        let message =
            "The group has described topic(s) that the client is not authorized to describe.";
        return Err(Failure::new(
            KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED,
            message,
        ));
    }
    call.admit(group)
}
