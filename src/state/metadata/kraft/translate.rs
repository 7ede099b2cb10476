//! Translates Kafka's metadata into Ringlog's, or explains why that would lose something.

use ringlog_config::group_overrides;
use ringlog_protocol::types::{DirectoryId, NodeId, PartitionIndex, TopicId};

use super::image::{KraftImage, Topic};
use super::record::Partition;
use crate::metadata::{
    CLUSTER_METADATA_TOPIC, ConfigRecord, ConfigResource, ConfigResourceType, MetadataDelta,
    MetadataImage, MetadataRecord, PartitionRecord, ProducerIdsRecord, TopicRecord,
};

/// The override that Kafka sets for all brokers when it enables eligible leader replicas (KIP-966,
/// which is on in new directories from 4.1): it is only Kafka's default, and must not lower ours.
const SET_BY_KAFKA: (&str, &str) = ("min.insync.replicas", "1");

/// `ZkMigrationState`: a migration that has begun and not ended.
const MIGRATION_UNDER_WAY: std::ops::RangeInclusive<i8> = 1..=2;

/// Why the metadata cannot be imported, and the remedy.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotTranslatable(pub String);

/// Returns the topics, the settings of topics and groups, the allocated producer IDs, and the ACLs,
/// SCRAM credentials and quotas. Partitions are led by this node and lie in this log directory.
pub fn translate(
    kraft: &KraftImage,
    node_id: NodeId,
    directory_id: DirectoryId,
) -> Result<MetadataImage, NotTranslatable> {
    check_nodes(kraft, node_id)?;
    check_state(kraft)?;
    let mut records = Vec::new();
    for (&topic_id, topic) in &kraft.topics {
        records.push(MetadataRecord::Topic(TopicRecord {
            topic_id,
            name: topic.name.as_str().into(),
        }));
        for (expected, (&index, partition)) in topic.partitions.iter().enumerate() {
            check_partition(topic, (expected, index), partition, node_id)?;
            records.push(partition_record(
                topic_id,
                index,
                partition,
                node_id,
                directory_id,
            ));
        }
    }
    if kraft.next_producer_id > 0 {
        records.push(MetadataRecord::ProducerIds(ProducerIdsRecord {
            next_producer_id: kraft.next_producer_id,
        }));
    }
    translate_configs(kraft, &mut records)?;
    records.extend(
        kraft
            .security
            .translate()?
            .into_iter()
            .map(MetadataRecord::Security),
    );
    let mut image = MetadataImage::default();
    let mut delta = MetadataDelta::default();
    for record in &records {
        let applied = image.apply(record, &mut delta);
        applied
            .map_err(|error| NotTranslatable(format!("its metadata is inconsistent: {error}")))?;
    }
    Ok(image)
}

fn reject<T>(what: impl Into<String>) -> Result<T, NotTranslatable> {
    Err(NotTranslatable(what.into()))
}

/// Checks that this was the only node, as both controller and broker.
fn check_nodes(kraft: &KraftImage, node_id: NodeId) -> Result<(), NotTranslatable> {
    if kraft.brokers.iter().any(|&broker| broker != node_id) {
        return reject(format!(
            "its metadata lists the brokers {:?}, but only a single-node cluster can be imported; \
             move all partitions to node {node_id} with kafka-reassign-partitions, unregister the \
             other brokers with kafka-cluster, shut Kafka down cleanly and retry",
            kraft.brokers
        ));
    }
    if kraft.voters != [node_id] {
        return reject(format!(
            "its metadata lists the voters {:?}, but only a single node in combined mode \
             (process.roles=broker,controller) can be imported; copy the topics from the running \
             Kafka cluster",
            kraft.voters
        ));
    }
    Ok(())
}

/// Checks that no operation is in progress and that no unsupported state exists.
fn check_state(kraft: &KraftImage) -> Result<(), NotTranslatable> {
    const AGAIN: &str = "start Kafka on this directory and shut it down cleanly";
    if kraft.before_transaction.is_some() {
        return reject(format!(
            "its metadata has an unfinished transaction; {AGAIN}"
        ));
    }
    if MIGRATION_UNDER_WAY.contains(&kraft.zk_migration) {
        return reject(format!(
            "its ZooKeeper migration is unfinished; finish the migration, then {AGAIN}"
        ));
    }
    Ok(())
}

fn check_partition(
    topic: &Topic,
    (expected, index): (usize, PartitionIndex),
    partition: &Partition,
    node_id: NodeId,
) -> Result<(), NotTranslatable> {
    let name = &topic.name;
    if usize::try_from(index) != Ok(expected) || name == CLUSTER_METADATA_TOPIC {
        return reject(format!(
            "its metadata has no partition {expected} of topic {name}"
        ));
    }
    let is_moving =
        !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty();
    if partition.replicas != [node_id] || is_moving {
        return reject(format!(
            "partition {name}-{index} has the replicas {:?}, but only partitions with one replica, \
             on node {node_id}, can be imported; reassign it with kafka-reassign-partitions, shut \
             Kafka down cleanly and retry",
            partition.replicas
        ));
    }
    Ok(())
}

/// Makes the only replica the leader of a partition that Kafka left leaderless, as Kafka's next
/// startup would. The registration of Ringlog's broker raises the epochs.
fn partition_record(
    topic_id: TopicId,
    partition: PartitionIndex,
    state: &Partition,
    node_id: NodeId,
    directory_id: DirectoryId,
) -> MetadataRecord {
    MetadataRecord::Partition(PartitionRecord {
        topic_id,
        partition,
        replicas: vec![node_id],
        isr: vec![node_id],
        leader: node_id,
        leader_epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        directories: vec![directory_id],
    })
}

fn translate_configs(
    kraft: &KraftImage,
    records: &mut Vec<MetadataRecord>,
) -> Result<(), NotTranslatable> {
    for ((resource_type, resource), values) in &kraft.configs {
        for (key, value) in values {
            let what = match ConfigResourceType::from_code(*resource_type) {
                Some(ConfigResourceType::Topic) => {
                    records.push(MetadataRecord::Config(ConfigRecord {
                        resource: ConfigResource::topic(resource.as_str()),
                        key: key.clone(),
                        value: Some(value.clone()),
                    }));
                    continue;
                }
                Some(ConfigResourceType::Group) => match group_overrides::normalize(key, value) {
                    Ok(value) => {
                        records.push(MetadataRecord::Config(ConfigRecord {
                            resource: ConfigResource::group(resource.as_str()),
                            key: key.clone(),
                            value: Some(value),
                        }));
                        continue;
                    }
                    Err(_) => format!("group {resource}"),
                },
                Some(ConfigResourceType::Broker) if resource.is_empty() => {
                    if (key.as_str(), value.as_str()) == SET_BY_KAFKA {
                        continue;
                    }
                    "all brokers".to_owned()
                }
                Some(ConfigResourceType::Broker) => format!("broker {resource}"),
                Some(ConfigResourceType::ClientMetrics) => format!("client metrics {resource}"),
                None => format!("{resource} (resource type {resource_type})"),
            };
            return reject(format!(
                "{key} is set for {what} in its metadata, but only the configuration of topics and \
                 consumer groups can be imported; remove it with kafka-configs --delete-config, \
                 set it in the properties file if Ringlog supports it, shut Kafka down cleanly and \
                 retry"
            ));
        }
    }
    Ok(())
}
