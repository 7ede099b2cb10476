//! AlterReplicaLogDirs (34), versions 1-2: moves replicas between this broker's log directories
//! (KIP-113).
//!
//! The response is sent when the moves have started; DescribeLogDirs shows their progress. Naming a
//! replica's current directory cancels its move. If a request repeats a partition, the last
//! directory counts. A replica that this broker does not have yet gets REPLICA_NOT_AVAILABLE, and
//! a cordoned directory INVALID_REPLICA_ASSIGNMENT.
//!
//! Differences from Kafka: the broker does not remember the directory for such a replica, but moves
//! it when the request is repeated, as `kafka-reassign-partitions.sh` does. A restart cancels the
//! moves that are still copying.

use std::collections::BTreeMap;
use std::path::Path;

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use ringlog_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, TopicName,
};
use ringlog_protocol::types::{KafkaErrorCode, PartitionIndex, TopicIdPartition};
use serde_json::json;

use super::describe_log_dirs::absolute;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The position in `log.dirs` of each partition's directory; `None` if it is not listed.
type Wanted<'a> = BTreeMap<&'a TopicName, BTreeMap<PartitionIndex, Option<usize>>>;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: AlterReplicaLogDirsRequest = call.decode(body)?;
    let is_authorized = call.is_authorized(AclOperation::Alter, Resource::Cluster);
    Ok(Box::pin(async move {
        let (mut results, mut items, mut slots) = (Vec::new(), Vec::new(), Vec::new());
        let wanted = wanted(&call, &request);
        let (settings, log_dirs) = (
            call.node.shard.broker_settings(),
            &call.node.config.log_dirs,
        );
        let is_cordoned: Vec<bool> = log_dirs.iter().map(|it| settings.is_cordoned(it)).collect();
        for (&name, partitions) in &wanted {
            let topic = call.node.shard.topic_by_name(name);
            let mut result = AlterReplicaLogDirTopicResult::default().with_topic_name(name.clone());
            for (&partition, &directory) in partitions {
                let topic = topic.as_ref().filter(|it| it.has_partition(partition));
                let code = match (directory, topic.map(|it| it.topic_id)) {
                    _ if !is_authorized => KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED.code(),
                    (None, _) => KafkaErrorCode::LOG_DIR_NOT_FOUND.code(),
                    (Some(at), _) if is_cordoned[at] => {
                        KafkaErrorCode::INVALID_REPLICA_ASSIGNMENT.code()
                    }
                    (_, None) => KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code(),
                    (Some(directory), Some(topic_id)) => {
                        let partition = TopicIdPartition {
                            topic_id,
                            partition,
                        };
                        items.push((partition, directory));
                        slots.push((results.len(), result.partitions.len()));
                        KafkaErrorCode::NONE.code()
                    }
                };
                let entry = AlterReplicaLogDirPartitionResult::default();
                let entry = entry.with_partition_index(partition).with_error_code(code);
                result.partitions.push(entry);
            }
            results.push(result);
        }
        let errors = call.node.shard.alter_replica_log_dirs(items).await;
        for ((topic, at), error) in slots.into_iter().zip(errors.ok_or(CloseReason::Stopping)?) {
            results[topic].partitions[at].error_code = error.code();
        }
        for (result, directories) in results.iter().zip(wanted.values()) {
            for (entry, directory) in result.partitions.iter().zip(directories.values()) {
                call.count_error(KafkaErrorCode::from_code(entry.error_code));
                call.audit_change(
                    Resource::Topic(&result.topic_name),
                    entry.error_code,
                    || {
                        let path = directory.map(|at| log_dirs[at].to_string_lossy());
                        json!({ "partition": entry.partition_index, "log_dir": path })
                    },
                );
            }
        }
        call.finish(&AlterReplicaLogDirsResponse::default().with_results(results))
    }))
}

fn wanted<'a>(call: &Call, request: &'a AlterReplicaLogDirsRequest) -> Wanted<'a> {
    let known: Vec<_> = call
        .node
        .config
        .log_dirs
        .iter()
        .map(|it| absolute(it))
        .collect();
    let mut wanted = Wanted::new();
    for directory in &request.dirs {
        let path = Path::new(directory.path.as_str());
        let index = known.iter().position(|it| Path::new(it.as_str()) == path);
        for topic in directory
            .topics
            .iter()
            .filter(|it| !it.partitions.is_empty())
        {
            let partitions = topic.partitions.iter().map(|&partition| (partition, index));
            wanted.entry(&topic.name).or_default().extend(partitions);
        }
    }
    wanted
}
