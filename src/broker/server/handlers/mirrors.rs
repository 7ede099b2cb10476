//! Ringlog's [tagged field](ringlog_protocol::mirror) for mirrors.
//!
//! A query needs DESCRIBE on the cluster, and a command ALTER. Those between brokers need
//! CLUSTER_ACTION instead.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringlog_controller::MirrorRejection;
use ringlog_protocol::messages::{
    AlterPartitionReassignmentsResponse, ListPartitionReassignmentsResponse,
};
use ringlog_protocol::mirror::{MirrorAction, MirrorCommand, MirrorQuery, MirrorUpdate, TAG};
use ringlog_protocol::types::Release;
use serde_json::json;

use super::cluster_access::{Rejection, code_of};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};

type Tags = BTreeMap<i32, Bytes>;

/// The bytes of a command's options, as JSON.
const ACTION_SIZE_MAX: usize = 128 << 10;

fn is_too_large(action: &MirrorAction) -> bool {
    !serde_json::to_vec(action).is_ok_and(|it| it.len() <= ACTION_SIZE_MAX)
}

impl From<MirrorRejection> for Rejection {
    fn from(rejection: MirrorRejection) -> Rejection {
        Rejection::new(rejection.code.code(), rejection.message)
    }
}

fn malformed() -> Rejection {
    Rejection::invalid("The request about mirrors is malformed, or from a later release.")
}

pub(super) fn query(call: Call, query: Option<MirrorQuery>) -> ReplyFuture {
    Box::pin(async move {
        let response = ListPartitionReassignmentsResponse::default().with_error_message(None);
        call.finish(&match serve_query(&call, query).await {
            Ok(tags) => response.with_unknown_tagged_fields(tags),
            Err(it) => response
                .with_error_code(call.counted(it.code))
                .with_error_message(it.message),
        })
    })
}

pub(super) fn update(call: Call, update: Option<MirrorUpdate>) -> ReplyFuture {
    Box::pin(async move {
        let response = AlterPartitionReassignmentsResponse::default().with_error_message(None);
        call.finish(&match serve_update(&call, update).await {
            Ok(tags) => response.with_unknown_tagged_fields(tags),
            Err(it) => response
                .with_error_code(call.counted(it.code))
                .with_error_message(it.message),
        })
    })
}

async fn serve_query(call: &Call, query: Option<MirrorQuery>) -> Result<Tags, Rejection> {
    let (shard, query) = (&call.node.shard, query.ok_or_else(malformed)?);
    call.authorize_on_cluster(match query {
        MirrorQuery::Describe | MirrorQuery::Origins => AclOperation::Describe,
        // They use the mirror's credentials at the source.
        MirrorQuery::OpenTransactions(_) | MirrorQuery::UnrepeatableCommits(_) => {
            AclOperation::Alter
        }
        MirrorQuery::Report => AclOperation::ClusterAction,
    })?;
    Ok(match query {
        MirrorQuery::Describe => TAG.write(&shard.describe_mirrors().await),
        MirrorQuery::Origins => TAG.write(&shard.mirror_origins()),
        MirrorQuery::OpenTransactions(name) => TAG.write(
            &shard
                .name_open_transactions(&call.node.cluster_id, &name)
                .await?,
        ),
        MirrorQuery::UnrepeatableCommits(name) => TAG.write(
            &shard
                .name_unrepeatable_commits(&call.node.cluster_id, &name)
                .await?,
        ),
        MirrorQuery::Report => TAG.write(&shard.mirror_report().await),
    })
}

async fn serve_update(call: &Call, update: Option<MirrorUpdate>) -> Result<Tags, Rejection> {
    match update.ok_or_else(malformed)? {
        MirrorUpdate::Offsets(commit) => {
            call.authorize_on_cluster(AclOperation::ClusterAction)?;
            Ok(TAG.write(&call.node.shard.commit_mirrored_offsets(commit).await?))
        }
        MirrorUpdate::AbortWriters(writers) => {
            call.authorize_on_cluster(AclOperation::ClusterAction)?;
            call.node.shard.abort_coordinated_writers(writers).await?;
            Ok(TAG.write(&()))
        }
        MirrorUpdate::Command(command) => {
            let outcome = execute(call, &command).await;
            call.audit_change(Resource::Cluster, code_of(&outcome), || {
                match &command.action {
                    // Rejected options have no size limit.
                    MirrorAction::Create(_) | MirrorAction::Define { .. } if outcome.is_err() => {
                        json!({ "action": "Create" })
                    }
                    action if is_too_large(action) => json!({ "action": null }),
                    action => {
                        json!({ "mirror": format!("{:.249}", command.name), "action": action })
                    }
                }
            });
            outcome.map(|notes| TAG.write(&notes))
        }
    }
}

async fn execute(call: &Call, command: &MirrorCommand) -> Result<Option<Vec<String>>, Rejection> {
    call.authorize_on_cluster(AclOperation::Alter)?;
    call.require_finalized(Release::V0_4, "A mirror")?;
    if is_too_large(&command.action) {
        return Err(Rejection::invalid("The command's options exceed 128 KiB."));
    }
    Ok(call
        .node
        .shard
        .command_mirror(&call.node.cluster_id, command)
        .await?)
}
