//! Deletes the replicas that a reassignment takes away from this node, or keeps them as strays if
//! the other replicas may lack their records.
//!
//! On a slow disk a deletion can outlast later images, which may give the replica back. Until it
//! is gone, such a replica takes no role, because it could join the ISR and then be deleted.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use ringlog_io::Task;
use ringlog_protocol::types::{DirectoryId, TopicIdPartition, TopicPartition};
use ringlog_state::metadata::{MetadataDelta, MetadataImage};

use super::image::Disposal;
use super::log_work::Removal;
use crate::shard::kernel::core::Core;

impl Core {
    /// Starts to delete the replicas that the shard's image assigns to this node and `next` does
    /// not, although their topic remains. Each directory has its own task.
    pub(super) fn delete_reassigned(
        self: &Rc<Core>,
        next: &Arc<MetadataImage>,
        delta: &MetadataDelta,
    ) -> Vec<Task<()>> {
        let image = self.image();
        let mut by_directory: BTreeMap<DirectoryId, Vec<_>> = BTreeMap::new();
        for &partition in &delta.partitions_changed {
            let state = next.partition(partition);
            if state.is_some_and(|it| !it.replicas.contains(&self.config.node_id)) {
                // If it returns, it is a new replica, which any shard may have to create.
                Arc::make_mut(&mut self.metadata.missing.borrow_mut()).remove(&partition);
            }
            if self.serves(&image, partition)
                && !self.serves(next, partition)
                && let Some(state) = image.partition(partition)
                && self.metadata.leaving.borrow_mut().insert(partition)
            {
                if let Some(replica) = self.replica(&partition) {
                    // `next` would otherwise fail the waiting requests before the task runs.
                    replica.hand_over(self);
                    replica.withdraw(self);
                }
                let directory = state.directory_of(self.config.node_id);
                by_directory.entry(directory).or_default().push(partition);
            }
        }
        let start = |removed: Vec<TopicIdPartition>| {
            let begin =
                |of: &TopicIdPartition| Removal::begin(self, image.topic(of.topic_id)?, *of);
            let removals = Vec::from_iter(removed.iter().map(begin));
            let deleting = delete(
                Rc::clone(self),
                Arc::clone(&image),
                Arc::clone(next),
                removed,
            );
            self.reactor.spawn(async move {
                deleting.await;
                drop(removals);
            })
        };
        by_directory.into_values().map(start).collect()
    }

    /// Returns whether the replicas of `next` have all committed records of this node's replica.
    fn is_replaced(
        &self,
        image: &MetadataImage,
        next: &MetadataImage,
        of: TopicIdPartition,
    ) -> bool {
        let Some(state) = image.partition(of) else {
            return false;
        };
        let (node_id, extra) = (self.config.node_id, image.partition_extra(of));
        let is_in_sync = state.isr.contains(&node_id);
        // The change that completes a reassignment can also clear the flag.
        if extra.has_unclean_history && !is_in_sync {
            return false;
        }
        let epoch = if is_in_sync || extra.adding.contains(&node_id) {
            Some(state.leader_epoch)
        } else {
            self.replica(&of)
                .and_then(|it| it.log().state().epochs.latest_epoch())
        };
        next.has_records_of(of, epoch)
    }

    /// Returns whether a replica is to be deleted, whatever the shard's image says by now.
    pub(in crate::shard) fn is_leaving(&self, partition: &TopicIdPartition) -> bool {
        self.metadata.leaving.borrow().contains(partition)
    }
}

async fn delete(
    core: Rc<Core>,
    image: Arc<MetadataImage>,
    next: Arc<MetadataImage>,
    removed: Vec<TopicIdPartition>,
) {
    let is_unique = |of: &TopicIdPartition| {
        removed.contains(of)
            && (image.partition_extra(*of).has_unclean_history || !next.has_records_of(*of, None))
    };
    for (_, directory) in core.online_directories() {
        let kept = directory.quarantines().keep_where(is_unique);
        if let Err(error) = kept.await {
            logging::error!(%error,
                "failed to rename a copy in quarantine; save it before the next restart if you \
                 need its records");
        }
    }
    for &partition in &removed {
        let Some((topic, state)) = image
            .topic(partition.topic_id)
            .zip(image.partition(partition))
        else {
            continue;
        };
        let name = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
        let mut is_obsolete = core.is_replaced(&image, &next, partition);
        if let Some(directory) = core.log_directory(state.directory_of(core.config.node_id)) {
            is_obsolete = is_obsolete && directory.partitions().save_unserved(&name).await.is_ok();
        }
        let disposal = if is_obsolete {
            logging::info!(topic = %topic.name, partition = partition.partition,
                "deleting a replica that was reassigned to another broker");
            Disposal::Delete
        } else {
            Disposal::Keep
        };
        core.remove_partition(topic, partition, disposal).await;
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
            logging::error!(%error, "failed to open a replica that was reassigned back");
        }
    }
}
