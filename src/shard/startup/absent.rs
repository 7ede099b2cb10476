//! Decides whether a partition that startup has not found is created empty or stays offline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::survey::Survey;
use crate::log::{extension, parse_segment_name};
use crate::log_state::journal::UNREPLAYED_FILE;
use crate::metadata::MetadataImage;
use crate::shard::core::Core;
use crate::types::{TopicIdPartition, TopicPartition};

impl Core {
    /// On shard 0: returns the partitions that must stay offline, and logs those that start empty.
    pub(in crate::shard) async fn find_absent(
        &self,
        survey: &Survey,
        image: &MetadataImage,
    ) -> BTreeSet<TopicIdPartition> {
        let has_list = self.load_sole_replicas(image).await;
        let missing = survey.missing(image, self.config.node_id);
        if missing.is_empty() || self.misses_directories() {
            return missing;
        }
        let (mut absent, mut checkpoints) = (BTreeSet::new(), BTreeMap::new());
        for (_, directory) in self.online_directories() {
            checkpoints.extend(directory.read_checkpoints().await);
        }
        for of in missing {
            let id = image
                .partition(of)
                .map(|it| it.directory_of(self.config.node_id));
            let directory = id.and_then(|it| self.log_directory(it));
            let Some((topic, directory)) = image.topic(of.topic_id).zip(directory) else {
                continue;
            };
            let partition = TopicPartition::new(Arc::clone(&topic.name), of.partition);
            let path = directory.path().join(partition.to_string());
            let entries = self
                .reactor
                .disk()
                .list_dir(&path)
                .await
                .unwrap_or_default();
            let mut kinds = entries.iter().filter_map(|it| parse_segment_name(&it.name));
            if kinds.any(|(_, kind)| kind == extension::LOG) {
                // It is not recreated, and opening it reports the cause.
                continue;
            }
            let had_records = checkpoints.get(&partition).is_some_and(|it| it.end > 0)
                || self.journals.has_frames(directory.path(), of);
            if !self.is_sole_replica(image, of) {
                if had_records {
                    tracing::warn!(%partition, directory = %path.display(),
                        "the replica's directory is missing or empty; copying it from its leader");
                }
            } else if entries.iter().any(|it| it.name == UNREPLAYED_FILE) {
                tracing::warn!(%partition,
                    "the loss of the partition's directory was accepted; it restarts at offset 0");
            } else if self.sole_replicas().contains(of) || (had_records && !has_list) {
                // Earlier releases keep no list, and the next checkpoint files omit the partition.
                self.sole_replicas().insert(of);
                absent.insert(of);
            } else {
                tracing::warn!(%partition, directory = %path.display(),
                    "creating a partition that this broker has no record of having created");
            }
        }
        absent
    }
}
