//! Chooses the log directory in which a broker keeps a partition.
//!
//! A new partition goes to the directory with the most free space per partition, counting the new
//! one. On equal disks that is the directory with the fewest partitions. Otherwise directories get
//! partitions in proportion to their free space, also when many are created at once.

use std::collections::BTreeMap;

use ringlog_protocol::types::{DirectoryId, NodeId, TopicIdPartition};
use ringlog_state::metadata::{MetadataImage, MetadataRecord};
use serde::{Deserialize, Serialize};

use super::machine::Controller;
use super::request::{ControllerResponse, Decision};

/// A log directory that takes new partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DirectorySpace {
    pub directory_id: DirectoryId,
    /// The free bytes of its file system.
    pub free_bytes: u64,
}

impl DirectorySpace {
    /// Describes directories whose free space is unknown, so that they fill evenly.
    pub(super) fn unmeasured(directories: &[DirectoryId]) -> Vec<DirectorySpace> {
        let space = |&directory_id: &DirectoryId| DirectorySpace {
            directory_id,
            free_bytes: 0,
        };
        directories.iter().map(space).collect()
    }
}

/// Gives directories to the new partitions of one request, in turn.
pub(super) struct DirectoryPlacer {
    /// Each broker's directories in the order of `log.dirs`, with their numbers of partitions.
    brokers: BTreeMap<NodeId, Vec<(DirectorySpace, u64)>>,
}

impl DirectoryPlacer {
    pub(super) fn new(
        directories: &[DirectorySpace],
        image: &MetadataImage,
        node_id: NodeId,
    ) -> DirectoryPlacer {
        DirectoryPlacer::for_brokers([(node_id, directories.to_vec())], image)
    }

    pub(super) fn for_brokers(
        brokers: impl IntoIterator<Item = (NodeId, Vec<DirectorySpace>)>,
        image: &MetadataImage,
    ) -> DirectoryPlacer {
        let counted = |(id, spaces): (NodeId, Vec<DirectorySpace>)| {
            let count = |space: &DirectorySpace| image.replica_count_in(id, space.directory_id);
            (id, spaces.iter().map(|it| (*it, count(it))).collect())
        };
        let brokers = brokers.into_iter().map(counted).collect();
        DirectoryPlacer { brokers }
    }

    /// Returns the directories of a new partition's replicas.
    pub(super) fn place(&mut self, replicas: &[NodeId]) -> Vec<DirectoryId> {
        replicas.iter().map(|&id| self.next(id)).collect()
    }

    /// Returns [`DirectoryId::UNASSIGNED`] for a broker whose directories are unknown.
    pub(super) fn next(&mut self, node_id: NodeId) -> DirectoryId {
        let mut best: Option<&mut (DirectorySpace, u64)> = None;
        for candidate in self.brokers.get_mut(&node_id).into_iter().flatten() {
            let is_better = best
                .as_deref()
                .is_none_or(|best| has_more_room(candidate, best));
            if is_better {
                best = Some(candidate);
            }
        }
        best.map_or(DirectoryId::UNASSIGNED, |(space, count)| {
            *count += 1;
            space.directory_id
        })
    }
}

/// Returns whether `a` has more free space per partition after adding one. A tie goes to the
/// directory with fewer partitions.
fn has_more_room(a: &(DirectorySpace, u64), b: &(DirectorySpace, u64)) -> bool {
    let share = |of: &(DirectorySpace, u64), count: u64| {
        // Compares the quotients by cross-multiplication.
        u128::from(of.0.free_bytes) * u128::from(count + 1)
    };
    let (in_a, in_b) = (share(a, b.1), share(b, a.1));
    in_a > in_b || (in_a == in_b && a.1 < b.1)
}

impl Controller {
    /// Records where this node has found partitions that the metadata has elsewhere or nowhere
    /// (Kafka's AssignReplicasToDirs, KIP-858). Unknown partitions are skipped.
    pub(super) fn assign_directories(&self, found: &[(TopicIdPartition, DirectoryId)]) -> Decision {
        let node_id = self.config.node_id;
        let records = found.iter().filter_map(|&(of, directory)| {
            let partition = self.image.partition(of)?;
            let is_new = partition.directory_of(node_id) != directory;
            let is_ours = partition.replicas.contains(&node_id);
            let record = || MetadataRecord::Partition(partition.assigned(of, node_id, directory));
            (is_new && is_ours).then(record)
        });
        Decision {
            records: records.collect(),
            reply: ControllerResponse::AssignDirectories,
        }
    }
}
