//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use std::collections::BTreeMap;

use ringlog_base::types::{ErrorCode, Monotonic, TopicId};
use ringlog_machines::metadata::MetadataRecord;
use serde::{Deserialize, Serialize};

use super::directories::DirectorySpace;
use super::machine::Controller;
use super::request::{
    BaseDecision, ConfigAlteration, ControllerRequest, ControllerResponse, PartitionCreation,
    ProducerIdBlock, TopicCreation, TopicDeletion,
};

impl Controller {
    /// Decides a request. Nothing changes until its records are replayed. `directories` are those
    /// of this node that accept new partitions. An [`Outcome`] cannot hold the settings of groups,
    /// so changes to them are rejected.
    pub fn handle(
        &self,
        now: Monotonic,
        directories: &[DirectorySpace],
        request: ControllerRequest,
    ) -> Outcome {
        let BaseDecision { records, reply } = self.evaluate(now, directories, request);
        let reply = reply.into();
        Outcome { records, reply }
    }
}

/// Records to append as one atomic batch (perhaps none), and the reply to send once they are
/// durable and replayed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    pub records: Vec<MetadataRecord>,
    pub reply: ControllerReply,
}

/// The response to the [`ControllerRequest`] of the same name; AutoCreateTopics gets a CreateTopics
/// response.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ControllerReply {
    CreateTopics(Vec<CreateTopicResult>),
    DeleteTopics(Vec<DeleteTopicResult>),
    CreatePartitions(Vec<CreatePartitionsResult>),
    /// One for each resource, in their order.
    AlterConfigs(Vec<AlterResult>),
    /// `UNKNOWN_SERVER_ERROR` when there are no ids left.
    AllocateProducerIds(Result<ProducerIdBlock, ErrorCode>),
    /// `INVALID_REQUEST` when the broker epoch does not exceed that of the last registration.
    RegisterBroker(Result<(), ErrorCode>),
    AssignDirectories,
    CatchUp,
}

impl ControllerReply {
    /// Returns this reply with `error` for every topic or partition that it reports as created.
    pub fn refused(self, error: ErrorCode, message: &str) -> ControllerReply {
        ControllerResponse::from(self)
            .refused(error.into(), message)
            .into()
    }
}

/// The result for one topic of a CreateTopics request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreateTopicResult {
    pub name: String,
    /// Zero on an error.
    pub topic_id: TopicId,
    pub error: ErrorCode,
    pub message: Option<String>,
    /// -1 on an error.
    pub partition_count: i32,
    /// -1 on an error.
    pub replication_factor: i16,
    /// The settings from the request. The handler adds the defaults.
    pub configs: BTreeMap<String, String>,
}

/// The result for one topic of a DeleteTopics request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeleteTopicResult {
    pub name: Option<String>,
    pub topic_id: TopicId,
    /// `TOPIC_DELETION_DISABLED` is known from v3 on; for older versions, return `INVALID_REQUEST`.
    pub error: ErrorCode,
    pub message: Option<String>,
}

/// The result for one topic of a CreatePartitions request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreatePartitionsResult {
    pub name: String,
    pub error: ErrorCode,
    pub message: Option<String>,
}

/// The result for one resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AlterResult {
    pub resource_type: i8,
    pub name: String,
    pub error: ErrorCode,
    pub message: Option<String>,
}

/// Implements `From` in both directions for structs that differ only in the type of `error`.
macro_rules! convert_result {
    ($released:ident, $successor:ident, $fields:tt) => {
        convert_result!($released => $successor, $fields);
        convert_result!($successor => $released, $fields);
    };
    ($from:ident => $to:ident, [$($field:ident),*]) => {
        impl From<$from> for $to {
            fn from(result: $from) -> $to {
                $to { error: result.error.into(), $($field: result.$field),* }
            }
        }
    };
}

convert_result!(
    CreateTopicResult,
    TopicCreation,
    [
        name,
        topic_id,
        message,
        partition_count,
        replication_factor,
        configs
    ]
);
convert_result!(DeleteTopicResult, TopicDeletion, [name, topic_id, message]);
convert_result!(CreatePartitionsResult, PartitionCreation, [name, message]);
convert_result!(
    AlterResult,
    ConfigAlteration,
    [resource_type, name, message]
);

macro_rules! convert_reply {
    ($from:ident => $to:ident) => {
        impl From<$from> for $to {
            fn from(reply: $from) -> $to {
                match reply {
                    $from::CreateTopics(results) => $to::CreateTopics(convert_all(results)),
                    $from::DeleteTopics(results) => $to::DeleteTopics(convert_all(results)),
                    $from::CreatePartitions(results) => $to::CreatePartitions(convert_all(results)),
                    $from::AlterConfigs(results) => $to::AlterConfigs(convert_all(results)),
                    $from::AllocateProducerIds(block) => {
                        $to::AllocateProducerIds(block.map_err(Into::into))
                    }
                    $from::RegisterBroker(done) => $to::RegisterBroker(done.map_err(Into::into)),
                    $from::AssignDirectories => $to::AssignDirectories,
                    $from::CatchUp => $to::CatchUp,
                }
            }
        }
    };
}

convert_reply!(ControllerReply => ControllerResponse);
convert_reply!(ControllerResponse => ControllerReply);

fn convert_all<T, U: From<T>>(results: Vec<T>) -> Vec<U> {
    results.into_iter().map(U::from).collect()
}
