//! The requests of one producer instance, in the old protocol or with `transaction.version=2`.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::protocol::Request;
use ringlog_io::Task;
use ringlog_protocol::batch::{BatchBuilder, BatchOptions, Producer};
use ringlog_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ringlog_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, GroupId,
    InitProducerIdRequest, ProduceRequest, ProduceResponse, ProducerId, TransactionalId,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Offset};

use super::event::Event;
use super::history::{Identity, RecordId, TransactionNumber};
use super::link::{Link, TIMEOUT_MS, Target};
use super::plan::{KEPT_TOPIC, Policy, group_id, transactional_id};
use super::world::Partition;
use crate::Invariant;
use crate::wire::{text, topic_name};

const KEY_COUNT: u64 = 12;

/// Errors that a timeout, a rival or a deposed coordinator can cause at any time.
const EXPECTED: [KafkaErrorCode; 7] = [
    KafkaErrorCode::CONCURRENT_TRANSACTIONS,
    KafkaErrorCode::PRODUCER_FENCED,
    KafkaErrorCode::INVALID_PRODUCER_EPOCH,
    KafkaErrorCode::INVALID_TXN_STATE,
    KafkaErrorCode::TRANSACTION_ABORTABLE,
    KafkaErrorCode::INVALID_PRODUCER_ID_MAPPING,
    KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The first attempt was rejected, so the request had no effect.
    Rejected(KafkaErrorCode),
    RejectedOnRetry(KafkaErrorCode),
    GaveUp,
}

impl std::fmt::Debug for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Rejected(it) => write!(f, "Rejected({})", it.camel_case_name()),
            Failure::RejectedOnRetry(it) => write!(f, "RejectedOnRetry({})", it.camel_case_name()),
            Failure::GaveUp => f.write_str("GaveUp"),
        }
    }
}

pub(super) struct Batch {
    pub(super) partition: Partition,
    pub(super) request: ProduceRequest,
    records: Vec<RecordId>,
}

pub(super) struct Session {
    pub(super) link: Link,
    /// Its epoch is negative until InitProducerId succeeds.
    pub(super) identity: Identity,
    pub(super) is_v2: bool,
    pub(super) timeout_ms: u64,
    /// A request of this epoch may still be in flight.
    pub(super) has_stray_request: bool,
    /// An InitProducerId request of this or an earlier instance may still be in flight.
    pub(super) has_stray_init: bool,
    pub(super) late_requests: Vec<Task<()>>,
    instance: u64,
    sequences: BTreeMap<Partition, i32>,
    /// The partitions that have acknowledged a batch of this producer ID.
    known: BTreeSet<Partition>,
}

/// Builds a Produce request with new records.
pub(super) fn new_batch(
    link: &Link,
    partition: Partition,
    transaction: Option<(TransactionNumber, Producer)>,
) -> Batch {
    let (world, (number, producer)) = (&link.world, transaction.unzip());
    let options = BatchOptions {
        producer,
        is_transactional: producer.is_some(),
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options, 1 << 10);
    let records = (0..=world.below(3)).map(|_| {
        // Low keys are rare, so that their values outlive many cleaner passes.
        let key = world.below(KEY_COUNT).max(world.below(KEY_COUNT));
        let id = world.history.borrow_mut().send(number, partition, key);
        let (key, value) = (key.to_be_bytes(), value_of(id));
        builder.append(link.reactor.wall_clock(), Some(&key), Some(&value), &[]);
        id
    });
    let records = records.collect();
    let data = PartitionProduceData::default()
        .with_index(partition.1)
        .with_records(Some(builder.close()));
    let topic = TopicProduceData::default()
        .with_name(topic_name(partition.0))
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(if producer.is_some() { -1 } else { 1 })
        .with_timeout_ms(TIMEOUT_MS)
        .with_topic_data(vec![topic]);
    Batch {
        partition,
        request,
        records,
    }
}

/// A record's value is its ID, repeated.
pub(super) fn value_of(id: RecordId) -> Vec<u8> {
    (id as u64).to_be_bytes().repeat(1 + id % 29)
}

pub(super) fn produce_code(response: &ProduceResponse) -> i16 {
    response.responses[0].partition_responses[0].error_code
}

fn offset_code(response: &TxnOffsetCommitResponse) -> i16 {
    response.topics[0].partitions[0].error_code
}

impl Session {
    pub(super) fn new(link: Link, id: usize) -> Session {
        let mut session = Session {
            link,
            identity: Identity {
                id,
                producer_id: -1,
                epoch: -1,
            },
            is_v2: false,
            timeout_ms: 0,
            has_stray_request: false,
            has_stray_init: false,
            late_requests: Vec::new(),
            instance: 0,
            sequences: BTreeMap::new(),
            known: BTreeSet::new(),
        };
        session.restart();
        session
    }

    /// Becomes a new instance of the application, which may use the other protocol.
    pub(super) fn restart(&mut self) {
        let world = &self.link.world;
        self.instance = world.history.borrow_mut().new_instance();
        (self.identity.producer_id, self.identity.epoch) = (-1, -1);
        self.is_v2 = world.one_in(2);
        self.timeout_ms = world.pick(&[300, 800, 2_000]);
    }

    fn name(&self) -> TransactionalId {
        TransactionalId(text(&transactional_id(self.identity.id)))
    }

    fn coordinator(&self) -> Target {
        Target::TransactionCoordinator(self.identity.id)
    }

    fn produce_version(&self) -> i16 {
        if self.is_v2 {
            12
        } else {
            self.link.world.pick(&[7, 11])
        }
    }

    /// The version of EndTxn and TxnOffsetCommit.
    fn version(&self) -> i16 {
        if self.is_v2 {
            5
        } else {
            self.link.world.pick(&[3, 4])
        }
    }

    fn attempt_count(&self) -> u64 {
        self.link.world.pick(&[2, 10, 40])
    }

    /// Checks an error code. `None` stands for a missing response.
    fn judge<R: Request>(&mut self, target: Target, code: Option<i16>) -> Result<(), Failure> {
        let code = code.unwrap_or(KafkaErrorCode::NETWORK_EXCEPTION.code());
        self.link
            .result::<R>(target, code, &EXPECTED)
            .map_err(|error| {
                self.has_stray_request |= matches!(
                    error,
                    KafkaErrorCode::NETWORK_EXCEPTION | KafkaErrorCode::REQUEST_TIMED_OUT
                );
                if error.is_retriable() {
                    Failure::GaveUp
                } else {
                    Failure::Rejected(error)
                }
            })
    }

    /// Sends a request until it succeeds, is rejected or runs out of attempts.
    async fn request<R: Request>(
        &mut self,
        (target, version): (Target, i16),
        request: &R,
        code_of: fn(&R::Response) -> i16,
    ) -> Result<(NodeId, R::Response), Failure> {
        let mut is_retry = false;
        for _ in 0..self.attempt_count() {
            if let Some(node) = self.link.route(target).await {
                let response = self.link.call(node, version, request).await;
                let result = self.judge::<R>(target, response.as_ref().map(code_of));
                match (result, response) {
                    (Ok(()), Some(response)) => return Ok((node, response)),
                    (Err(Failure::Rejected(error)), _) if is_retry => {
                        return Err(Failure::RejectedOnRetry(error));
                    }
                    (Err(rejected @ Failure::Rejected(_)), _) => return Err(rejected),
                    _ => is_retry = true,
                }
            }
            self.link.back_off().await;
        }
        Err(Failure::GaveUp)
    }

    /// Sends a request once, after a delay and on another connection.
    fn send_late<R: Request + 'static>(
        &mut self,
        (target, version): (Target, i16),
        request: R,
        code_of: fn(&R::Response) -> i16,
    ) {
        self.has_stray_request = true;
        let mut link = self.link.fork();
        let task = self.link.reactor.spawn(async move {
            link.sleep_up_to(&[1, 5, 30, 500]).await;
            if let Some(node) = link.route(target).await
                && let Some(response) = link.call(node, version, &request).await
            {
                let result = link.result::<R>(target, code_of(&response), &EXPECTED);
                let named = result.map_err(KafkaErrorCode::camel_case_name);
                link.log(format_args!("late request to {target:?}: {named:?}"));
                link.world.count(match result {
                    Ok(()) => Event::LateAccepted,
                    Err(_) => Event::LateRejected,
                });
            }
        });
        self.late_requests.push(task);
    }

    /// Gets the instance's first epoch, or bumps its current one.
    pub(super) async fn initialize(&mut self) -> Result<(), Failure> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.name()))
            .with_transaction_timeout_ms(self.timeout_ms as i32)
            .with_producer_id(ProducerId(self.identity.producer_id))
            .with_producer_epoch(self.identity.epoch);
        self.has_stray_request = false;
        let route = (self.coordinator(), 4 + i16::from(self.is_v2));
        let result = self.request(route, &request, |it| it.error_code).await;
        self.has_stray_init |= std::mem::take(&mut self.has_stray_request);
        let (_, response) = result?;
        if self.identity.epoch >= 0 {
            self.link.world.count(Event::EpochBumped);
        }
        self.adopt(response.producer_id, response.producer_epoch);
        let (instance, identity) = (self.instance, self.identity);
        (self.link.world).observe(|history| history.initialized(instance, identity));
        Ok(())
    }

    /// Continues with an epoch from a response.
    pub(super) fn adopt(&mut self, producer_id: ProducerId, epoch: i16) {
        let (instance, old) = (self.instance, self.identity);
        (self.identity.producer_id, self.identity.epoch) = (producer_id.0, epoch);
        self.sequences.clear();
        let (world, new) = (&self.link.world, self.identity);
        (self.link).log(format_args!("instance {instance} has {new:?}"));
        if epoch <= old.epoch {
            let text = format!("the epoch after {old:?} is {epoch}");
            world.fail(Invariant::Answers.broken(text));
        }
        world.observe(|history| history.granted(instance, new));
    }

    /// Adds a partition explicitly, if the protocol requires that.
    pub(super) async fn add_partition(&mut self, partition: Partition) -> Result<(), Failure> {
        if self.is_v2 {
            return Ok(());
        }
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic_name(partition.0))
            .with_partitions(vec![partition.1]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.name())
            .with_v3_and_below_producer_id(ProducerId(self.identity.producer_id))
            .with_v3_and_below_producer_epoch(self.identity.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let added = self.request((self.coordinator(), 3), &request, |response| {
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
        added.await.map(drop)
    }

    pub(super) fn batch(&mut self, number: TransactionNumber, partition: Partition) -> Batch {
        let name = self.name();
        let sequence = self.sequences.entry(partition).or_default();
        let producer = Producer {
            id: self.identity.producer_id,
            epoch: self.identity.epoch,
            base_sequence: *sequence,
        };
        let mut batch = new_batch(&self.link, partition, Some((number, producer)));
        *sequence += batch.records.len() as i32;
        batch.request.transactional_id = Some(name);
        batch
    }

    /// Pipelines batches for one partition, and retries from the first that fails.
    pub(super) async fn produce(&mut self, mut batches: &[Batch]) -> Result<(), Failure> {
        let partition = batches[0].partition;
        let target = Target::Leader(partition);
        for _ in 0..self.attempt_count() {
            if let Some(node) = self.link.route(target).await {
                let requests: Vec<_> = batches.iter().map(|it| it.request.clone()).collect();
                let version = self.produce_version();
                let responses = self.link.call_all(node, version, &requests).await;
                self.has_stray_request |= responses.len() < requests.len();
                for response in responses {
                    match self.judge::<ProduceRequest>(target, Some(produce_code(&response))) {
                        Ok(()) => self.acknowledged(&batches[0], &response),
                        Err(Failure::GaveUp) => break,
                        Err(failure) => {
                            self.check_rejection(partition, failure);
                            return Err(failure);
                        }
                    }
                    batches = &batches[1..];
                }
                if batches.is_empty() {
                    return Ok(());
                }
            }
            self.link.back_off().await;
        }
        Err(Failure::GaveUp)
    }

    fn acknowledged(&mut self, batch: &Batch, response: &ProduceResponse) {
        let base: Offset = response.responses[0].partition_responses[0].base_offset;
        let (world, partition, records) = (&self.link.world, batch.partition, &batch.records);
        (self.link).log(format_args!("{records:?} are at {base} of {partition:?}"));
        self.known.insert(partition);
        if !world.may_lose(partition) {
            for (offset, &id) in (base..).zip(records) {
                world.observe(|history| history.placed(id, offset, world.policy(partition)));
            }
        }
    }

    /// A leader that does not know a producer may accept its second batch before its first. Any
    /// other leader must accept the first unacknowledged batch's sequence number.
    fn check_rejection(&self, partition: Partition, failure: Failure) {
        let (world, identity) = (&self.link.world, self.identity);
        if failure == Failure::Rejected(KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
            && self.known.contains(&partition)
            && world.policy(partition) == Policy::Keep
            && !world.may_lose(partition)
            && !world.history.borrow().is_fenced(identity)
        {
            let text = format!("{partition:?} rejected the next sequence number of {identity:?}");
            world.fail(Invariant::NotRefused.broken(text));
        }
    }

    pub(super) fn produce_late(&mut self, batch: Batch) {
        let route = (Target::Leader(batch.partition), self.produce_version());
        self.send_late(route, batch.request, produce_code);
    }

    /// Adds a group's partition of `__consumer_offsets` explicitly, if the protocol requires that.
    pub(super) async fn add_group(&mut self, group: usize) -> Result<(), Failure> {
        if self.is_v2 {
            return Ok(());
        }
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.name())
            .with_producer_id(ProducerId(self.identity.producer_id))
            .with_producer_epoch(self.identity.epoch)
            .with_group_id(GroupId(text(&group_id(group))));
        let added = self.request((self.coordinator(), 3), &request, |it| it.error_code);
        added.await.map(drop)
    }

    fn offset_request(&self, number: TransactionNumber, group: usize) -> TxnOffsetCommitRequest {
        let world = &self.link.world;
        world.history.borrow_mut().send_offset(number, group);
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(self.identity.id as i32)
            .with_committed_offset(number as Offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name(KEPT_TOPIC))
            .with_partitions(vec![partition]);
        TxnOffsetCommitRequest::default()
            .with_transactional_id(self.name())
            .with_group_id(GroupId(text(&group_id(group))))
            .with_producer_id(ProducerId(self.identity.producer_id))
            .with_producer_epoch(self.identity.epoch)
            .with_topics(vec![topic])
    }

    pub(super) async fn commit_offset(
        &mut self,
        number: TransactionNumber,
        group: usize,
    ) -> Result<(), Failure> {
        let route = (Target::GroupCoordinator(group), self.version());
        let request = self.offset_request(number, group);
        self.request(route, &request, offset_code).await?;
        let mut history = self.link.world.history.borrow_mut();
        history.offset_acknowledged(number, (group, self.identity.id));
        Ok(())
    }

    pub(super) fn commit_offset_late(&mut self, number: TransactionNumber, group: usize) {
        let route = (Target::GroupCoordinator(group), self.version());
        self.send_late(route, self.offset_request(number, group), offset_code);
    }

    fn end_request(&self, is_commit: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(self.name())
            .with_producer_id(ProducerId(self.identity.producer_id))
            .with_producer_epoch(self.identity.epoch)
            .with_committed(is_commit)
    }

    /// Returns the coordinator, and in version 2 the next producer ID and epoch.
    pub(super) async fn end(
        &mut self,
        is_commit: bool,
    ) -> Result<(NodeId, (ProducerId, i16)), Failure> {
        let (route, request) = (
            (self.coordinator(), self.version()),
            self.end_request(is_commit),
        );
        let (node, response) = self.request(route, &request, |it| it.error_code).await?;
        Ok((node, (response.producer_id, response.producer_epoch)))
    }

    pub(super) fn end_late(&mut self, is_commit: bool) {
        let route = (self.coordinator(), self.version());
        self.send_late(route, self.end_request(is_commit), |it| it.error_code);
    }
}
