//! Which brokers hold the replicas of new partitions (Kafka's `ReplicaPlacer`, and
//! `validateManualPartitionAssignment` of `ReplicationControlManager`).

use std::fmt::Display;
use std::ops::Range;

use ringlog_protocol::types::{DirectoryId, KafkaErrorCode, NodeId, PartitionIndex, TopicId};
use ringlog_state::metadata::{MetadataRecord, PartitionRecord};

use super::directories::DirectoryPlacer;
use super::machine::Controller;

pub(super) const NO_USABLE_BROKER: &str =
    "All brokers are currently fenced, or have all their log directories cordoned.";

/// A rejection: the error code and its message.
#[derive(Debug)]
pub(super) struct ApiError(pub(super) KafkaErrorCode, pub(super) String);

/// The replicas of several partitions, in partition order.
pub(super) type Placement = Vec<Vec<NodeId>>;

/// Checks a replication factor against the number of registered brokers.
pub(super) fn replica_count(replication_factor: i16, broker_count: usize) -> Result<usize, String> {
    let count = usize::try_from(replication_factor).unwrap_or(0);
    if count == 0 || count > broker_count {
        return Err(format!(
            "The target replication factor of {replication_factor} cannot be reached because \
             only {broker_count} broker(s) are registered or some brokers have all their log \
             directories cordoned."
        ));
    }
    Ok(count)
}

impl Controller {
    /// Returns the registered directories of a cluster's broker that can get new partitions.
    pub(super) fn uncordoned_directories(&self, id: NodeId) -> Vec<DirectoryId> {
        let mut directories = self.image.broker_directories(id).to_vec();
        directories.retain(|it| !self.image.cordoned_directories(id).contains(it));
        directories
    }

    /// Returns whether all log directories of a broker are cordoned.
    pub(super) fn is_cordoned(&self, id: NodeId) -> bool {
        if self.cluster.is_none() {
            let mut log_dirs = self.config.log_dirs.iter();
            return log_dirs.all(|it| self.dynamic().is_cordoned(it));
        }
        self.image.is_cordoned(id)
    }

    /// Places these partitions of a topic on the registered brokers.
    pub(super) fn spread(
        &self,
        topic_id: TopicId,
        partitions: Range<usize>,
        replication_factor: i16,
    ) -> Result<Placement, String> {
        if self.cluster.is_some() {
            return self.spread_over_racks(topic_id, partitions, replication_factor);
        }
        if self.is_cordoned(self.config.node_id) {
            return Err(NO_USABLE_BROKER.to_owned());
        }
        let brokers: Vec<NodeId> = self.image.brokers().map(|broker| broker.node_id).collect();
        let replica_count = replica_count(replication_factor, brokers.len())?;
        // Round robin, from a position given by the topic's random ID, so that topics with few
        // partitions spread too.
        let first = usize::from(topic_id.0[0]);
        Ok(partitions
            .map(|partition| {
                let replica = |index| brokers[(first + partition + index) % brokers.len()];
                (0..replica_count).map(replica).collect()
            })
            .collect())
    }

    /// Validates a manual assignment of a partition's replicas. `replica_count` is that of the
    /// topic's other partitions.
    pub(super) fn check_assignment(
        &self,
        broker_ids: &[NodeId],
        replica_count: Option<usize>,
    ) -> Result<(), ApiError> {
        let reject = |what: String| {
            let message = format!("The manual partition assignment includes {what}");
            Err(ApiError(
                KafkaErrorCode::INVALID_REPLICA_ASSIGNMENT,
                message,
            ))
        };
        if broker_ids.is_empty() {
            return reject("an empty replica list.".to_owned());
        }
        // Kafka checks them in sorted order.
        let mut sorted = broker_ids.to_vec();
        sorted.sort_unstable();
        let mut previous = None;
        for broker in sorted {
            if self.image.broker(broker).is_none() {
                return reject(format!(
                    "broker {broker}, but no such broker is registered."
                ));
            }
            if self.is_cordoned(broker) {
                return reject(format!(
                    "broker {broker}, but all its log directories are cordoned."
                ));
            }
            if previous.replace(broker) == Some(broker) {
                return reject(format!("the broker {broker} more than once."));
            }
        }
        match replica_count {
            Some(before) if before != broker_ids.len() => reject(format!(
                "a partition with {} replica(s), but this is not consistent with previous \
                 partitions, which have {before} replica(s).",
                broker_ids.len()
            )),
            _ => Ok(()),
        }
    }

    /// Checks that a manually assigned new partition can have a leader.
    pub(super) fn check_has_active(
        &self,
        broker_ids: &[NodeId],
        partition: impl Display,
    ) -> Result<(), ApiError> {
        if broker_ids.iter().any(|id| self.image.is_active(*id)) {
            return Ok(());
        }
        let message = format!(
            "All brokers specified in the manual partition assignment for partition {partition} \
             are fenced or in controlled shutdown."
        );
        Err(ApiError(
            KafkaErrorCode::INVALID_REPLICA_ASSIGNMENT,
            message,
        ))
    }

    /// The records of a topic's new partitions, numbered from `first` on.
    ///
    /// Kafka begins with leader epoch 0. A recreated topic would then reject forever the clients
    /// that remember the highest epoch for its name (KAFKA-12257), and each restart of this broker
    /// adds an epoch. New partitions therefore begin with the highest epoch so far.
    pub(super) fn partition_records(
        &self,
        topic_id: TopicId,
        first: usize,
        placement: &Placement,
        placer: &mut DirectoryPlacer,
    ) -> Vec<MetadataRecord> {
        let numbered = (first..).zip(placement);
        let records = numbered.map(|(partition, replicas)| {
            let mut isr = replicas.clone();
            isr.retain(|id| self.image.is_active(*id));
            MetadataRecord::Partition(PartitionRecord {
                topic_id,
                partition: PartitionIndex::try_from(partition).expect("partition numbers are i32"),
                replicas: replicas.clone(),
                leader: isr[0],
                isr,
                leader_epoch: self.latest_epoch.unwrap_or(0),
                partition_epoch: 0,
                directories: placer.place(replicas),
            })
        });
        records.collect()
    }
}
