//! The controller's state.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_config::{BrokerConfig, DynamicBrokerConfig};
use ringlog_protocol::types::LeaderEpoch;
use ringlog_state::metadata::{
    ApplyError, ClusterRecord, ConfigResourceType, MetadataDelta, MetadataImage, MetadataRecord,
    SecurityState, collision_key,
};

use super::cluster::{ClusterSettings, SoftState};
use super::directories::{DirectoryPlacer, DirectorySpace};
use super::request::{ControllerRequest, ControllerResponse, Decision};

/// Turns requests into metadata records. Lives on shard 0.
///
/// **Invariant:** `colliding` has, under its [`collision_key`], every topic of the image that has
/// one, and nothing else.
#[derive(Debug)]
pub struct Controller {
    pub(super) config: Arc<BrokerConfig>,
    pub(super) image: MetadataImage,
    /// The broker's settings with the image's overrides. They are computed lazily, because startup
    /// replays every past change.
    dynamic: OnceCell<DynamicBrokerConfig>,
    pub(super) colliding: BTreeMap<String, BTreeSet<Arc<str>>>,
    /// The highest leader epoch that any partition has had, including those of deleted topics.
    /// `None` before the first partition.
    pub(super) latest_epoch: Option<LeaderEpoch>,
    /// `None` on a single node.
    pub(super) cluster: Option<ClusterSettings>,
    pub(super) soft: SoftState,
    /// The security state that this node adds to the first metadata of a new cluster.
    pub(super) bootstrap: SecurityState,
}

impl Controller {
    /// A controller before the first record of the log is replayed.
    pub fn new(config: Arc<BrokerConfig>) -> Controller {
        Controller {
            dynamic: OnceCell::new(),
            config,
            image: MetadataImage::default(),
            colliding: BTreeMap::new(),
            latest_epoch: None,
            cluster: None,
            soft: SoftState::default(),
            bootstrap: SecurityState::default(),
        }
    }

    /// The broker's settings as of the last replayed record.
    pub(super) fn dynamic(&self) -> &DynamicBrokerConfig {
        self.dynamic.get_or_init(|| {
            let (cluster, node) = self.image.broker_configs(self.config.node_id);
            let started = DynamicBrokerConfig::new(Arc::clone(&self.config));
            // The shards log the overrides that no longer apply, because they see the whole image.
            started.with(cluster, node).0
        })
    }

    /// Returns the metadata as of the last replayed record. The shards get cheap clones of it.
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Decides a request. Nothing changes until its records are replayed. `directories` are those
    /// of this node that accept new partitions.
    pub fn decide(&self, directories: &[DirectorySpace], request: ControllerRequest) -> Decision {
        let placer = || self.directory_placer(directories);
        match request {
            ControllerRequest::CreateTopics(request) => self.create_topics(request, placer()),
            ControllerRequest::AutoCreateTopics(topics) => {
                self.auto_create_topics(topics, placer())
            }
            ControllerRequest::DeleteTopics(request) => self.delete_topics(request),
            ControllerRequest::CreatePartitions(request) => {
                self.create_partitions(request, placer())
            }
            ControllerRequest::AlterConfigs(request) => {
                // The handler of a single node has validated its store keys.
                let validated = self.cluster.is_none().then_some(self.config.node_id);
                self.alter_configs(request, validated)
            }
            ControllerRequest::AllocateProducerIds(now) => self.allocate_producer_ids(now),
            ControllerRequest::RegisterBroker(request) => self.register_broker(request),
            ControllerRequest::AssignDirectories(found) => self.assign_directories(&found),
            ControllerRequest::CatchUp(ahead) => self.catch_up(&ahead),
        }
    }

    pub(super) fn directory_placer(&self, directories: &[DirectorySpace]) -> DirectoryPlacer {
        match self.cluster {
            Some(_) => self.cluster_directory_placer(),
            None => DirectoryPlacer::new(directories, &self.image, self.config.node_id),
        }
    }

    /// Replays one record of the metadata log and adds its changes to `delta`.
    ///
    /// An error means that the log is corrupt: stop.
    pub fn replay(
        &mut self,
        record: &MetadataRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let removed = match record {
            MetadataRecord::RemoveTopic(record) => self.image.topic(record.topic_id).cloned(),
            _ => None,
        };
        self.image.apply(record, delta)?;
        self.latest_epoch = match record {
            MetadataRecord::Partition(record) => self.latest_epoch.max(Some(record.leader_epoch)),
            // A registration bumps the epochs of the partitions that the broker leads.
            MetadataRecord::RegisterBroker(_) => self.latest_epoch.map(|e| e.saturating_add(1)),
            MetadataRecord::Cluster(ClusterRecord::LatestEpoch(epoch)) => {
                self.latest_epoch.max(Some(*epoch))
            }
            _ => self.latest_epoch,
        };
        if let MetadataRecord::Config(record) = record
            && record.resource.resource_type == ConfigResourceType::Broker
        {
            self.dynamic.take();
        }
        if let MetadataRecord::Topic(record) = record
            && let Some(key) = collision_key(&record.name)
        {
            let names = self.colliding.entry(key).or_default();
            names.insert(record.name.clone());
        }
        if let Some(topic) = removed
            && let Some(key) = collision_key(&topic.name)
            && let Some(names) = self.colliding.get_mut(&key)
        {
            names.remove(&topic.name);
            if names.is_empty() {
                self.colliding.remove(&key);
            }
        }
        Ok(())
    }

    /// A decision that changes nothing.
    pub(super) fn answer(reply: ControllerResponse) -> Decision {
        Decision {
            records: Vec::new(),
            reply,
        }
    }
}
