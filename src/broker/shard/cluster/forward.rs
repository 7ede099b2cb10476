//! Sends requests from any shard of any node to the active controller.
//!
//! Requests and responses are JSON inside the quorum's versioned frames. A node ignores fields that
//! it does not know, so a later release can add optional ones.

use std::rc::Rc;
use std::time::Duration;

use ringlog_controller::quorum::{
    QuorumDescription, QuorumError, QuorumReply, QuorumRequest, ReplicaState,
};
use ringlog_controller::{ClusterReply, ClusterRequest, ControllerRequest, Registration};
use ringlog_protocol::types::{KafkaErrorCode, ShardId};
use serde::{Deserialize, Serialize};

use super::node::{ClusterNode, cluster_node};
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::metadata::control::Decided;
use crate::shard::single_node::controller_log::{self, SingleNode};

/// How long a request waits for the controller, and then for this node to apply the change.
const CONTROLLER_TIME_MAX: Duration = Duration::from_secs(10);
const APPLY_TIME_MAX: Duration = Duration::from_secs(30);

/// Adding a voter waits until it has caught up.
const VOTER_CHANGE_TIME_MAX: Duration = Duration::from_secs(25);

const RETRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "nearly all are heartbeats")]
pub(super) enum NodeRequest {
    /// Commits an empty entry. A node that has applied it has seen every earlier change.
    Sync,
    Control(ClusterRequest),
    /// Rejected if another process has registered after `known_epoch`. A delayed request of a dead
    /// process would otherwise replace its successor.
    Register {
        registration: Box<Registration>,
        known_epoch: i64,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) struct NodeReply {
    /// The entry as of which the response holds.
    pub(super) index: u64,
    /// The term of the controller that responded.
    pub(super) term: u64,
    pub(super) reply: ClusterReply,
}

impl ClusterNode {
    pub(super) async fn call(
        &self,
        request: &NodeRequest,
        timeout: Duration,
    ) -> Result<NodeReply, QuorumError> {
        let rejected = |error: serde_json::Error| QuorumError::Refused(error.to_string());
        let request = serde_json::to_vec(request).map_err(rejected)?;
        let reply = self.quorum.call(request.into(), timeout).await?;
        serde_json::from_slice(&reply).map_err(rejected)
    }

    async fn control(
        &self,
        core: &Core,
        request: ClusterRequest,
    ) -> Result<ClusterReply, KafkaErrorCode> {
        let (is_repeatable, changes_image) = match request {
            ClusterRequest::Base(ControllerRequest::AllocateProducerIds(_)) => (true, false),
            ClusterRequest::Base(ControllerRequest::AutoCreateTopics(_)) => (true, true),
            ClusterRequest::DescribeBalance => (true, false),
            _ => (false, true),
        };
        let request = NodeRequest::Control(request);
        let deadline = core.reactor().now() + CONTROLLER_TIME_MAX;
        let NodeReply { index, reply, .. } = loop {
            match self
                .call(&request, deadline.since(core.reactor().now()))
                .await
            {
                Ok(reply) => break reply,
                Err(QuorumError::TimedOut) if is_repeatable && core.reactor().now() < deadline => {
                    core.reactor().sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error_code(&error)),
            }
        };
        if changes_image {
            core.reactor()
                .timeout(APPLY_TIME_MAX, self.published(index))
                .await;
        }
        Ok(reply)
    }
}

fn error_code(error: &QuorumError) -> KafkaErrorCode {
    match error {
        QuorumError::Refused(reason) => {
            logging::warn!(reason, "the controller refused a request");
            KafkaErrorCode::INVALID_REQUEST
        }
        _ => KafkaErrorCode::REQUEST_TIMED_OUT,
    }
}

/// On shard 0: starts a request to the controller, wherever that runs.
pub(in crate::shard) fn start(core: &Rc<Core>, to: ReplyTo<Decided>, request: ClusterRequest) {
    let Some(node) = cluster_node(core) else {
        return controller_log::enqueue(core, to, request);
    };
    let asking = Rc::clone(core);
    let forward = async move {
        let reply = node.control(&asking, request).await;
        asking.send_reply(to, reply);
    };
    core.reactor().spawn(forward).detach();
}

/// On shard 0: starts a request about the quorum itself.
pub(in crate::shard) fn start_quorum(
    core: &Rc<Core>,
    to: ReplyTo<Result<QuorumReply, KafkaErrorCode>>,
    request: QuorumRequest,
) {
    let Some(node) = cluster_node(core) else {
        let reply = if core.is_cluster() {
            Err(KafkaErrorCode::REQUEST_TIMED_OUT)
        } else {
            Ok(of_single_node(core, &request))
        };
        return core.send_reply(to, reply);
    };
    let asking = Rc::clone(core);
    let forward = async move {
        let timeout = match request {
            QuorumRequest::Describe => CONTROLLER_TIME_MAX,
            _ => VOTER_CHANGE_TIME_MAX,
        };
        let reply = node.quorum.admin(request, timeout).await;
        asking.send_reply(to, reply.map_err(|it| error_code(&it)));
    };
    core.reactor().spawn(forward).detach();
}

/// A single node is its own quorum.
fn of_single_node(core: &Core, request: &QuorumRequest) -> QuorumReply {
    if let QuorumRequest::Unregister { node_id } = *request
        && node_id != core.config().node_id
    {
        return QuorumReply::not_registered(node_id);
    }
    if !matches!(request, QuorumRequest::Describe) {
        return QuorumReply::Rejected {
            code: KafkaErrorCode::INVALID_REQUEST.code(),
            message: "This broker runs as a single node. To form a cluster, list all voters in \
                      controller.quorum.voters and restart it."
                .to_owned(),
        };
    }
    let (now, end) = (
        core.reactor().wall_clock(),
        SingleNode::of(core).log_end.get(),
    );
    let directory = core.online_directories().first().map(|(id, _)| *id);
    QuorumReply::Described(QuorumDescription {
        leader_id: core.config().node_id,
        leader_epoch: 0,
        high_watermark: end,
        voters: vec![ReplicaState {
            node_id: core.config().node_id,
            directory_id: directory.unwrap_or(ringlog_protocol::types::DirectoryId::UNASSIGNED),
            address: None,
            log_end_offset: end,
            last_fetch: now,
            last_caught_up: now,
        }],
        observers: Vec::new(),
    })
}

impl Shard {
    /// Describes the quorum or changes its voters. `None` when the broker stops.
    pub(crate) async fn quorum_admin(
        &self,
        request: QuorumRequest,
    ) -> Option<Result<QuorumReply, KafkaErrorCode>> {
        self.core
            .ask(ShardId(0), |core, to| start_quorum(core, to, request))
            .await
    }
}
