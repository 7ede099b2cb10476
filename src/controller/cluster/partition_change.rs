//! The rules for one partition's ISR, ELR, leader and epochs.

use ringlog_protocol::types::{DirectoryId, NodeId, Release, TopicIdPartition};
use ringlog_state::metadata::{
    ClusterRecord, MetadataImage, MetadataRecord, PartitionExtra, PartitionImage, PartitionRecord,
};

use super::request::ReplicaFault;

pub(super) const NO_LEADER: NodeId = -1;

/// A partition's next state. The epochs in `state` stay the old ones.
pub(super) struct PartitionChange {
    pub(super) of: TopicIdPartition,
    pub(super) state: PartitionImage,
    pub(super) extra: PartitionExtra,
    /// Raise the leader epoch even if the leader stays.
    pub(super) bumps_leader_epoch: bool,
    /// Raise the partition epoch even if nothing changes.
    pub(super) bumps_partition_epoch: bool,
}

impl PartitionChange {
    pub(super) fn new(image: &MetadataImage, of: TopicIdPartition) -> Option<PartitionChange> {
        Some(PartitionChange {
            of,
            state: image.partition(of)?.clone(),
            extra: image.partition_extra(of).clone(),
            bumps_leader_epoch: false,
            bumps_partition_epoch: false,
        })
    }

    /// Replaces the ISR. Former members move to the ELR, which [`PartitionChange::settle`] clears
    /// if the ISR is still large enough.
    pub(super) fn set_isr(&mut self, isr: Vec<NodeId>) {
        self.extra.elr.append(&mut self.state.isr);
        self.extra.elr.retain(|id| !isr.contains(id));
        self.extra.last_known_elr.retain(|id| !isr.contains(id));
        self.state.isr = isr;
    }

    /// Records that the leader of the next epoch may lack committed records.
    pub(super) fn record_unclean_election(&mut self, image: &MetadataImage) {
        self.extra.has_unclean_history = true;
        if image.finalized_release() >= Release::V0_4 {
            self.extra.unclean_epoch = self.state.leader_epoch.checked_add(1);
        }
    }

    /// Removes a replica from the ISR and the ELR. Returns whether the fault is accepted.
    pub(super) fn apply_fault(
        &mut self,
        image: &MetadataImage,
        node_id: NodeId,
        fault: ReplicaFault,
    ) -> bool {
        let is_other_copy = |id: &NodeId| *id != node_id && image.is_active(*id);
        let is_only_copy = !self.state.isr.iter().any(is_other_copy);
        if !self.state.replicas.contains(&node_id)
            || (fault == ReplicaFault::Corrupt && is_only_copy)
        {
            return false;
        }
        let was_eligible = self.state.isr.contains(&node_id) || self.extra.elr.contains(&node_id);
        self.state.isr.retain(|id| *id != node_id);
        self.extra.elr.retain(|id| *id != node_id);
        if fault != ReplicaFault::MayLackTail {
            self.extra.last_known_elr.retain(|id| *id != node_id);
        } else if was_eligible {
            self.extra.last_known_elr.push(node_id);
        }
        true
    }

    /// Returns the replicas that have, or last had, every committed record.
    pub(super) fn candidates(&self) -> impl Iterator<Item = NodeId> {
        let eligible = self.state.isr.iter().chain(&self.extra.elr);
        eligible.chain(&self.extra.last_known_elr).copied()
    }

    pub(super) fn has_sole_candidate(&self) -> bool {
        self.candidates().count() == 1
    }

    pub(super) fn set_directory(&mut self, node_id: NodeId, directory: DirectoryId) {
        if let Some(index) = self.state.replicas.iter().position(|id| *id == node_id) {
            self.state.directories[index] = directory;
        }
    }

    /// Replaces the assignment. A new replica has no directory yet.
    pub(super) fn set_replicas(&mut self, replicas: Vec<NodeId>) {
        let directories = replicas.iter().map(|id| self.state.directory_of(*id));
        self.state.directories = directories.collect();
        for list in [
            &mut self.state.isr,
            &mut self.extra.elr,
            &mut self.extra.last_known_elr,
            &mut self.extra.adding,
            &mut self.extra.removing,
        ] {
            list.retain(|id| replicas.contains(id));
        }
        self.state.replicas = replicas;
    }

    /// Returns the min ISR that applies if the partition has these replicas.
    pub(super) fn min_isr_of(&self, image: &MetadataImage, replicas: &[NodeId]) -> usize {
        image.lowest_min_isr(replicas, self.of.topic_id, replicas.len())
    }

    /// Replicas that are being added do not count: they would block writes until they catch up.
    pub(super) fn min_isr(&self, image: &MetadataImage) -> usize {
        let replicas = &self.state.replicas;
        let original = replicas.len().saturating_sub(self.extra.adding.len());
        image.lowest_min_isr(replicas, self.of.topic_id, original)
    }

    /// Restores the invariants: removes inactive brokers from the ISR, elects a leader from the
    /// ISR, and completes a reassignment that is ready.
    pub(super) fn settle(&mut self, image: &MetadataImage) {
        let is_active = |id: &NodeId| image.is_active(*id);
        if !self.state.isr.iter().all(is_active) {
            self.set_isr(self.state.isr.iter().copied().filter(is_active).collect());
        }
        // A sole replica has no other log to be compared with.
        if self.state.isr.is_empty() && self.state.replicas.len() == 1 {
            let is_eligible = |id: &NodeId| self.extra.elr.contains(id) && is_active(id);
            let elected = self.state.replicas.iter().copied().find(is_eligible);
            self.set_isr(elected.into_iter().collect());
        }
        self.complete_reassignment(image);
        let PartitionImage { replicas, isr, .. } = &self.state;
        if !isr.contains(&self.state.leader) {
            let in_sync = replicas.iter().copied().filter(|id| isr.contains(id));
            let first = in_sync.min_by_key(|&id| {
                (
                    image.is_in_maintenance(id),
                    image.is_degraded(&self.state, id),
                )
            });
            self.state.leader = first.unwrap_or(NO_LEADER);
        }
        let has_fallback = !self.extra.elr.is_empty() || !self.extra.last_known_elr.is_empty();
        if has_fallback && self.state.isr.len() >= self.min_isr(image) {
            self.extra.elr.clear();
            self.extra.last_known_elr.clear();
        }
        if self.state.isr.len() == self.state.replicas.len() {
            self.extra.has_unclean_history = false;
        }
    }

    /// Appends the records of the change, if there is one. Returns `None` if an epoch overflows.
    pub(super) fn write_records(
        self,
        image: &MetadataImage,
        records: &mut Vec<MetadataRecord>,
    ) -> Option<()> {
        let (of, state) = (self.of, self.state);
        let old = image.partition(of)?;
        let has_new_extra = self.extra != *image.partition_extra(of);
        // A new leader epoch also fences the fetches of a removed replica.
        let bumps_leader_epoch = self.bumps_leader_epoch
            || state.leader != old.leader
            || old.replicas.iter().any(|id| !state.replicas.contains(id));
        if !(bumps_leader_epoch || self.bumps_partition_epoch || has_new_extra || state != *old) {
            return Some(());
        }
        records.push(MetadataRecord::Partition(PartitionRecord {
            topic_id: of.topic_id,
            partition: of.partition,
            replicas: state.replicas,
            isr: state.isr,
            leader: state.leader,
            leader_epoch: old.leader_epoch.checked_add(bumps_leader_epoch.into())?,
            partition_epoch: old.partition_epoch.checked_add(1)?,
            directories: state.directories,
        }));
        if has_new_extra {
            let record = ClusterRecord::PartitionExtra(of, self.extra);
            records.push(MetadataRecord::Cluster(record));
        }
        Some(())
    }
}
