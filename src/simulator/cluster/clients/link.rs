//! A client's connections to the brokers.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use ringlog_io::Reactor;
use ringlog_protocol::from_uuid;
use ringlog_protocol::messages::metadata_request::MetadataRequestTopic;
use ringlog_protocol::messages::{FindCoordinatorRequest, MetadataRequest};
use ringlog_protocol::types::{
    KafkaErrorCode, LeaderEpoch, NodeId, PartitionIndex, TopicIdPartition,
};

use crate::cluster::shared::Shared;
use crate::wire::Connections;
pub(super) use crate::wire::{text, topic_name};

/// The timeout in requests. It is shorter than the wait for their responses.
pub(super) const TIMEOUT_MS: i32 = 1_000;

/// A partition as one broker described it.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub(super) partition: TopicIdPartition,
    pub(super) leader: NodeId,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) replicas: Vec<NodeId>,
}

pub(in crate::cluster) struct Link {
    pub(in crate::cluster) reactor: Reactor,
    pub(in crate::cluster) shared: Rc<Shared>,
    connections: Connections,
}

impl Link {
    pub(in crate::cluster) fn new(reactor: &Reactor, shared: &Rc<Shared>) -> Link {
        Link {
            reactor: reactor.clone(),
            shared: Rc::clone(shared),
            connections: Connections::default(),
        }
    }

    /// Pipelines the requests. Returns fewer responses if the connection fails or times out.
    pub(super) async fn call_all<R: Request>(
        &mut self,
        node: NodeId,
        version: i16,
        requests: &[R],
    ) -> Vec<R::Response> {
        let address = self.shared.plan.address(node);
        let called = (self.connections).call_all(&self.reactor, address, version, requests);
        called.await.unwrap_or_else(|violation| {
            self.shared.fail(violation.to_string());
            Vec::new()
        })
    }

    pub(in crate::cluster) async fn call<R: Request>(
        &mut self,
        node: NodeId,
        version: i16,
        request: R,
    ) -> Option<R::Response> {
        self.call_all(node, version, &[request]).await.pop()
    }

    pub(super) async fn call_any<R: Request>(
        &mut self,
        version: i16,
        request: R,
    ) -> Option<R::Response> {
        let node = if self.shared.is_clustered.get() {
            self.shared.pick(&self.shared.plan.brokers())
        } else {
            1
        };
        self.call(node, version, request).await
    }

    /// Asks a random broker. Returns `None` unless it names a leader.
    pub(super) async fn route(&mut self, topic: &str, index: PartitionIndex) -> Option<Route> {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let topic = self.call_any(12, request).await?.topics.pop()?;
        let mut partitions = topic.partitions.iter();
        let found = partitions.find(|it| it.partition_index == index && it.leader_id.0 >= 0)?;
        Some(Route {
            partition: TopicIdPartition {
                topic_id: from_uuid(topic.topic_id),
                partition: index,
            },
            leader: found.leader_id.0,
            leader_epoch: found.leader_epoch,
            replicas: found.replica_nodes.iter().map(|id| id.0).collect(),
        })
    }

    /// Asks a random broker for a group's coordinator.
    pub(super) async fn coordinator(&mut self, group: &str) -> Option<NodeId> {
        let request = FindCoordinatorRequest::default().with_key(text(group));
        let response = self.call_any(3, request).await?;
        self.succeeded("FindCoordinator", response.error_code, &[])
            .then_some(response.node_id.0)
    }

    /// Returns whether `code` is success. An error must be retriable or one of `expected`.
    pub(super) fn succeeded(&self, api: &str, code: i16, expected: &[KafkaErrorCode]) -> bool {
        let Some(error) = KafkaErrorCode::error_of(code) else {
            return true;
        };
        logging::trace!("{api} failed with {}", error.camel_case_name());
        let is_transient = error.is_retriable() && error != KafkaErrorCode::CONCURRENT_TRANSACTIONS;
        if !is_transient && !expected.contains(&error) {
            let text = format!(
                "a valid {api} request failed with {}",
                error.camel_case_name()
            );
            self.shared.fail(text);
        }
        false
    }

    pub(in crate::cluster) async fn sleep_up_to(&self, ms: u64) {
        let duration = Duration::from_micros(self.shared.below(ms * 1_000));
        self.reactor.sleep(duration).await;
    }

    pub(super) async fn back_off(&self) {
        self.sleep_up_to(200).await;
    }
}
