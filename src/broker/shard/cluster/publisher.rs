//! Gives the shards the metadata that the quorum has committed.
//!
//! Entries that arrive while the shards apply an image are merged into the next one. The controller
//! and the heartbeats never wait for this task, and so never for a data disk.

use std::rc::Rc;
use std::sync::Arc;

use ringlog_state::metadata::{MetadataDelta, MetadataImage};

use super::health;
use super::node::ClusterNode;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;
use crate::shard::kernel::metadata::log_work;

/// Runs until the node stops. The shards serve by `image`.
pub(super) async fn run(core: Rc<Core>, node: Rc<ClusterNode>, mut image: Arc<MetadataImage>) {
    loop {
        node.applied(node.published_index.get() + 1).await;
        let _publishing = node.publishing.acquire(1).await;
        if node.is_stopped() {
            return;
        }
        let (index, next) = (node.quorum.applied_index(), node.loader.image());
        let delta = MetadataDelta::between(&image, &next);
        // The delta does not list the settings of groups, ACLs, credentials or quotas.
        if !delta.is_empty() || next != image {
            // Otherwise the delta itself may hold a change that must not wait for logs.
            let is_alone = index == node.published_index.get() + 1
                && delta
                    .partitions_changed
                    .iter()
                    .all(|it| image.partition(*it).is_none());
            let successor = node.applied(index + u64::from(is_alone));
            let distributing = core.distribute(Arc::clone(&next), delta);
            let settling = log_work::with_successor(&core, distributing, successor).await;
            let settled = core.reactor().spawn(settling.ended());
            core.unless_it_hangs(settled).await;
        }
        if let Err(error) = check_registration(&core, &next) {
            core.fail(error);
        }
        image = next;
        node.published_index.set(index);
        health::review(&core, &node);
        node.changed.notify_all();
    }
}

fn check_registration(core: &Core, image: &MetadataImage) -> Result<(), ShardError> {
    let node_id = core.config().node_id;
    match image.broker(node_id) {
        _ if !core.cluster_config().is_broker => Ok(()),
        Some(broker) if broker.broker_epoch == core.broker_epoch() => Ok(()),
        Some(_) => Err(ShardError::Cluster(format!(
            "another process has registered as broker {node_id}; give each node its own node.id"
        ))),
        None => Err(ShardError::Cluster(format!(
            "broker {node_id} was unregistered; start it again to rejoin the cluster"
        ))),
    }
}
