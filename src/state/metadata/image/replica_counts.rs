//! Counts the replicas in each log directory, so that creating a topic needs no scan of the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_protocol::types::{DirectoryId, NodeId};

use super::{MetadataImage, PartitionImage};

/// **Invariant:** no count is zero, so images with equal partitions have equal counts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ReplicaCounts(Arc<BTreeMap<(NodeId, DirectoryId), u64>>);

impl ReplicaCounts {
    pub(super) fn add(&mut self, partition: &PartitionImage) {
        let counts = Arc::make_mut(&mut self.0);
        for location in locations(partition) {
            *counts.entry(location).or_default() += 1;
        }
    }

    pub(super) fn subtract(&mut self, partition: &PartitionImage) {
        let counts = Arc::make_mut(&mut self.0);
        for location in locations(partition) {
            let count = counts.get_mut(&location).expect("the replica was added");
            *count -= 1;
            if *count == 0 {
                counts.remove(&location);
            }
        }
    }
}

fn locations(partition: &PartitionImage) -> impl Iterator<Item = (NodeId, DirectoryId)> {
    let replicas = partition.replicas.iter();
    replicas.map(|&id| (id, partition.directory_of(id)))
}

impl MetadataImage {
    /// Returns the number of replicas that are assigned to a broker.
    pub fn replica_count(&self, id: NodeId) -> u64 {
        let counts = self.replica_counts.0.range((id, DirectoryId::UNASSIGNED)..);
        counts.take_while(|it| it.0.0 == id).map(|it| it.1).sum()
    }

    /// Returns the number of replicas in one log directory of a broker.
    pub fn replica_count_in(&self, id: NodeId, directory: DirectoryId) -> u64 {
        let count = self.replica_counts.0.get(&(id, directory));
        count.copied().unwrap_or(0)
    }
}
