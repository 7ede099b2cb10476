//! Replay of the quorum's entries, and snapshots.

use std::sync::Arc;

use bytes::Bytes;
use ringlog_state::metadata::{
    ClusterRecord, MetadataDelta, MetadataRecord, encode_entry, split_entry,
};

use crate::Controller;

impl Controller {
    /// Encodes all replicated state. A single node's snapshot converts it to a cluster.
    pub fn encode_snapshot(&self) -> Bytes {
        let deleted = self.image.deleted_in_order();
        let history = deleted
            .map(ClusterRecord::DeletedTopic)
            .chain(self.latest_epoch.map(ClusterRecord::LatestEpoch));
        let mut records = self.image.snapshot();
        records.extend(history.map(MetadataRecord::Cluster));
        encode_entry(&records)
    }

    /// Replaces all state with a snapshot; an empty one has no metadata. An error changes nothing.
    pub fn restore(&mut self, snapshot: &Bytes) -> Result<(), String> {
        let mut restored = Controller::new(Arc::clone(&self.config));
        restored.cluster = self.cluster;
        restored.bootstrap = self.bootstrap.clone();
        if !snapshot.is_empty() {
            restored.replay_entry(snapshot)?;
        }
        *self = restored;
        Ok(())
    }

    /// Applies a committed entry. After an error, the node must stop.
    pub fn replay_entry(&mut self, entry: &Bytes) -> Result<(), String> {
        let mut delta = MetadataDelta::default();
        for bytes in split_entry(entry).map_err(|error| error.to_string())? {
            let record = MetadataRecord::decode(bytes).map_err(|error| error.to_string())?;
            self.image
                .check_cluster_rules(&record)
                .map_err(|error| error.to_string())?;
            self.replay(&record, &mut delta)
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
