//! The metadata that the broker shows to clients.

use std::sync::{Arc, PoisonError, RwLock};

use ringlog_config::{BrokerConfig, DynamicBrokerConfig};
use ringlog_state::metadata::MetadataImage;

use super::created_replicas::CreatedReplicas;
use super::log_work::LogWork;

/// The metadata for clients. All shards share it, because a client that asks two shards must not
/// see a change reverted. Shard 0 publishes an image only once all shards serve by it. Requests
/// that describe the cluster read it, whereas requests for records use their shard's own image.
#[derive(Clone)]
pub(in crate::shard) struct Published {
    now: Arc<RwLock<Metadata>>,
    pub(super) created_replicas: CreatedReplicas,
    pub(super) log_work: Arc<LogWork>,
}

#[derive(Clone)]
struct Metadata {
    image: Arc<MetadataImage>,
    settings: Arc<DynamicBrokerConfig>,
}

impl Published {
    pub(in crate::shard) fn new(config: &Arc<BrokerConfig>) -> Published {
        let metadata = Metadata {
            image: Arc::default(),
            settings: Arc::new(DynamicBrokerConfig::new(Arc::clone(config))),
        };
        Published {
            now: Arc::new(RwLock::new(metadata)),
            created_replicas: CreatedReplicas::default(),
            log_work: Arc::default(),
        }
    }

    pub(in crate::shard) fn publish(
        &self,
        image: Arc<MetadataImage>,
        settings: Arc<DynamicBrokerConfig>,
    ) {
        let mut now = self.now.write().unwrap_or_else(PoisonError::into_inner);
        *now = Metadata { image, settings };
    }

    pub(in crate::shard) fn image(&self) -> Arc<MetadataImage> {
        self.metadata().image
    }

    /// Returns the broker's settings, with the image's overrides.
    pub(in crate::shard) fn settings(&self) -> Arc<DynamicBrokerConfig> {
        self.metadata().settings
    }

    fn metadata(&self) -> Metadata {
        let now = self.now.read().unwrap_or_else(PoisonError::into_inner);
        now.clone()
    }
}
