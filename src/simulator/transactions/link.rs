//! A client's connections, and its cache of leaders and coordinators.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use ringlog_io::Reactor;
use ringlog_protocol::messages::metadata_request::MetadataRequestTopic;
use ringlog_protocol::messages::{FindCoordinatorRequest, MetadataRequest};
use ringlog_protocol::types::{KafkaErrorCode, NodeId};

use super::plan::{SHARE_GROUP, group_id, transactional_id};
use super::world::{Partition, World};
use crate::Invariant;
use crate::wire::{Connections, text, topic_name};

/// The timeout in requests. It is shorter than the wait for their responses.
pub(super) const TIMEOUT_MS: i32 = 1_000;

/// Where a request goes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Target {
    Leader(Partition),
    TransactionCoordinator(usize),
    GroupCoordinator(usize),
    /// The group coordinator of the share group.
    ShareGroupCoordinator,
}

pub(super) struct Link {
    pub(super) reactor: Reactor,
    pub(super) world: Rc<World>,
    connections: Connections,
    routes: BTreeMap<Target, NodeId>,
}

impl Link {
    pub(super) fn new(reactor: &Reactor, world: &Rc<World>) -> Link {
        Link {
            reactor: reactor.clone(),
            world: Rc::clone(world),
            connections: Connections::default(),
            routes: BTreeMap::new(),
        }
    }

    /// A link with the same routes and its own connections.
    pub(super) fn fork(&self) -> Link {
        Link {
            routes: self.routes.clone(),
            ..Link::new(&self.reactor, &self.world)
        }
    }

    /// Pipelines the requests. Returns fewer responses if the connection fails or times out.
    pub(super) async fn call_all<R: Request>(
        &mut self,
        node: NodeId,
        version: i16,
        requests: &[R],
    ) -> Vec<R::Response> {
        let address = self.world.host.address(node);
        let called = (self.connections).call_all(&self.reactor, address, version, requests);
        let responses = called.await.unwrap_or_else(|violation| {
            self.world.host.fail(violation);
            Vec::new()
        });
        if responses.len() < requests.len() {
            self.routes.retain(|_, routed| *routed != node);
        }
        responses
    }

    pub(super) async fn call<R: Request>(
        &mut self,
        node: NodeId,
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        let requests = std::slice::from_ref(request);
        self.call_all(node, version, requests).await.pop()
    }

    pub(super) fn any_broker(&self) -> NodeId {
        self.world.pick(&self.world.host.brokers())
    }

    pub(super) async fn route(&mut self, target: Target) -> Option<NodeId> {
        if let Some(node) = self.routes.get(&target) {
            return Some(*node);
        }
        let node = match target {
            Target::Leader(partition) => self.find_leader(partition).await?,
            Target::GroupCoordinator(group) => self.find_coordinator(0, &group_id(group)).await?,
            Target::ShareGroupCoordinator => self.find_coordinator(0, SHARE_GROUP).await?,
            Target::TransactionCoordinator(id) => {
                self.find_coordinator(1, &transactional_id(id)).await?
            }
        };
        self.routes.insert(target, node);
        Some(node)
    }

    async fn find_leader(&mut self, (topic, index): Partition) -> Option<NodeId> {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(false);
        let response = self.call(self.any_broker(), 12, &request).await?;
        let mut partitions = response.topics.first()?.partitions.iter();
        let leader = partitions.find(|it| it.partition_index == index)?.leader_id;
        (leader.0 >= 0).then_some(leader.0)
    }

    async fn find_coordinator(&mut self, key_type: i8, key: &str) -> Option<NodeId> {
        let request = FindCoordinatorRequest::default()
            .with_key_type(key_type)
            .with_key(text(key));
        let response = self.call(self.any_broker(), 3, &request).await?;
        (response.error_code == 0).then_some(response.node_id.0)
    }

    /// Turns an error code into a result. An error must be retriable or one of `expected`.
    pub(super) fn result<R: Request>(
        &mut self,
        target: Target,
        code: i16,
        expected: &[KafkaErrorCode],
    ) -> Result<(), KafkaErrorCode> {
        let Some(error) = KafkaErrorCode::error_of(code) else {
            return Ok(());
        };
        let api = std::any::type_name::<R>().rsplit(':').next().unwrap_or("");
        self.log(format_args!(
            "{api} to {target:?} failed with {}",
            error.camel_case_name()
        ));
        if error.is_retriable() && error != KafkaErrorCode::CONCURRENT_TRANSACTIONS {
            self.routes.remove(&target);
        } else if !expected.contains(&error) {
            let text = format!(
                "a valid {api} to {target:?} failed with {}",
                error.camel_case_name()
            );
            self.world.fail(Invariant::NotRefused.broken(text));
        }
        Err(error)
    }

    pub(super) fn log(&self, text: std::fmt::Arguments<'_>) {
        logging::debug!("{:.6} s: {text}", self.reactor.now().0 as f64 / 1e9);
    }

    /// Sleeps for a random duration below one of some limits in milliseconds.
    pub(super) async fn sleep_up_to(&self, limits_ms: &[u64]) {
        let micros = self.world.below(self.world.pick(limits_ms) * 1_000);
        self.reactor.sleep(Duration::from_micros(micros)).await;
    }

    pub(super) async fn back_off(&self) {
        self.sleep_up_to(&[10, 100, 300]).await;
    }
}
