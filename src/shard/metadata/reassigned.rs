//! Deletes the replicas that a reassignment takes away from this node.
//!
//! On a stalled disk a deletion can outlast later images, which may give the replica back. Until it
//! is gone, such a replica takes no role, because it could join the ISR and then be deleted.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use crate::io::Task;
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::shard::core::Core;
use crate::types::{DirectoryId, TopicIdPartition};

impl Core {
    /// Starts to delete the replicas that the shard's image assigns to this node and `next` does
    /// not, although their topic remains. Each directory has its own task.
    pub(super) fn delete_reassigned(
        self: &Rc<Core>,
        next: &MetadataImage,
        delta: &MetadataDelta,
    ) -> Vec<Task<()>> {
        let image = self.image();
        let mut by_directory: BTreeMap<DirectoryId, Vec<_>> = BTreeMap::new();
        for &partition in &delta.partitions_changed {
            if self.serves(&image, partition)
                && !self.serves(next, partition)
                && let Some(state) = image.partition(partition)
                && self.metadata.leaving.borrow_mut().insert(partition)
            {
                let directory = state.directory_of(self.config.node_id);
                by_directory.entry(directory).or_default().push(partition);
            }
        }
        // The change that completes a reassignment can also clear the flag.
        let is_unclean = |of: &TopicIdPartition| {
            image.partition_extra(*of).has_unclean_history
                || next.partition_extra(*of).has_unclean_history
        };
        let start = |removed: Vec<TopicIdPartition>| {
            let unclean = removed.iter().copied().filter(is_unclean).collect();
            let deleting = delete(Rc::clone(self), Arc::clone(&image), removed, unclean);
            self.reactor.spawn(deleting)
        };
        by_directory.into_values().map(start).collect()
    }

    /// Returns whether a replica is to be deleted, whatever the shard's image says by now.
    pub(in crate::shard) fn is_leaving(&self, partition: &TopicIdPartition) -> bool {
        self.metadata.leaving.borrow().contains(partition)
    }
}

async fn delete(
    core: Rc<Core>,
    image: Arc<MetadataImage>,
    removed: Vec<TopicIdPartition>,
    unclean: Vec<TopicIdPartition>,
) {
    for (_, directory) in core.online_directories() {
        let kept = directory.keep_quarantines_where(|of| unclean.contains(of));
        if let Err(error) = kept.await {
            tracing::error!(%error,
                "failed to rename a copy in quarantine; save it before the next restart if you \
                 need its records");
        }
    }
    for &partition in &removed {
        if let Some(topic) = image.topic(partition.topic_id) {
            tracing::info!(topic = %topic.name, partition = partition.partition,
                "deleting a replica that was reassigned to another broker");
            core.delete_partition(topic, partition).await;
        }
    }
    // The image that removed them waits for this task, so the rest needs another one.
    let reactor = core.reactor.clone();
    reactor.spawn(open_returned(core, removed)).detach();
}

/// Opens the deleted replicas that were given back meanwhile.
async fn open_returned(core: Rc<Core>, mut removed: Vec<TopicIdPartition>) {
    let between_images = core.metadata.applying.acquire(1).await;
    for partition in &removed {
        core.metadata.leaving.borrow_mut().remove(partition);
    }
    let image = core.image();
    removed.retain(|it| core.serves(&image, *it) && core.is_unopened(it));
    if core.replication.is_stopping() {
        return;
    }
    let opening = core.open_by_directory(&image, &removed);
    drop(between_images);
    for opened in opening {
        if let Err(error) = opened.await {
            tracing::error!(%error, "failed to open a replica that was reassigned back");
        }
    }
}
