//! The sizes of topics on the brokers' disks and in the remote store.

use std::collections::BTreeMap;

use ringlog_client::client::{Admin, ClientError};
use ringlog_protocol::types::{NodeId, TopicPartition};

/// The directory and size of each partition's replicas, by broker.
#[derive(Default)]
pub(crate) struct Sizes {
    replicas: BTreeMap<TopicPartition, BTreeMap<NodeId, Placed>>,
    /// The partitions of tiered topics, with the size that their leader reported.
    remote: BTreeMap<TopicPartition, Option<u64>>,
}

/// A replica on a broker.
pub(crate) struct Placed {
    /// The size of its records, in bytes.
    pub(crate) size: u64,
    pub(crate) log_dir: String,
}

impl Sizes {
    /// Queries every broker of the cluster. Replicas in offline directories are missing from the
    /// result.
    pub(crate) async fn ask(admin: &Admin) -> Result<Sizes, ClientError> {
        let mut sizes = Sizes::default();
        for &broker in admin.describe_cluster().await?.brokers.keys() {
            let log_dirs = match admin.describe_log_dirs(broker).await {
                // The broker has been fenced since it was listed.
                Err(ClientError::UnknownBroker(_)) => continue,
                described => described?,
            };
            let replicas = log_dirs.iter().flat_map(|log_dir| &log_dir.replicas);
            for (partition, replica) in replicas.filter(|(_, replica)| replica.is_tiered) {
                let size = sizes.remote.entry(partition.clone()).or_default();
                *size = size.or(replica.remote_size);
            }
            for log_dir in log_dirs {
                let path = log_dir.path;
                let replicas = log_dir.replicas.into_iter();
                for (partition, replica) in replicas.filter(|(_, replica)| !replica.is_future) {
                    let placed = Placed {
                        size: replica.size,
                        log_dir: path.clone(),
                    };
                    let on_brokers = sizes.replicas.entry(partition).or_default();
                    on_brokers.insert(broker, placed);
                }
            }
        }
        Ok(sizes)
    }

    /// The replica of a partition on a broker.
    pub(crate) fn of(&self, partition: &TopicPartition, broker: NodeId) -> Option<&Placed> {
        self.replicas.get(partition)?.get(&broker)
    }

    /// Returns whether a broker has reported the topic as tiered.
    pub(super) fn is_tiered(&self, topic: &str) -> bool {
        let mut following = self.remote.range(TopicPartition::new(topic, 0)..);
        following.next().is_some_and(|(it, _)| *it.topic == *topic)
    }

    /// Returns the bytes of a partition's remote segments, if its leader knows them.
    pub(super) fn remote_size(&self, partition: &TopicPartition) -> Option<u64> {
        *self.remote.get(partition)?
    }
}
