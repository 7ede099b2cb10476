//! Prepares a surviving voter's metadata to found a new quorum.

use ringlog_protocol::types::{LeaderEpoch, Monotonic, NodeId};
use ringlog_state::metadata::{MetadataRecord, encode_entry};

use super::draft::{Draft, all_partitions, partition_name};
use super::request::{ClusterReply, Rejection};
use crate::Controller;

/// The lost quorum may have held elections that this voter missed, but that logs and clients know.
const LEADER_EPOCH_GAP: LeaderEpoch = 1000;

impl Controller {
    /// Unregisters the `lost` brokers, so that no election waits for them, and skips leader epochs.
    /// Returns the partitions of which no remaining broker is known to have every committed record.
    pub fn abandon_brokers(&mut self, lost: &[NodeId]) -> Result<Vec<String>, String> {
        let reason = |Rejection(_, reason)| reason;
        let mut draft = Draft::new(&self.image, Monotonic::default(), 0);
        let mut incomplete = Vec::new();
        for (of, _) in all_partitions(&self.image) {
            draft.change(of, |change, image| {
                change.bumps_leader_epoch = true;
                let mut eligible = change.state.isr.iter().chain(&change.extra.elr);
                if eligible.all(|id| lost.contains(id)) {
                    incomplete.push(partition_name(image, of));
                }
            });
        }
        for &id in lost {
            if draft.image.broker(id).is_some() {
                self.unregister(&mut draft, id).map_err(reason)?;
            }
        }
        let mut records = draft.finish(ClusterReply::Done).map_err(reason)?.records;
        for record in &mut records {
            if let MetadataRecord::Partition(partition) = record {
                partition.leader_epoch = partition.leader_epoch.saturating_add(LEADER_EPOCH_GAP);
            }
        }
        // The lost quorum may have promoted them.
        records.extend(self.pause_restored_mirrors());
        self.replay_entry(&encode_entry(&records))?;
        Ok(incomplete)
    }
}
