//! The controller's requests and responses.

use std::collections::BTreeMap;

use ringlog_protocol::types::{
    DirectoryId, KafkaErrorCode, LeaderEpoch, NodeId, PartitionIndex, ProducerId, Timestamp,
    TopicId, TopicIdPartition,
};
use ringlog_state::metadata::{MetadataRecord, RegisterBroker};
use serde::{Deserialize, Serialize};

/// A request to the controller.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ControllerRequest {
    CreateTopics(CreateTopics),
    /// Topics that a Metadata request named and that do not exist, each with a random id. One that
    /// exists by now is not an error, and its ID is returned.
    AutoCreateTopics(Vec<(String, TopicId)>),
    DeleteTopics(DeleteTopics),
    CreatePartitions(CreatePartitions),
    AlterConfigs(AlterConfigs),
    /// The next block of [`PRODUCER_ID_BLOCK_SIZE`](super::PRODUCER_ID_BLOCK_SIZE) ids: a shard
    /// asks for one when it has used up its last. The value is the wall clock time.
    AllocateProducerIds(Timestamp),
    /// This process has started; `broker_epoch` is the metadata log's end offset.
    RegisterBroker(RegisterBroker),
    /// At startup: the directories of this node's partitions. At most
    /// [`RECORDS_PER_REQUEST_MAX`](super::RECORDS_PER_REQUEST_MAX).
    AssignDirectories(Vec<(TopicIdPartition, DirectoryId)>),
    /// At startup: the epochs and producer IDs in this node's logs, which the metadata may lack.
    /// The records need not be one batch.
    CatchUp(LogsAhead),
}

/// The response to the [`ControllerRequest`] of the same name; AutoCreateTopics gets a CreateTopics
/// response.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ControllerResponse {
    CreateTopics(Vec<CreateTopicResult>),
    DeleteTopics(Vec<DeleteTopicResult>),
    CreatePartitions(Vec<CreatePartitionsResult>),
    /// One for each resource, in their order.
    AlterConfigs(Vec<AlterResult>),
    /// `UNKNOWN_SERVER_ERROR` when there are no ids left.
    AllocateProducerIds(Result<ProducerIdBlock, KafkaErrorCode>),
    /// `INVALID_REQUEST` when the broker epoch does not exceed that of the last registration.
    RegisterBroker(Result<(), KafkaErrorCode>),
    AssignDirectories,
    CatchUp,
}

impl ControllerResponse {
    /// Returns this response with `error` for every topic or partition that it reports as created.
    pub fn refused(mut self, error: KafkaErrorCode, message: &str) -> ControllerResponse {
        match &mut self {
            ControllerResponse::CreateTopics(results) => {
                for result in results.iter_mut().filter(|result| !result.error.is_error()) {
                    *result = CreateTopicResult::error(&result.name, error, message.to_owned());
                }
            }
            ControllerResponse::CreatePartitions(results) => {
                for result in results.iter_mut().filter(|result| !result.error.is_error()) {
                    (result.error, result.message) = (error, Some(message.to_owned()));
                }
            }
            _ => {}
        }
        self
    }
}

/// Records to append as one atomic batch (perhaps none), and the reply to send once they are
/// durable and replayed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    pub records: Vec<MetadataRecord>,
    pub reply: ControllerResponse,
}

/// A CreateTopics request.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CreateTopics {
    pub topics: Vec<NewTopic>,
    /// Validate the request and respond as usual, but change nothing.
    pub validate_only: bool,
}

/// A topic to create.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewTopic {
    pub name: String,
    /// Random; becomes the topic's id.
    pub topic_id: TopicId,
    /// -1 for `num.partitions`.
    pub partition_count: i32,
    /// -1 for `default.replication.factor`.
    pub replication_factor: i16,
    /// If there are any, the two above must be -1.
    pub assignments: Vec<ManualAssignment>,
    /// A value of `None` is rejected, as in Kafka.
    pub configs: Vec<(String, Option<String>)>,
}

impl NewTopic {
    /// A topic with the broker's defaults.
    pub fn with_defaults(name: impl Into<String>, topic_id: TopicId) -> NewTopic {
        NewTopic {
            name: name.into(),
            topic_id,
            partition_count: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: Vec::new(),
        }
    }
}

/// The brokers for a partition's replicas. The first is the leader.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ManualAssignment {
    pub partition: PartitionIndex,
    pub broker_ids: Vec<NodeId>,
}

/// The result for one topic of a CreateTopics request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreateTopicResult {
    pub name: String,
    /// Zero on an error.
    pub topic_id: TopicId,
    pub error: KafkaErrorCode,
    pub message: Option<String>,
    /// -1 on an error.
    pub partition_count: i32,
    /// -1 on an error.
    pub replication_factor: i16,
    /// The settings from the request. The handler adds the defaults.
    pub configs: BTreeMap<String, String>,
}

impl CreateTopicResult {
    pub(super) fn error(name: &str, error: KafkaErrorCode, message: String) -> CreateTopicResult {
        CreateTopicResult {
            name: name.to_owned(),
            topic_id: TopicId::ZERO,
            error,
            message: Some(message),
            partition_count: -1,
            replication_factor: -1,
            configs: BTreeMap::new(),
        }
    }
}

/// A DeleteTopics request.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DeleteTopics {
    pub topics: Vec<TopicReference>,
}

/// A topic by its name or by its id: as in DeleteTopics v6 exactly one of them must be given.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct TopicReference {
    pub name: Option<String>,
    /// Zero when the name is given.
    pub topic_id: TopicId,
}

/// The result for one topic of a DeleteTopics request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeleteTopicResult {
    pub name: Option<String>,
    pub topic_id: TopicId,
    /// `TOPIC_DELETION_DISABLED` is known from v3 on; for older versions, return `INVALID_REQUEST`.
    pub error: KafkaErrorCode,
    pub message: Option<String>,
}

/// A CreatePartitions request.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CreatePartitions {
    pub topics: Vec<GrownTopic>,
    /// Validate the request and respond as usual, but change nothing.
    pub validate_only: bool,
}

/// A topic that is to have more partitions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GrownTopic {
    pub name: String,
    /// The new total, including the existing partitions.
    pub count: i32,
    /// The brokers for each new partition, in order; `None` for the controller's choice.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// The result for one topic of a CreatePartitions request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreatePartitionsResult {
    pub name: String,
    pub error: KafkaErrorCode,
    pub message: Option<String>,
}

/// An AlterConfigs or IncrementalAlterConfigs request.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AlterConfigs {
    pub resources: Vec<AlterResource>,
    /// Validate the request and respond as usual, but change nothing.
    pub validate_only: bool,
}

/// A resource whose settings change, with the type and name from the request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AlterResource {
    /// Kafka's `ConfigResource.Type`: 2 a topic, 4 a broker (by its id; "" is all brokers), 32 a
    /// group.
    pub resource_type: i8,
    pub name: String,
    pub change: ConfigChange,
}

/// How settings change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ConfigChange {
    /// Key by key (KIP-339).
    Each(Vec<ConfigOperation>),
    /// Sets these keys and resets all others to their defaults. A value of `None` is rejected.
    Replace(Vec<(String, Option<String>)>),
}

/// An operation on one key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConfigOperation {
    pub name: String,
    /// 0 sets, 1 deletes, 2 appends to a list, 3 subtracts from a list. Others are rejected.
    pub operation: i8,
    /// May be `None` only when the key is deleted.
    pub value: Option<String>,
}

/// The result for one resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AlterResult {
    pub resource_type: i8,
    pub name: String,
    pub error: KafkaErrorCode,
    pub message: Option<String>,
}

/// Where logs are ahead of the metadata.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LogsAhead {
    /// The lowest id above those of all producers that the logs remember.
    pub next_producer_id: ProducerId,
    /// Partitions whose logs have a later leader epoch than the metadata.
    pub leader_epochs: Vec<(TopicIdPartition, LeaderEpoch)>,
}

/// Producer ids for one shard to hand out: `first`, and `count - 1` after it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProducerIdBlock {
    pub first: ProducerId,
    pub count: i64,
}
