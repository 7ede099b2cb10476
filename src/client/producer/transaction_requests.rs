//! The requests that a transactional producer sends to its coordinators, with their retries.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use ringlog_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ringlog_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest,
    TransactionalId, TxnOffsetCommitRequest,
};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic};
use ringlog_protocol::{Api, StrBytes};

use super::accumulator::Partition;
use super::transaction_error::{TransactionError, TransactionErrorKind};
use super::transaction_state::Transactions;
use crate::admin::topic_name;
use crate::consumer::{GroupMetadata, Offsets};
use crate::coordinator::{Coordinator, GroupRequest};
use crate::error::ClientError;

/// The pause after CONCURRENT_TRANSACTIONS, which lasts only while the previous transaction's
/// markers are written. The Java producer uses the same value.
pub(super) const CONCURRENT_BACKOFF: Duration = Duration::from_millis(20);

/// The first version of Produce that adds its partitions to the transaction (KIP-890).
pub(super) const PRODUCE_V2_FROM: i16 = 12;

/// The first version of EndTxn and TxnOffsetCommit that selects transaction protocol 2.
const COORDINATOR_V2_FROM: i16 = 5;

/// Later versions of AddPartitionsToTxn are only for brokers.
const ADD_PARTITIONS_VERSION_MAX: i16 = 3;

/// The most consumer groups whose coordinator connections are kept.
const GROUP_COUNT_MAX: usize = 16;

type Outcome<T> = Result<T, TransactionError>;

impl Transactions {
    /// Returns the end of `max.block.ms` for a call that starts now.
    pub(super) fn deadline(&self) -> Monotonic {
        self.client.reactor().now() + self.client.options().api_timeout
    }

    /// Fences earlier producers, gets a producer ID and epoch, and selects the protocol.
    pub(super) async fn initialize(&self, deadline: Monotonic) -> Outcome<()> {
        self.producer.set((-1, -1));
        self.init_producer_id(deadline).await?;
        let connection = self.coordinator.connection();
        self.is_v2.set(connection.is_some_and(|connection| {
            let version = connection.version(Api::EndTxn, i16::MAX);
            connection.transaction_version() >= 2
                && version.is_ok_and(|version| version >= COORDINATOR_V2_FROM)
        }));
        Ok(())
    }

    /// With a producer ID, this bumps its epoch without fencing a newer producer (KIP-360).
    async fn init_producer_id(&self, deadline: Monotonic) -> Outcome<()> {
        let (id, epoch) = self.producer.get();
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.transactional_id()))
            .with_transaction_timeout_ms(self.timeout.as_millis().try_into().unwrap_or(i32::MAX))
            .with_producer_id(id.into())
            .with_producer_epoch(epoch);
        let response = self.call(&self.coordinator, i16::MAX, &request, deadline);
        let response = response.await?;
        self.producer
            .set((response.producer_id.0, response.producer_epoch));
        self.has_sequence_gap.set(false);
        self.unresolved_count.set(0);
        Ok(())
    }

    /// Protocol 1: precedes each request that adds something to the transaction. Before the first,
    /// bumps the epoch if sequence numbers have a gap, or if a request of an earlier transaction
    /// could still arrive and affect this one (KAFKA-17754).
    async fn start_v1(&self, deadline: Monotonic) -> Outcome<()> {
        let is_epoch_unsafe = self.has_sequence_gap.get() || self.unresolved_count.get() > 0;
        if !self.is_started.get() && is_epoch_unsafe {
            self.init_producer_id(deadline).await?;
        }
        self.is_started.set(true);
        Ok(())
    }

    /// Protocol 1: adds partitions to the transaction, or fails it.
    pub(super) async fn add_partitions(&self, partitions: &[Rc<Partition>]) {
        let _turn = self.registration.acquire(1).await;
        match self.request_partitions(partitions).await {
            Ok(()) => {
                self.is_confirmed.set(true);
                for partition in partitions {
                    partition.transaction_number.set(self.number.get());
                }
            }
            Err(error) => _ = self.fail(error),
        }
    }

    async fn request_partitions(&self, partitions: &[Rc<Partition>]) -> Outcome<()> {
        let deadline = self.deadline();
        self.start_v1(deadline).await?;
        let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for partition in partitions {
            let indexes = by_topic.entry(&partition.topic.name).or_default();
            indexes.push(partition.index);
        }
        let topics = by_topic.into_iter().map(|(name, indexes)| {
            AddPartitionsToTxnTopic::default()
                .with_name(topic_name(name))
                .with_partitions(indexes)
        });
        let (id, epoch) = self.producer.get();
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.transactional_id())
            .with_v3_and_below_producer_id(id.into())
            .with_v3_and_below_producer_epoch(epoch)
            .with_v3_and_below_topics(topics.collect());
        let version_max = ADD_PARTITIONS_VERSION_MAX;
        let response = self.call(&self.coordinator, version_max, &request, deadline);
        expect_results::<AddPartitionsToTxnRequest>(&response.await?, partitions.len())
    }

    /// Commits a group's offsets as part of the transaction.
    pub(super) async fn add_offsets(
        &self,
        offsets: &Offsets,
        group: &GroupMetadata,
    ) -> Outcome<()> {
        let deadline = self.deadline();
        let coordinator = self.group_coordinator(group.group_id());
        if self.is_v2.get() {
            self.is_started.set(true);
        } else {
            let _turn = self.registration.acquire(1).await;
            self.start_v1(deadline).await?;
            let (id, epoch) = self.producer.get();
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.transactional_id())
                .with_producer_id(id.into())
                .with_producer_epoch(epoch)
                .with_group_id(coordinator.group_id());
            let response = self.call(&self.coordinator, i16::MAX, &request, deadline);
            response.await?;
            self.is_confirmed.set(true);
        }
        let (id, epoch) = self.producer.get();
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
            .with_group_id(coordinator.group_id())
            .with_generation_id_or_member_epoch(group.generation_id)
            .with_member_id(group.member_id.clone())
            .with_group_instance_id(group.instance_id.clone())
            .with_topics(offset_topics(offsets));
        let response = self.call(&coordinator, self.version_max(), &request, deadline);
        expect_results::<TxnOffsetCommitRequest>(&response.await?, offsets.len())
    }

    /// Sends EndTxn. With protocol 2, the response has the epoch of the next transaction.
    pub(super) async fn end(&self, is_commit: bool, deadline: Monotonic) -> Outcome<()> {
        let (id, epoch) = self.producer.get();
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
            .with_committed(is_commit);
        let response = self.call(&self.coordinator, self.version_max(), &request, deadline);
        let response = response.await?;
        if self.is_v2.get() && response.producer_id.0 >= 0 {
            self.producer
                .set((response.producer_id.0, response.producer_epoch));
        }
        Ok(())
    }

    fn transactional_id(&self) -> TransactionalId {
        TransactionalId(self.id.clone())
    }

    /// Returns the newest version of EndTxn and TxnOffsetCommit for the protocol in use.
    fn version_max(&self) -> i16 {
        if self.is_v2.get() {
            i16::MAX
        } else {
            COORDINATOR_V2_FROM - 1
        }
    }

    fn group_coordinator(&self, group_id: &str) -> Coordinator {
        let mut known = self.group_coordinators.borrow_mut();
        if known.len() >= GROUP_COUNT_MAX && !known.contains_key(group_id) {
            known.pop_first();
        }
        let entry = known.entry(group_id.to_owned());
        let new = || Coordinator::new(&self.client, group_id);
        entry.or_insert_with(new).clone()
    }

    /// Repeats a request until it succeeds or is rejected. Returns a retriable error at `deadline`.
    async fn call<R: GroupRequest + Clone>(
        &self,
        coordinator: &Coordinator,
        version_max: i16,
        request: &R,
        deadline: Monotonic,
    ) -> Outcome<R::Response> {
        let (reactor, options) = (self.client.reactor(), self.client.options());
        let subject = || format!("{} for {}", Api::of::<R>(), coordinator.subject());
        let mut backoff = self.client.retry_backoff();
        let mut reason = format!("{}: no response", subject());
        while reactor.now() < deadline {
            // This stays counted if the future is dropped.
            self.unresolved_count.update(|count| count + 1);
            let timeout = options.request_timeout;
            let attempt = coordinator.call_once_up_to(version_max, timeout, |_| request.clone());
            let Some(result) = reactor.timeout(deadline - reactor.now(), attempt).await else {
                break;
            };
            if matches!(result, Ok(_) | Err(ClientError::Broker { .. })) {
                self.unresolved_count
                    .update(|count| count.saturating_sub(1));
            }
            let (error, pause) = match result {
                Err(error) => {
                    let pause = error.is_retriable().then(|| backoff.next(reactor));
                    (TransactionError::from_client(&error), pause)
                }
                Ok(response) => {
                    let Some(error) = first_error::<R>(&response) else {
                        return Ok(response);
                    };
                    let pause = match error {
                        KafkaErrorCode::CONCURRENT_TRANSACTIONS => Some(CONCURRENT_BACKOFF),
                        _ => error.is_retriable().then(|| backoff.next(reactor)),
                    };
                    (TransactionError::from_code(&subject(), error.code()), pause)
                }
            };
            let Some(pause) = pause else {
                return Err(error);
            };
            reason = error.cause().to_owned();
            let pause = pause.min(deadline.since(reactor.now()));
            reactor.sleep(pause).await;
        }
        let ms = options.api_timeout.as_millis();
        let cause = format!("not completed within max.block.ms ({ms} ms): {reason}");
        Err(TransactionError::new(
            TransactionErrorKind::Retriable,
            cause,
        ))
    }
}

/// Returns the most severe error of a response. OPERATION_NOT_ATTEMPTED only accompanies others.
fn first_error<R: GroupRequest>(response: &R::Response) -> Option<KafkaErrorCode> {
    let errors = R::error_codes(response).filter_map(KafkaErrorCode::error_of);
    errors.min_by_key(|error| {
        let is_secondary = *error == KafkaErrorCode::OPERATION_NOT_ATTEMPTED;
        (is_secondary, error.is_retriable())
    })
}

fn expect_results<R: GroupRequest>(response: &R::Response, count: usize) -> Outcome<()> {
    if R::error_codes(response).count() >= count {
        return Ok(());
    }
    let cause = format!("the {} response omits a partition", Api::of::<R>());
    Err(TransactionError::new(
        TransactionErrorKind::Abortable,
        cause,
    ))
}

fn offset_topics(offsets: &Offsets) -> Vec<TxnOffsetCommitRequestTopic> {
    let mut topics: Vec<TxnOffsetCommitRequestTopic> = Vec::new();
    for (key, committed) in offsets {
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(key.partition)
            .with_committed_offset(committed.offset)
            .with_committed_metadata(Some(StrBytes::from_string(committed.metadata.clone())));
        match topics.last_mut() {
            Some(topic) if topic.name.as_str() == &*key.topic => topic.partitions.push(partition),
            _ => topics.push(
                TxnOffsetCommitRequestTopic::default()
                    .with_name(topic_name(&key.topic))
                    .with_partitions(vec![partition]),
            ),
        }
    }
    topics
}
