//! Corrects the log directories that the metadata names for a shard's open replicas.
//!
//! The controller chooses a directory for a replica that is reassigned away and back. A broker that
//! applies both changes at once keeps the replica where it is, and may already be in the ISR again.

use std::rc::Rc;
use std::time::Duration;

use ringlog_controller::ClusterRequest;
use ringlog_protocol::types::{DirectoryId, TopicIdPartition};

use crate::shard::kernel::core::Core;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const REPLICAS_PER_REQUEST_MAX: usize = 5000;

pub(super) async fn run(core: Rc<Core>) {
    while !core.replication.is_stopping() {
        let (node_id, replicas) = (core.config.node_id, misplaced(&core));
        if !replicas.is_empty() {
            // The next round repeats what fails.
            let request = ClusterRequest::AssignDirectories { node_id, replicas };
            core.control_cluster(request).await;
        }
        super::pulse::sleep(&core, CHECK_INTERVAL).await;
    }
}

/// Returns the replicas that are not where the metadata has them, and where they are.
fn misplaced(core: &Core) -> Vec<(TopicIdPartition, DirectoryId)> {
    let (image, online) = (core.image(), core.online_directories());
    let replicas = core.replicas.all().into_iter().filter_map(|replica| {
        let (partition, path) = (replica.partition(), replica.log().directory());
        let (actual, _) = online.iter().find(|(_, it)| it.path() == path)?;
        let is_kept = core.serves(&image, partition) && !core.is_leaving(&partition);
        let recorded = image
            .partition(partition)?
            .directory_of(core.config.node_id);
        (is_kept && recorded != *actual).then_some((partition, *actual))
    });
    replicas.take(REPLICAS_PER_REQUEST_MAX).collect()
}
