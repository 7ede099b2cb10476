//! A shard's copy of the metadata, and lookups in it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_config::{BrokerConfig, DynamicBrokerConfig, TopicConfig};
use ringlog_io::Semaphore;
use ringlog_protocol::types::{DirectoryId, LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use ringlog_state::metadata::MetadataImage;

use super::opening::Opening;
use super::producer_ids::ProducerIds;
use super::published::Published;
use crate::shard::kernel::broken_guarantee::BrokenGuarantee;
use crate::shard::kernel::core::{Core, Shard};

pub(in crate::shard) struct MetadataState {
    /// Shared by all shards.
    pub(super) published: Published,
    /// The image by which this shard serves requests.
    pub(super) image: RefCell<Arc<MetadataImage>>,
    /// The broker's settings, with the image's overrides.
    pub(super) dynamic: RefCell<Arc<DynamicBrokerConfig>>,
    /// The resolved settings of the topics in the image.
    pub(super) topic_configs: RefCell<BTreeMap<TopicId, Arc<TopicConfig>>>,
    /// Partitions that were not found at startup, and must not be created again.
    pub(super) missing: RefCell<Arc<BTreeSet<TopicIdPartition>>>,
    pub(super) opening: Opening,
    /// Limits the logs that open at the same time in each directory.
    pub(super) opening_permits: RefCell<BTreeMap<DirectoryId, Semaphore>>,
    /// Partitions that are closed while their files are moved.
    pub(super) held: Opening,
    /// Replicas that a reassignment has taken away, until they are deleted.
    pub(super) leaving: RefCell<BTreeSet<TopicIdPartition>>,
    /// Held while an image is applied.
    pub(super) applying: Semaphore,
    /// Held while the list of created replicas is written.
    pub(super) listing: Semaphore,
    pub(super) producer_ids: ProducerIds,
}

impl MetadataState {
    pub(in crate::shard) fn new(config: &Arc<BrokerConfig>, published: Published) -> Self {
        MetadataState {
            published,
            image: RefCell::default(),
            dynamic: RefCell::new(Arc::new(DynamicBrokerConfig::new(Arc::clone(config)))),
            topic_configs: RefCell::default(),
            missing: RefCell::default(),
            opening: Opening::default(),
            opening_permits: RefCell::default(),
            held: Opening::default(),
            leaving: RefCell::default(),
            applying: Semaphore::new(1),
            listing: Semaphore::new(1),
            producer_ids: ProducerIds::default(),
        }
    }
}

impl Core {
    /// The image by which this shard serves requests.
    pub(in crate::shard) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.metadata.image.borrow())
    }

    /// Returns the broker epoch with which a node is registered.
    pub(in crate::shard) fn broker_epoch_of(&self, node_id: NodeId) -> Option<i64> {
        Some(self.metadata.image.borrow().broker(node_id)?.broker_epoch)
    }

    /// The image by which all shards serve requests.
    pub(in crate::shard) fn published_image(&self) -> Arc<MetadataImage> {
        self.metadata.published.image()
    }

    pub(in crate::shard) fn published_settings(&self) -> Arc<DynamicBrokerConfig> {
        self.metadata.published.settings()
    }

    pub(in crate::shard) fn dynamic(&self) -> Arc<DynamicBrokerConfig> {
        Arc::clone(&self.metadata.dynamic.borrow())
    }

    pub(in crate::shard) fn topic_config(&self, topic_id: TopicId) -> Option<Arc<TopicConfig>> {
        self.metadata.topic_configs.borrow().get(&topic_id).cloned()
    }

    pub(in crate::shard) fn set_missing(&self, missing: Arc<BTreeSet<TopicIdPartition>>) {
        *self.metadata.missing.borrow_mut() = missing;
    }
}

/// A topic as requests see it.
#[derive(Clone)]
pub struct TopicView {
    pub topic_id: TopicId,
    pub partition_count: i32,
    pub config: Arc<TopicConfig>,
}

impl TopicView {
    pub fn has_partition(&self, partition: i32) -> bool {
        (0..self.partition_count).contains(&partition)
    }
}

impl Shard {
    /// Returns the latest image that all shards have applied. It is the same on every shard.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.core.metadata.published.image()
    }

    /// Returns the broker's settings as of the published image.
    pub fn broker_settings(&self) -> Arc<DynamicBrokerConfig> {
        self.core.metadata.published.settings()
    }

    pub fn topic(&self, topic_id: TopicId) -> Option<TopicView> {
        let image = self.core.metadata.image.borrow();
        let topic = if self.core.breaks(BrokenGuarantee::ServesUnknownIds) {
            image.topic(topic_id).or_else(|| image.topics().next())?
        } else {
            image.topic(topic_id)?
        };
        let topic_id = topic.topic_id;
        Some(TopicView {
            topic_id,
            partition_count: i32::try_from(topic.partitions.len()).ok()?,
            config: self.core.topic_config(topic_id)?,
        })
    }

    pub fn topic_by_name(&self, name: &str) -> Option<TopicView> {
        let topic_id = self
            .core
            .metadata
            .image
            .borrow()
            .topic_by_name(name)?
            .topic_id;
        self.topic(topic_id)
    }

    /// Calls `use_image` with the image by which this shard serves requests. Unlike
    /// [`Shard::image`], it takes no lock.
    pub(crate) fn with_image<T>(&self, use_image: impl FnOnce(&MetadataImage) -> T) -> T {
        use_image(&self.core.metadata.image.borrow())
    }

    /// Completes when this shard has a new image, or is stopping.
    pub(crate) async fn next_image(&self) {
        self.core.replication.brokers.changed.notified().await;
    }

    /// Calls `use_name` with the name of a topic, without copying it.
    pub(crate) fn with_topic_name<T>(
        &self,
        topic_id: TopicId,
        use_name: impl FnOnce(&str) -> T,
    ) -> Option<T> {
        let image = self.core.metadata.image.borrow();
        Some(use_name(&image.topic(topic_id)?.name))
    }

    pub fn has_partition(&self, partition: TopicIdPartition) -> bool {
        self.core
            .metadata
            .image
            .borrow()
            .partition(partition)
            .is_some()
    }

    /// Returns a partition's leader and leader epoch.
    pub fn leader_of(&self, partition: TopicIdPartition) -> Option<(NodeId, LeaderEpoch)> {
        let image = self.core.metadata.image.borrow();
        let partition = image.partition(partition)?;
        Some((partition.leader, partition.leader_epoch))
    }

    /// Returns the epoch of the finalized features. It grows with each broker registration, like
    /// the log that holds both. Other brokers rely on it being the broker epoch, to identify this
    /// process.
    pub fn finalized_features_epoch(&self) -> i64 {
        let image = self.core.metadata.image.borrow();
        image
            .broker(self.core.config.node_id)
            .map_or(0, |broker| broker.broker_epoch)
    }
}
