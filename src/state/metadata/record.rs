//! The records of the metadata log.

use std::sync::Arc;

use ringlog_protocol::types::{
    DirectoryId, LeaderEpoch, NodeId, PartitionIndex, ProducerId, TopicId,
};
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
    Cluster(ClusterRecord),
    Security(SecurityRecord),
    Mirror(MirrorRecord),
}

impl MetadataRecord {
    /// Returns whether a log directory of format version 1 may hold the record.
    pub fn fits_initial_format(&self) -> bool {
        match self {
            MetadataRecord::Config(record) => matches!(
                record.resource.resource_type,
                ConfigResourceType::Topic | ConfigResourceType::Broker
            ),
            MetadataRecord::Topic(_)
            | MetadataRecord::Partition(_)
            | MetadataRecord::RemoveTopic(_)
            | MetadataRecord::ProducerIds(_)
            | MetadataRecord::RegisterBroker(_)
            | MetadataRecord::Feature(_) => true,
            MetadataRecord::Cluster(_)
            | MetadataRecord::Security(_)
            | MetadataRecord::Mirror(_) => false,
        }
    }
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
#[repr(i8)]
pub enum ConfigResourceType {
    Topic = 2,
    Broker = 4,
    ClientMetrics = 16,
    Group = 32,
}

impl ConfigResourceType {
    /// Returns the type with Kafka's number `code`, or `None` if its settings are not stored.
    pub fn from_code(code: i8) -> Option<ConfigResourceType> {
        use ConfigResourceType::{Broker, ClientMetrics, Group, Topic};
        let mut all = [Topic, Broker, ClientMetrics, Group].into_iter();
        all.find(|it| *it as i8 == code)
    }
}

/// A topic, a group or a subscription to client telemetry by name, or a broker by its ID in decimal
/// ("" for all brokers).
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

    pub fn group(group_id: impl Into<Arc<str>>) -> ConfigResource {
        ConfigResource {
            resource_type: ConfigResourceType::Group,
            name: group_id.into(),
        }
    }

    pub fn client_metrics(name: impl Into<Arc<str>>) -> ConfigResource {
        ConfigResource {
            resource_type: ConfigResourceType::ClientMetrics,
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
