//! Settles the moves between log directories that a crash interrupted during their switch.

use std::sync::Arc;

use ringlog_protocol::types::{DirectoryId, TopicIdPartition, TopicPartition};
use ringlog_storage::log::{LogDirectory, LogError};

use super::identity::KnownTopics;
use crate::shard::kernel::core::Core;

/// A log that was renamed out of use so that its copy could replace it.
pub(super) struct MovedSource {
    pub(super) partition: TopicIdPartition,
    pub(super) directory_id: DirectoryId,
    pub(super) directory: LogDirectory,
    pub(super) name: String,
}

impl MovedSource {
    /// Deletes the source if the partition was found in another directory, `found_in`, and
    /// otherwise puts it back in use. Returns its name in that case. It is left alone while its
    /// copy may be in an offline directory.
    pub(super) async fn settle(
        &self,
        core: &Core,
        known: &KnownTopics<'_>,
        found_in: Option<DirectoryId>,
    ) -> Result<Option<TopicPartition>, LogError> {
        let topic_id = self.partition.topic_id;
        if let Some(id) = found_in {
            // A killed process may not have synced the copy's new name.
            if let Some(target) = core.log_directory(id)
                && target.partitions().sync_names().await.is_ok()
            {
                self.remove_for(&target, known).await?;
            }
            return Ok(None);
        }
        if known.deleted.contains(&topic_id) {
            return self
                .directory
                .partitions()
                .discard(&self.name)
                .await
                .map(|()| None);
        }
        let topic = known.image.topic(topic_id);
        let Some(topic) = topic.filter(|_| !core.misses_directories()) else {
            logging::warn!(path = %self.directory.path().join(&self.name).display(),
                "keeping the source of an interrupted move unused, because a log directory is \
                 offline or its topic is unknown");
            return Ok(None);
        };
        let name = TopicPartition::new(Arc::clone(&topic.name), self.partition.partition);
        self.directory
            .partitions()
            .restore_moved(&self.name, &name)
            .await?;
        logging::info!(partition = %name, "undid an interrupted move between log directories");
        Ok(Some(name))
    }

    /// Deletes the source, unless the log in `target` is shorter and therefore not its copy.
    async fn remove_for(
        &self,
        target: &LogDirectory,
        known: &KnownTopics<'_>,
    ) -> Result<(), LogError> {
        let end = async |directory: &LogDirectory, name: &str| {
            let checkpoint = directory
                .partitions()
                .peek_checkpoint(&directory.path().join(name))
                .await;
            checkpoint.map(|(state, _)| state.log_end_offset)
        };
        let topic = known
            .image
            .topic(self.partition.topic_id)
            .expect("the partition was found");
        let name = TopicPartition::new(Arc::clone(&topic.name), self.partition.partition);
        if end(target, &name.to_string()).await >= end(&self.directory, &self.name).await {
            return self.directory.partitions().discard(&self.name).await;
        }
        let path = self.directory.partitions().mark_stray(&self.name).await?;
        logging::warn!(partition = %name, path = %path.display(),
            "keeping the source of an interrupted move, because it has more records than the \
             partition; to use it, stop the broker and swap the two directories");
        Ok(())
    }
}
