//! The records of the metadata log.

use std::sync::Arc;

use ringlog_base::types::{DirectoryId, LeaderEpoch, NodeId, PartitionIndex, ProducerId, TopicId};
use serde::{Deserialize, Serialize};

use super::cluster_record::ClusterRecord;
use super::mirror::MirrorRecord;
use super::security::SecurityRecord;
use super::serialization;

/// One record of the metadata log. Its bytes are the value of a Kafka record without key; see
/// [`MetadataRecord::encode`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MetadataRecord {
    Topic(TopicRecord),
    Partition(PartitionRecord),
    RemoveTopic(RemoveTopicRecord),
    Config(ConfigRecord),
    ProducerIds(ProducerIdsRecord),
    RegisterBroker(RegisterBroker),
    Feature(FeatureRecord),
}

/// Any record of the metadata log. [`MetadataRecord`] is public and cannot grow, so record types
/// that were added after format version 1 are variants here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AnyRecord {
    Base(MetadataRecord),
    GroupConfig(GroupConfigRecord),
    ClientMetrics(ClientMetricsRecord),
    Cluster(ClusterRecord),
    Security(SecurityRecord),
    Mirror(MirrorRecord),
}

impl AnyRecord {
    /// Returns the record if format version 1 has its type.
    pub fn as_base(&self) -> Option<&MetadataRecord> {
        match self {
            AnyRecord::Base(record) => Some(record),
            _ => None,
        }
    }

    pub fn from_base(records: impl IntoIterator<Item = MetadataRecord>) -> Vec<AnyRecord> {
        records.into_iter().map(AnyRecord::Base).collect()
    }
}

/// Sets a key of a group or, with `None`, restores its default.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupConfigRecord {
    pub group_id: Arc<str>,
    pub key: String,
    pub value: Option<String>,
}

/// Sets a key of a subscription to client telemetry or, with `None`, removes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientMetricsRecord {
    pub name: Arc<str>,
    pub key: String,
    pub value: Option<String>,
}

/// Creates a topic. Its partitions follow in the same atomic batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicRecord {
    pub topic_id: TopicId,
    pub name: Arc<str>,
}

/// A partition's whole state, new or changed. New ones of a topic come in order from 0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionRecord {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The brokers with a replica; the first is the preferred leader.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas, a subset of `replicas`.
    pub isr: Vec<NodeId>,
    /// -1 is "none".
    pub leader: NodeId,
    pub leader_epoch: LeaderEpoch,
    /// Counts the changes of this partition, leader or not (`partitionEpoch` of KIP-497).
    pub partition_epoch: i32,
    /// The log directory of each of `replicas`, in the same order (KIP-858).
    pub directories: Vec<DirectoryId>,
}

/// Deletes a topic with its partitions and its configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoveTopicRecord {
    pub topic_id: TopicId,
}

/// The type of a configuration's resource (`ConfigResource.Type`: the numbers are Kafka's).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum ConfigResourceType {
    Topic = 2,
    Broker = 4,
}

/// Kafka's `ConfigResource.Type` for groups. [`ConfigResourceType`] is public and cannot grow.
pub const GROUP_RESOURCE_TYPE: i8 = 32;
pub const CLIENT_METRICS_RESOURCE_TYPE: i8 = 16;

/// A topic by name, or a broker by its id in decimal ("" for all brokers).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConfigResource {
    pub resource_type: ConfigResourceType,
    pub name: Arc<str>,
}

impl ConfigResource {
    pub fn topic(name: impl Into<Arc<str>>) -> ConfigResource {
        ConfigResource {
            resource_type: ConfigResourceType::Topic,
            name: name.into(),
        }
    }

    /// One broker.
    pub fn broker(node_id: NodeId) -> ConfigResource {
        ConfigResource {
            resource_type: ConfigResourceType::Broker,
            name: node_id.to_string().into(),
        }
    }

    /// All brokers.
    pub fn cluster() -> ConfigResource {
        ConfigResource {
            resource_type: ConfigResourceType::Broker,
            name: "".into(),
        }
    }
}

/// Sets a key or, with `None`, restores its default.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigRecord {
    pub resource: ConfigResource,
    pub key: String,
    pub value: Option<String>,
}

/// All producer ids below `next_producer_id` have been handed out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProducerIdsRecord {
    pub next_producer_id: ProducerId,
}

/// Where a broker can be reached.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Endpoint {
    /// The listener's name, `PLAINTEXT` for instance.
    #[serde(with = "serialization::text")]
    pub listener: Arc<str>,
    #[serde(with = "serialization::text")]
    pub host: Arc<str>,
    pub port: u16,
    /// `SecurityProtocol`'s number: 0 is PLAINTEXT.
    pub security_protocol: i16,
}

/// Registers a starting broker process. Replaces any earlier registration with the same ID, and
/// bumps the leader epoch of every partition that this broker leads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegisterBroker {
    pub node_id: NodeId,
    /// Random, chosen by the process at startup.
    #[serde(with = "serialization::id")]
    pub incarnation_id: [u8; 16],
    /// The offset of this record in the metadata log: it grows with each registration.
    pub broker_epoch: i64,
    pub endpoints: Vec<Endpoint>,
    #[serde(default, with = "serialization::optional_text")]
    pub rack: Option<Arc<str>>,
}

/// A feature's finalized level; 0 removes the feature.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FeatureRecord {
    pub name: Arc<str>,
    pub level: i16,
}
