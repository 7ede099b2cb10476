//! Handles the brokers' reports on their replicas: ISR proposals, faults and moves between
//! directories.

use ringlog_protocol::types::{DirectoryId, NodeId, TopicIdPartition};
use ringlog_state::metadata::PartitionImage;

use super::draft::Draft;
use super::request::{ClusterReply, IsrChange, Rejection, ReplicaFault};
use crate::Controller;

impl Controller {
    pub(super) fn alter_isr(
        &self,
        draft: &mut Draft,
        node_id: NodeId,
        broker_epoch: i64,
        proposals: Vec<IsrChange>,
    ) {
        let is_registered = self.check_broker_epoch(node_id, broker_epoch).is_ok();
        for proposal in proposals {
            let of = proposal.partition;
            let Some(state) = self.image.partition(of) else {
                continue;
            };
            if proposal.leader_epoch != state.leader_epoch
                || proposal.partition_epoch != state.partition_epoch
                || draft.has_touched(of)
            {
                continue;
            }
            let is_valid =
                is_registered && state.leader == node_id && self.is_valid_isr(state, &proposal);
            draft.change(of, |change, _| {
                // The new epoch tells the leader that its proposal can no longer be committed.
                change.bumps_partition_epoch = true;
                if is_valid {
                    change.set_isr(proposal.isr);
                }
            });
        }
    }

    fn is_valid_isr(&self, state: &PartitionImage, proposal: &IsrChange) -> bool {
        let isr = &proposal.isr;
        // The broker epoch proves that the fetch came from the process that is registered now.
        let may_join = |id: NodeId| {
            let mut added = proposal.added.iter();
            added.any(|&(node, epoch)| node == id && self.check_broker_epoch(id, epoch).is_ok())
                && !self.image.is_directory_offline(id, state.directory_of(id))
                && !self.image.is_left_out(proposal.partition, id)
        };
        let is_eligible = |(index, id): (usize, &NodeId)| {
            state.replicas.contains(id)
                && !isr[..index].contains(id)
                && self.image.is_active(*id)
                && (state.isr.contains(id) || may_join(*id))
        };
        isr.contains(&state.leader) && isr.iter().enumerate().all(is_eligible)
    }

    pub(super) fn replicas_failed(
        &self,
        draft: &mut Draft,
        node_id: NodeId,
        broker_epoch: i64,
        replicas: Vec<(TopicIdPartition, ReplicaFault)>,
    ) -> Result<ClusterReply, Rejection> {
        self.check_broker_epoch(node_id, broker_epoch)?;
        let mut released = Vec::new();
        for (of, fault) in replicas {
            let is_accepted = draft.change(of, |change, image| {
                let is_accepted = change.apply_fault(image, node_id, fault);
                // An earlier fetch of this replica must not bring it back into the ISR.
                change.bumps_leader_epoch |= is_accepted;
                is_accepted
            });
            if is_accepted == Some(true) {
                released.push(of);
            }
        }
        if !released.is_empty() {
            let count = released.len();
            let notice = format!("broker {node_id} reported {count} failed replicas");
            draft.notices.push(notice);
        }
        Ok(ClusterReply::Released(released))
    }

    /// Records the directories of a broker's replicas, ignoring unknown replicas and directories.
    pub(super) fn move_replicas(
        &self,
        draft: &mut Draft,
        node_id: NodeId,
        replicas: Vec<(TopicIdPartition, DirectoryId)>,
    ) {
        for (of, directory) in replicas {
            let is_offline = self.image.is_directory_offline(node_id, directory);
            if directory != DirectoryId::UNASSIGNED && !is_offline {
                draft.change(of, |change, _| change.set_directory(node_id, directory));
            }
        }
    }
}
