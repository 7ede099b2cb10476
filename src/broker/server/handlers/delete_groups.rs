//! DeleteGroups (42), versions 0-3: deletes empty groups with their offsets or share state.
//!
//! From v3, an error can have a message of up to 4 KiB.

use std::collections::BTreeSet;

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::delete_groups_response::DeletableGroupResult;
use ringlog_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use ringlog_state::coordinator::groups::GroupCall;
use serde_json::Value;

use super::group_access::message_of;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The deletions of one request that share a commit.
const DELETIONS_AT_ONCE_MAX: usize = 256;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DeleteGroupsRequest = call.decode(body)?;
    let mut ids = request.groups_names;
    let mut seen = BTreeSet::new();
    ids.retain(|id| seen.insert(id.clone()));
    Ok(Box::pin(async move {
        let mut results = Vec::with_capacity(ids.len());
        for ids in ids.chunks(DELETIONS_AT_ONCE_MAX) {
            let asked = ids.iter().map(|id| {
                call.ask_group::<()>(AclOperation::Delete, id.0.clone(), GroupCall::Delete)
            });
            for (id, deleted) in ids.iter().zip(asked.collect::<Vec<_>>()) {
                let failure = deleted.await.err();
                let code = failure.as_ref().map_or(0, |failure| call.code_of(failure));
                call.audit_change(Resource::Group(id), code, || Value::Null);
                let result = DeletableGroupResult::default()
                    .with_group_id(id.clone())
                    .with_error_message(failure.and_then(message_of));
                results.push(result.with_error_code(code));
            }
        }
        call.finish(&DeleteGroupsResponse::default().with_results(results))
    }))
}
