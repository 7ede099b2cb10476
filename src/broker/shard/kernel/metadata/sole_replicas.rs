//! The list of partitions whose only replica this node has created.
//!
//! The metadata has a partition before its directory exists, so it cannot tell a directory that is
//! absent from one that a crash has kept from being created. Startup keeps a listed partition
//! offline instead of creating it again, which would reuse its offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::metadata::MetadataImage;
use crate::shard::kernel::core::Core;
use crate::types::{PartitionIndex, TopicId, TopicIdPartition};

/// In the first log directory. Each line has a topic ID and its partitions.
const FILE: &str = "ringlog-partitions";
const FILE_SIZE_MAX: usize = 64 << 20;

/// Shared by the shards of a node. Shard 0 writes the file.
#[derive(Clone, Default)]
pub(in crate::shard) struct SoleReplicas(Arc<Mutex<List>>);

#[derive(Default)]
struct List {
    topics: BTreeMap<TopicId, BTreeSet<PartitionIndex>>,
    /// Counts the changes.
    version: u64,
    persisted_version: u64,
}

impl SoleReplicas {
    fn list(&self) -> MutexGuard<'_, List> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::shard) fn contains(&self, of: TopicIdPartition) -> bool {
        self.list()
            .topics
            .get(&of.topic_id)
            .is_some_and(|it| it.contains(&of.partition))
    }

    pub(in crate::shard) fn insert(&self, of: TopicIdPartition) {
        let mut list = self.list();
        list.version += u64::from(
            list.topics
                .entry(of.topic_id)
                .or_default()
                .insert(of.partition),
        );
    }

    pub(super) fn remove_topic(&self, topic_id: TopicId) {
        let mut list = self.list();
        list.version += u64::from(list.topics.remove(&topic_id).is_some());
    }

    fn remove(&self, of: TopicIdPartition) {
        let list = &mut *self.list();
        if let Some(partitions) = list.topics.get_mut(&of.topic_id) {
            list.version += u64::from(partitions.remove(&of.partition));
        }
    }

    pub(super) fn version(&self) -> u64 {
        self.list().version
    }

    pub(super) fn has_persisted(&self, version: u64) -> bool {
        self.list().persisted_version >= version
    }

    /// Returns the file's text and version, if the file is outdated.
    fn changed_text(&self) -> Option<(String, u64)> {
        let (list, mut text) = (self.list(), String::new());
        if list.persisted_version == list.version {
            return None;
        }
        for (topic_id, partitions) in &list.topics {
            let _ = write!(text, "{topic_id}");
            for partition in partitions {
                let _ = write!(text, " {partition}");
            }
            text.push('\n');
        }
        Some((text, list.version))
    }
}

impl Core {
    pub(in crate::shard) fn sole_replicas(&self) -> &SoleReplicas {
        &self.metadata.published.sole_replicas
    }

    pub(in crate::shard) fn is_sole_replica(
        &self,
        image: &MetadataImage,
        of: TopicIdPartition,
    ) -> bool {
        image
            .partition(of)
            .is_some_and(|it| it.replicas == [self.config.node_id])
    }

    /// Updates the list for a partition that this shard has opened, or whose replicas have changed.
    pub(super) fn list_if_sole(&self, image: &MetadataImage, of: TopicIdPartition) {
        if self.replica(&of).is_none() {
            return;
        }
        if self.is_sole_replica(image, of) {
            self.sole_replicas().insert(of);
        } else {
            self.sole_replicas().remove(of);
        }
    }

    /// Reads the list at startup, and skips corrupt entries. Returns whether there is a file.
    pub(in crate::shard) async fn load_sole_replicas(&self, image: &MetadataImage) -> bool {
        let path = self.metadata_directory().path().join(FILE);
        let bytes = match self.reactor.disk().read_file(&path, FILE_SIZE_MAX).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return false,
            Err(error) => {
                logging::warn!(path = %path.display(), %error, "rebuilding this unreadable file");
                return false;
            }
        };
        for line in String::from_utf8_lossy(&bytes).lines() {
            let mut words = line.split(' ');
            let Some(topic_id) = words.next().and_then(TopicId::parse) else {
                continue;
            };
            for partition in words.filter_map(|it| it.parse().ok()) {
                let of = TopicIdPartition {
                    topic_id,
                    partition,
                };
                if self.is_sole_replica(image, of) {
                    self.sole_replicas().insert(of);
                }
            }
        }
        let mut list = self.sole_replicas().list();
        list.persisted_version = list.version;
        true
    }

    /// On shard 0: writes the list if it has changed. The next call retries a failure.
    pub(in crate::shard) async fn persist_sole_replicas(self: &Rc<Core>) {
        if self
            .sole_replicas()
            .has_persisted(self.sole_replicas().version())
        {
            return;
        }
        let core = Rc::clone(self);
        let writing = self.reactor.spawn(async move {
            let _permit = core.metadata.listing.acquire(1).await;
            let directory = core.metadata_directory();
            if !directory.has_failed()
                && let Some((text, version)) = core.sole_replicas().changed_text()
            {
                match directory.replace_file(FILE, text).await {
                    Ok(()) => core.sole_replicas().list().persisted_version = version,
                    Err(error) => logging::warn!(%error,
                        "failed to persist the list of partitions; retrying later"),
                }
            }
        });
        self.unless_it_hangs(writing).await;
    }
}
