//! Handles metadata that is older than the partitions' logs, because it was restored from a backup.
//! Epochs and producer IDs that were assigned since then must not be assigned again.

use ringlog_protocol::types::{LeaderEpoch, PartitionIndex, TopicIdPartition};
use ringlog_state::metadata::{MetadataRecord, ProducerIdsRecord};

use super::machine::Controller;
use super::request::{ControllerResponse, Decision, LogsAhead};

/// The most restarts between a backup of the metadata log and now. An epoch that is further ahead
/// is corrupt, and would exhaust the epochs.
const EPOCHS_AHEAD_MAX: LeaderEpoch = 1 << 20;

impl Controller {
    /// Returns the highest leader epoch that any partition has had, including those of deleted
    /// topics. `None` before the first partition.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.latest_epoch
    }

    /// Records that partitions have been led in `epoch`, even if the metadata lacks it, so that the
    /// next registration exceeds it. Returns whether the metadata had a different latest epoch.
    pub fn recall_epoch(&mut self, epoch: LeaderEpoch) -> bool {
        let known = self.latest_epoch;
        if epoch.saturating_sub(known.unwrap_or(0)) <= EPOCHS_AHEAD_MAX {
            self.latest_epoch = known.max(Some(epoch));
        }
        known != Some(epoch)
    }

    /// Returns the records that move all partitions to the latest epoch. They need not be one
    /// batch.
    pub fn lead_all_in_latest_epoch(&self) -> Vec<MetadataRecord> {
        let latest = self.latest_epoch.unwrap_or(0);
        let mut records = Vec::new();
        for topic in self.image.topics() {
            for (partition, index) in topic.partitions.iter().zip(0 as PartitionIndex..) {
                let of = TopicIdPartition {
                    topic_id: topic.topic_id,
                    partition: index,
                };
                if partition.leader_epoch < latest {
                    records.push(MetadataRecord::Partition(partition.led_in(of, latest)));
                }
            }
        }
        records
    }

    /// Raises only the epochs and the producer ID in which the metadata lags the logs.
    pub(super) fn catch_up(&self, ahead: &LogsAhead) -> Decision {
        let partitions = ahead
            .leader_epochs
            .iter()
            .filter_map(|&(of, leader_epoch)| {
                let partition = self.image.partition(of)?;
                let is_behind = partition.leader_epoch < leader_epoch;
                is_behind.then(|| MetadataRecord::Partition(partition.led_in(of, leader_epoch)))
            });
        let mut records: Vec<MetadataRecord> = partitions.collect();
        if self.image.next_producer_id() < ahead.next_producer_id {
            records.push(MetadataRecord::ProducerIds(ProducerIdsRecord {
                next_producer_id: ahead.next_producer_id,
            }));
        }
        Decision {
            records,
            reply: ControllerResponse::CatchUp,
        }
    }
}
