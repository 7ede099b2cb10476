//! Requests to the controller, and the distribution of its changes to all shards.

use std::rc::Rc;
use std::sync::Arc;

use ringlog_controller::{
    AlterConfigs, AlterResult, ClusterReply, ClusterRequest, ControllerRequest, ControllerResponse,
    CreatePartitions, CreatePartitionsResult, CreateTopicResult, CreateTopics, DeleteTopicResult,
    DeleteTopics,
};
use ringlog_io::OneshotReceiver;
use ringlog_protocol::types::{KafkaErrorCode, ShardId, TopicId};
use ringlog_state::metadata::{MetadataDelta, MetadataImage};

use crate::shard::kernel::core::{Core, Shard};

pub(in crate::shard) type Decided = Result<ClusterReply, KafkaErrorCode>;

/// The shards that are still applying a change. Empty if nothing changed.
#[derive(Default)]
pub(in crate::shard) struct Settling(Vec<OneshotReceiver<()>>);

impl Settling {
    pub(in crate::shard) async fn ended(self) {
        for settled in self.0 {
            let _ = settled.await;
        }
    }
}

impl Core {
    /// On shard 0: gives all shards a new image, and publishes it when each serves by it. They then
    /// still have to delete and reconfigure logs.
    pub(in crate::shard) async fn distribute(
        self: &Rc<Core>,
        image: Arc<MetadataImage>,
        delta: MetadataDelta,
    ) -> Settling {
        let delta = Arc::new(delta);
        if self.is_cluster() && !delta.topics_deleted.is_empty() {
            // One delta can delete a topic and create another with the same directory names, whose
            // partitions belong to other shards.
            let delta = Arc::clone(&delta);
            for deleted in self.ask_all(async move |core| core.delete_topics_first(&delta).await) {
                let _ = deleted.await;
            }
        }
        self.list_pending(&image, &delta).await;
        let (next, changes) = (Arc::clone(&image), Arc::clone(&delta));
        for reply in self.ask_all(async move |core| core.apply_image(next, &changes).await) {
            if let Some(Err(error)) = reply.await {
                logging::error!(%error, "failed to apply a metadata change");
            }
        }
        if !delta.topics_deleted.is_empty() {
            for &topic_id in delta.topics_deleted.keys() {
                self.created_replicas().remove_topic(topic_id);
            }
            // A deletion must not need space before it frees any.
            if !self.metadata_directory().space().is_low() {
                self.persist_created_replicas().await;
            }
        }
        self.publish(Arc::clone(&image));
        Settling(self.ask_all(async move |core| core.settle_image(&image, &delta).await))
    }

    /// See [`Shard::control_cluster`].
    pub(in crate::shard) async fn control_cluster(
        self: &Rc<Core>,
        request: ClusterRequest,
    ) -> Option<Result<ClusterReply, KafkaErrorCode>> {
        self.ask(ShardId(0), |core, to| {
            (core.seams.control)(core, to, request)
        })
        .await
    }
}

impl Shard {
    /// Has the controller decide a request, and returns after this node has applied the change.
    /// REQUEST_TIMED_OUT leaves the outcome unknown. `None` when the broker stops.
    pub(crate) async fn control_cluster(
        &self,
        request: ClusterRequest,
    ) -> Option<Result<ClusterReply, KafkaErrorCode>> {
        self.core.control_cluster(request).await
    }

    /// `None` when the broker stops.
    pub(in crate::shard) async fn control(
        &self,
        request: ControllerRequest,
    ) -> Option<Result<ControllerResponse, KafkaErrorCode>> {
        let reply = self.control_cluster(ClusterRequest::Base(request)).await?;
        Some(reply.and_then(|reply| match reply {
            ClusterReply::Base(reply) => Ok(reply),
            ClusterReply::Rejected { code, .. } => Err(KafkaErrorCode::from_code(code)),
            _ => Err(KafkaErrorCode::UNKNOWN_SERVER_ERROR),
        }))
    }

    /// `None` when the broker stops.
    pub(crate) async fn create_topics(
        &self,
        request: CreateTopics,
    ) -> Option<Result<Vec<CreateTopicResult>, KafkaErrorCode>> {
        Some(
            self.control(ControllerRequest::CreateTopics(request))
                .await?
                .map(created),
        )
    }

    /// `None` when the broker stops.
    pub(crate) async fn alter_configs(
        &self,
        request: AlterConfigs,
    ) -> Option<Result<Vec<AlterResult>, KafkaErrorCode>> {
        let reply = self
            .control(ControllerRequest::AlterConfigs(request))
            .await?;
        Some(reply.map(|reply| match reply {
            ControllerResponse::AlterConfigs(results) => results,
            other => panic!("AlterConfigs was answered with {other:?}"),
        }))
    }

    /// `None` when the broker stops.
    pub(crate) async fn delete_topics(
        &self,
        request: DeleteTopics,
    ) -> Option<Result<Vec<DeleteTopicResult>, KafkaErrorCode>> {
        let reply = self
            .control(ControllerRequest::DeleteTopics(request))
            .await?;
        Some(reply.map(|reply| match reply {
            ControllerResponse::DeleteTopics(results) => results,
            other => panic!("DeleteTopics was answered with {other:?}"),
        }))
    }

    /// `None` when the broker stops.
    pub(crate) async fn create_partitions(
        &self,
        request: CreatePartitions,
    ) -> Option<Result<Vec<CreatePartitionsResult>, KafkaErrorCode>> {
        let request = ControllerRequest::CreatePartitions(request);
        let reply = self.control(request).await?;
        Some(reply.map(|reply| match reply {
            ControllerResponse::CreatePartitions(results) => results,
            other => panic!("CreatePartitions was answered with {other:?}"),
        }))
    }

    /// Auto-creates topics that a client named. Returns those that failed with their errors, or
    /// `None` if the broker stops.
    pub(crate) async fn auto_create_topics(
        &self,
        names: Vec<String>,
    ) -> Option<Vec<(String, KafkaErrorCode)>> {
        let named = names
            .iter()
            .map(|name| (name.clone(), self.new_topic_id()))
            .collect();
        let reply = self
            .control(ControllerRequest::AutoCreateTopics(named))
            .await?;
        Some(match reply.map(created) {
            Ok(results) => {
                let failed = results.into_iter().filter(|result| result.error.is_error());
                failed.map(|result| (result.name, result.error)).collect()
            }
            Err(error) => names.into_iter().map(|name| (name, error)).collect(),
        })
    }

    /// A random id for a new topic; never one of Kafka's two reserved ones.
    pub fn new_topic_id(&self) -> TopicId {
        let (high, low) = (self.core.reactor.random(), self.core.reactor.random());
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&high.to_be_bytes());
        bytes[8..].copy_from_slice(&low.to_be_bytes());
        // Version 4, variant 1 of RFC 9562: as Kafka's Uuid.randomUuid().
        bytes[6] = bytes[6] & 0x0f | 0x40;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        TopicId(bytes)
    }
}

fn created(reply: ControllerResponse) -> Vec<CreateTopicResult> {
    match reply {
        ControllerResponse::CreateTopics(results) => results,
        other => panic!("CreateTopics was answered with {other:?}"),
    }
}
