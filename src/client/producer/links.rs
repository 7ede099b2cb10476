//! The sender's links to the cluster: leaders, a connection to each, and the producer ID.

use std::rc::Rc;

use ringlog_protocol::Api;
use ringlog_protocol::messages::InitProducerIdRequest;
use ringlog_protocol::types::{Monotonic, NodeId, PartitionIndex, ProducerEpoch, ProducerId};

use super::accumulator::Partition;
use super::partitioner::StickyPartitioner;
use super::sender::{Shared, TopicState, Wake};
use crate::backoff::Backoff;
use crate::cluster_view::TopicView;
use crate::connection::Connection;
use crate::error::ClientError;

/// The producer id.
pub(super) enum Identity {
    NotNeeded,
    Unknown,
    Asked,
    Known(ProducerId),
    /// The broker has rejected the request for one.
    Refused(ClientError),
}

/// Our connection to a leader.
pub(super) struct Broker {
    pub(super) connection: Option<Connection>,
    /// Since when batches have been ready for the broker without it taking any.
    blocked_since: Option<Monotonic>,
    is_opening: bool,
    retry_at: Monotonic,
    backoff: Backoff,
}

impl Shared {
    /// Adopts leaders and new partitions from the client's view, if that has changed.
    pub(super) fn adopt_view(&self) {
        let generation = self.client.generation();
        if self.generation.replace(generation) == generation {
            return;
        }
        self.refresh_backoff.borrow_mut().reset();
        let view = self.client.view();
        for (name, state) in &*self.topics.borrow() {
            if let Some(topic) = view.topics.get(name) {
                self.adopt_topic(state, topic);
            }
        }
    }

    pub(super) fn adopt_topic(&self, state: &TopicState, view: &TopicView) {
        if view.error.is_error() {
            // The topic may return. Until then, its batches wait for at most their delivery
            // timeout.
            state
                .partitions
                .borrow()
                .iter()
                .for_each(|partition| partition.leader.set(None));
            return;
        }
        if self.options.partitioner.is_some() {
            let usable = Some(view).filter(|view| !view.partitions.is_empty());
            state.view.replace(usable.cloned());
        }
        let mut partitions = state.partitions.borrow_mut();
        if state.identity.id.replace(view.topic_id) != view.topic_id {
            for partition in &*partitions {
                partition.queue.borrow_mut().topic_was_replaced();
            }
        }
        for index in partitions.len()..view.partitions.len() {
            let backoff = self.client.retry_backoff();
            let partition = Partition::new(&state.identity, index as PartitionIndex, backoff);
            partitions.push(Rc::new(partition));
        }
        let leaders = view.partitions.iter().map(|partition| partition.leader);
        // A recreated topic may have fewer partitions. Batches for the others wait until their
        // delivery timeout, in case those return.
        let leaders = leaders.chain(std::iter::repeat(None));
        for (partition, leader) in partitions.iter().zip(leaders) {
            let before = partition.leader.replace(leader);
            if before != leader {
                let mut queue = partition.queue.borrow_mut();
                queue.leader_has_changed();
                if before.is_some() && leader.is_some() {
                    queue.redirect(self.reactor.now());
                }
            }
        }
        let count = view.partitions.len();
        if state.partition_count.replace(count) > count {
            *state.sticky.borrow_mut() = StickyPartitioner::new(self.options.batch_size);
        }
    }

    /// Requests new metadata, at most as often as the backoff allows. The backoff keeps growing
    /// while responses bring no change (KIP-580), and resets after a period without requests.
    pub(super) fn refresh(&self, now: Monotonic, wake: &mut Wake) {
        let refresh_at = self.refresh_at.get();
        if refresh_at <= now {
            self.client.start_refresh();
            let mut backoff = self.refresh_backoff.borrow_mut();
            if now - refresh_at > self.client.options().retry_backoff_max {
                backoff.reset();
            }
            self.refresh_at.set(now + backoff.next(&self.reactor));
        }
        wake.before(self.refresh_at.get());
    }

    /// Remembers why nothing can be sent.
    pub(super) fn obstruct(&self, reason: &dyn ToString) {
        self.obstacle.replace(Some(reason.to_string().into()));
    }

    /// The connection to a leader; if there is none it is being opened, or will be at `wake`.
    pub(super) fn connection(
        self: &Rc<Self>,
        node: NodeId,
        now: Monotonic,
        wake: &mut Wake,
    ) -> Option<Connection> {
        let mut brokers = self.brokers.borrow_mut();
        let broker = brokers.entry(node).or_insert_with(|| Broker {
            connection: None,
            blocked_since: None,
            is_opening: false,
            retry_at: now,
            backoff: self.client.reconnect_backoff(),
        });
        if let Some(connection) = &broker.connection {
            let Some(error) = connection.ended() else {
                return Some(connection.clone());
            };
            broker.connection = None;
            broker.retry_at = now + broker.backoff.next(&self.reactor);
            self.obstruct(&error);
            // The leader may have moved when its broker stopped.
            self.refresh(now, wake);
        }
        if broker.is_opening {
            return None;
        }
        if broker.retry_at > now {
            wake.before(broker.retry_at);
            return None;
        }
        broker.is_opening = true;
        self.reactor
            .spawn(open_connection(Rc::clone(self), node))
            .detach();
        None
    }

    /// Records whether a broker for which batches were ready has taken any.
    pub(super) fn offered(&self, node: NodeId, now: Monotonic, has_taken: bool) {
        if let Some(broker) = self.brokers.borrow_mut().get_mut(&node) {
            broker.blocked_since = if has_taken {
                None
            } else {
                Some(broker.blocked_since.unwrap_or(now))
            };
        }
    }

    /// Whether a broker has taken something within `availability_timeout`, or nothing was ready.
    pub(super) fn takes_batches(&self, node: NodeId, now: Monotonic) -> bool {
        let timeout = self.options.availability_timeout;
        if timeout.is_zero() {
            return true;
        }
        let brokers = self.brokers.borrow();
        let blocked_since = brokers.get(&node).and_then(|broker| broker.blocked_since);
        blocked_since.is_none_or(|since| now.since(since) <= timeout)
    }

    fn opened(&self, node: NodeId, result: Result<Connection, ClientError>) {
        let now = self.reactor.now();
        let mut brokers = self.brokers.borrow_mut();
        // The broker's entry is gone because the producer was closed meanwhile.
        let Some(broker) = brokers.get_mut(&node) else {
            if let Ok(connection) = result {
                connection.close(ClientError::Closed);
            }
            return;
        };
        broker.is_opening = false;
        match result {
            Ok(connection) => {
                broker.backoff.reset();
                broker.connection = Some(connection);
            }
            Err(error) => {
                broker.retry_at = now + broker.backoff.next(&self.reactor);
                self.obstruct(&error);
                self.refresh(now, &mut Wake::default());
            }
        }
        self.work.notify_all();
    }

    /// Fails the waiting batches of the partitions that `node` leads.
    fn give_up_on_leader(&self, node: NodeId, error: &ClientError) {
        let mut led: Vec<Rc<Partition>> = Vec::new();
        for topic in self.topics.borrow().values() {
            let partitions = topic.partitions.borrow();
            led.extend(
                partitions
                    .iter()
                    .filter(|it| it.leader.get() == Some(node))
                    .cloned(),
            );
        }
        let now = self.reactor.now();
        for partition in led {
            // Settled outside the borrow: a callback may use the producer.
            let expire = || partition.queue.borrow_mut().expire(Some(now));
            let batches: Vec<_> = std::iter::from_fn(expire).collect();
            for batch in batches {
                self.settle(&partition, batch, Err(error.clone()));
            }
        }
    }

    /// The producer id to send under, -1 without idempotence; `None` while it is asked for.
    pub(super) fn producer_id(self: &Rc<Self>) -> Option<ProducerId> {
        let mut identity = self.identity.borrow_mut();
        match &*identity {
            Identity::NotNeeded => Some(-1),
            Identity::Known(id) => Some(*id),
            Identity::Asked => None,
            Identity::Unknown => {
                *identity = Identity::Asked;
                self.reactor.spawn(ask_identity(Rc::clone(self))).detach();
                None
            }
            Identity::Refused(error) => {
                let error = error.clone();
                drop(identity);
                self.give_up_waiting(&error);
                None
            }
        }
    }

    /// The epoch for a partition that starts or restarts its sequence. `None` when the epochs of
    /// this producer id are used up: another one is asked for.
    pub(super) fn epoch_for(&self, is_new: bool) -> Option<ProducerEpoch> {
        if is_new {
            return Some(self.epoch.get());
        }
        let Some(epoch) = self.epoch.get().checked_add(1) else {
            self.identity.replace(Identity::Unknown);
            self.work.notify_all();
            return None;
        };
        self.epoch.set(epoch);
        Some(epoch)
    }
}

async fn open_connection(shared: Rc<Shared>, node: NodeId) {
    let result = shared.client.open(node).await;
    if let Err(error) = &result
        && error.is_authentication_failure()
    {
        shared.give_up_on_leader(node, error);
    }
    shared.opened(node, result);
}

/// Requests a producer ID from any broker, until it gets one or a non-retriable error.
async fn ask_identity(shared: Rc<Shared>) {
    let mut backoff = shared.client.retry_backoff();
    while !shared.is_closed.get() {
        match init_producer_id(&shared).await {
            Ok((id, epoch)) => {
                shared.epoch.set(epoch);
                shared.identity.replace(Identity::Known(id));
                break;
            }
            Err(error) if error.is_retriable() => {
                shared.obstruct(&error);
                shared.reactor.sleep(backoff.next(&shared.reactor)).await;
            }
            Err(error) => {
                shared.identity.replace(Identity::Refused(error));
                break;
            }
        }
    }
    shared.work.notify_all();
}

async fn init_producer_id(shared: &Shared) -> Result<(ProducerId, ProducerEpoch), ClientError> {
    let connection = shared.client.any_connection().await?;
    let version = connection.version(Api::InitProducerId, i16::MAX)?;
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(i32::MAX)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1);
    let response = connection.call(version, &request).await?;
    ClientError::check(
        response.error_code,
        || "InitProducerId request".into(),
        None,
    )?;
    Ok((response.producer_id.0, response.producer_epoch))
}
