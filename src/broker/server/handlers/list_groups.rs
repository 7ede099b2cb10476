//! ListGroups (16), versions 0-5: lists the groups that this broker coordinates.
//!
//! From v4 it can filter by state, and from v5 by type; both filters ignore case. It fails while
//! any partition of `__consumer_offsets` is loading.

use std::collections::BTreeSet;

use ringlog_protocol::messages::list_groups_response::ListedGroup;
use ringlog_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::GroupCall;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ListGroupsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let response = list(&call, &request).await.unwrap_or_else(|failure| {
            ListGroupsResponse::default().with_error_code(call.code_of(&failure))
        });
        call.finish(&response)
    }))
}

/// An empty filter matches everything.
fn filter(values: &[StrBytes]) -> impl Fn(&str) -> bool {
    let wanted: BTreeSet<_> = values
        .iter()
        .map(|value| value.trim().to_lowercase())
        .collect();
    move |value| wanted.is_empty() || wanted.contains(&value.to_lowercase())
}

async fn list(call: &Call, request: &ListGroupsRequest) -> Result<ListGroupsResponse, Failure> {
    let (has_state, has_type) = (
        filter(&request.states_filter),
        filter(&request.types_filter),
    );
    let sees_all = call.is_permitted(AclOperation::Describe, Resource::Cluster);
    let is_listed = |group: &ListedGroup| {
        has_state(&group.group_state)
            && has_type(&group.group_type)
            && (sees_all
                || call.is_permitted(AclOperation::Describe, Resource::Group(&group.group_id)))
    };
    let mut groups = Vec::new();
    for partition in call.node.shard.group_partitions() {
        let asked = call.ask_coordinator(Some(partition), StrBytes::new(), GroupCall::List);
        let listed: Vec<ListedGroup> = match asked.await {
            Err(failure) if failure.error == KafkaErrorCode::NOT_COORDINATOR => continue,
            listed => listed?,
        };
        let listed = listed.into_iter().filter(is_listed).collect();
        groups.extend(
            call.admit(ListGroupsResponse::default().with_groups(listed))?
                .groups,
        );
    }
    Ok(ListGroupsResponse::default().with_groups(groups))
}
