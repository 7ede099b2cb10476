//! Shared code of the cluster administration handlers: authorization, limits, and the calls to the
//! controller and the metadata quorum.

use std::collections::BTreeMap;

use ringlog_controller::quorum::{QuorumReply, QuorumRequest};
use ringlog_controller::{ClusterReply, ClusterRequest, PartitionResult};
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::TopicName;
use ringlog_protocol::types::{DirectoryId, KafkaErrorCode, NodeId, Release};
use serde_json::Value;
use uuid::Uuid;

use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// Bytes of the per-partition results of one request. Each result repeats its topic's name.
const RESULTS_SIZE_MAX: usize = 8 << 20;

/// Bytes of a result without that name.
const RESULT_SIZE: usize = 64;

/// Messages quote the request, and must fit a protocol string.
const MESSAGE_SIZE_MAX: usize = 4096;

/// An error of a request, or of one of its elements.
#[derive(Clone)]
pub(super) struct Rejection {
    pub(super) code: i16,
    pub(super) message: Option<StrBytes>,
}

impl Rejection {
    pub(super) fn new(code: i16, message: impl Into<String>) -> Rejection {
        Rejection {
            code,
            message: Some(bounded(message.into())),
        }
    }

    pub(super) fn invalid(message: impl Into<String>) -> Rejection {
        Rejection::new(KafkaErrorCode::INVALID_REQUEST.code(), message)
    }

    pub(super) fn unexpected_reply() -> Rejection {
        let message = "The controller's reply does not match the request.";
        Rejection::new(KafkaErrorCode::UNKNOWN_SERVER_ERROR.code(), message)
    }
}

impl From<KafkaErrorCode> for Rejection {
    fn from(error: KafkaErrorCode) -> Rejection {
        Rejection {
            code: error.code(),
            message: None,
        }
    }
}

/// The outer error closes the connection; the inner one is returned to the client.
pub(super) type Outcome<T> = Result<Result<T, Rejection>, CloseReason>;

/// Returns the error code of a request, or 0.
pub(super) fn code_of<T>(outcome: &Result<T, Rejection>) -> i16 {
    outcome.as_ref().map_or_else(|it| it.code, |_| 0)
}

pub(super) fn bounded(mut message: String) -> StrBytes {
    message.truncate(message.floor_char_boundary(MESSAGE_SIZE_MAX));
    StrBytes::from_string(message)
}

/// Groups results by topic. Every requested topic has an entry, also one without partitions.
pub(super) fn by_topic<'a>(
    requested: impl Iterator<Item = &'a TopicName>,
    results: Vec<PartitionResult>,
) -> impl Iterator<Item = (TopicName, Vec<PartitionResult>)> {
    let mut topics: BTreeMap<String, Vec<PartitionResult>> = requested
        .map(|name| (name.to_string(), Vec::new()))
        .collect();
    for mut result in results {
        let name = std::mem::take(&mut result.topic);
        topics.entry(name).or_default().push(result);
    }
    let topics = topics.into_iter();
    topics.map(|(name, results)| (TopicName(StrBytes::from_string(name)), results))
}

impl Call {
    pub(super) fn authorize_on_cluster(&self, operation: AclOperation) -> Result<(), Rejection> {
        if self.is_authorized(operation, Resource::Cluster) {
            Ok(())
        } else {
            Err(KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED.into())
        }
    }

    /// Rejects a change until `release` is finalized. `what` begins a sentence.
    pub(super) fn require_finalized(&self, release: Release, what: &str) -> Result<(), Rejection> {
        let checked = self.node.shard.image().check_finalized(release, what);
        checked
            .map_err(|message| Rejection::new(KafkaErrorCode::UNSUPPORTED_VERSION.code(), message))
    }

    /// Checks a request to change partitions, given each topic's name and partition count.
    pub(super) fn check_partition_changes<'a>(
        &self,
        timeout_ms: i32,
        topics: impl Iterator<Item = (&'a TopicName, usize)>,
    ) -> Result<(), Rejection> {
        self.authorize_on_cluster(AclOperation::Alter)?;
        if timeout_ms <= 0 {
            return Err(KafkaErrorCode::REQUEST_TIMED_OUT.into());
        }
        let sizes = topics.map(|(name, count)| (name.len() + RESULT_SIZE) * count);
        if sizes.sum::<usize>() > RESULTS_SIZE_MAX {
            return Err(KafkaErrorCode::POLICY_VIOLATION.into());
        }
        Ok(())
    }

    /// Audits a change of partitions: one entry for the request if it failed as a whole, and
    /// otherwise one for each partition.
    pub(super) fn audit_partitions(
        &self,
        outcome: &Result<Vec<PartitionResult>, Rejection>,
        details: impl Fn(&PartitionResult) -> Value,
    ) {
        match outcome {
            Ok(results) => results.iter().for_each(|result| {
                self.audit_change(Resource::Topic(&result.topic), result.code, || {
                    details(result)
                });
            }),
            Err(rejection) => self.audit_change(Resource::Cluster, rejection.code, || Value::Null),
        }
    }

    /// Checks a request to add or remove a voter, and returns the voter's directory ID.
    pub(super) fn check_voter_change(
        &self,
        cluster_id: Option<&str>,
        voter_id: NodeId,
        directory_id: Uuid,
    ) -> Result<DirectoryId, Rejection> {
        self.authorize_on_cluster(AclOperation::Alter)?;
        let own = &*self.node.cluster_id;
        if let Some(other) = cluster_id.filter(|id| *id != own) {
            let message = format!("This is cluster {own}, but the request is for \"{other}\".");
            let error = KafkaErrorCode::INCONSISTENT_CLUSTER_ID;
            return Err(Rejection::new(error.code(), message));
        }
        if voter_id < 0 || directory_id.is_nil() {
            let message = "A voter needs a node ID of at least 0 and a directory ID.";
            return Err(Rejection::invalid(message));
        }
        Ok(DirectoryId(directory_id.into_bytes()))
    }

    /// Sends a request to the active controller. Returns its per-partition results, if it has any.
    pub(super) async fn ask_controller(
        &self,
        request: Result<ClusterRequest, Rejection>,
    ) -> Outcome<Vec<PartitionResult>> {
        let reply = match request {
            Ok(request) => self.node.shard.control_cluster(request).await,
            Err(rejection) => return Ok(Err(self.count_rejection(rejection))),
        };
        let rejection = match reply.ok_or(CloseReason::Stopping)? {
            Ok(ClusterReply::Done) => return Ok(Ok(Vec::new())),
            Ok(ClusterReply::Partitions(results)) => return Ok(Ok(results)),
            Ok(ClusterReply::Rejected { code, message }) => Rejection::new(code, message),
            Ok(_) => Rejection::unexpected_reply(),
            Err(error) => error.into(),
        };
        Ok(Err(self.count_rejection(rejection)))
    }

    /// Sends a request to the quorum's leader.
    pub(super) async fn ask_quorum(
        &self,
        request: Result<QuorumRequest, Rejection>,
    ) -> Outcome<QuorumReply> {
        let reply = match request {
            Ok(request) => self.node.shard.quorum_admin(request).await,
            Err(rejection) => return Ok(Err(self.count_rejection(rejection))),
        };
        let rejection = match reply.ok_or(CloseReason::Stopping)? {
            Ok(QuorumReply::Rejected { code, message }) => Rejection::new(code, message),
            Ok(reply) => return Ok(Ok(reply)),
            Err(error) => error.into(),
        };
        Ok(Err(self.count_rejection(rejection)))
    }

    pub(super) fn count_rejection(&self, rejection: Rejection) -> Rejection {
        self.counted(rejection.code);
        rejection
    }
}
