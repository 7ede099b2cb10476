//! Lets the cluster simulation see every metadata image that a shard applies.

use std::sync::{Arc, Mutex, PoisonError};

use ringlog_protocol::types::{NodeId, ShardId};
use ringlog_state::metadata::MetadataImage;

type Applied = (NodeId, ShardId, Arc<MetadataImage>);

/// Shared by all nodes of a simulation, which must empty it regularly.
#[derive(Clone, Default)]
pub struct ImageLog(Arc<Mutex<Vec<Applied>>>);

impl ImageLog {
    pub(in crate::shard) fn push(&self, node: NodeId, shard: ShardId, image: &Arc<MetadataImage>) {
        let mut applied = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        applied.push((node, shard, Arc::clone(image)));
    }

    /// Removes and returns the images, in the order of their application.
    pub fn take(&self) -> Vec<Applied> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
