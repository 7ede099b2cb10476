//! A minimal idempotent producer. It resends a batch with identical bytes until it gets a response,
//! and also resends batches that were acknowledged long ago. Every response must have the batch's
//! original offset.

#[cfg(test)]
pub(super) mod script;

use std::collections::VecDeque;

use bytes::Bytes;
use ringlog_protocol::batch::{BatchBuilder, BatchOptions, Producer};
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::messages::{FetchRequest, InitProducerIdRequest, ProduceRequest};
use ringlog_protocol::to_uuid;
use ringlog_protocol::types::{
    KafkaErrorCode, Offset, PartitionIndex, ProducerId, Timestamp, TopicId,
};

use super::cast::Cast;
use crate::checker::{Guarantee, Invariant, Lifecycle, Record, Seen, Survives, Violation};
use crate::tally::State;
use crate::wire::{Lost, Wire};

/// The batches that a broker remembers of a producer, which also limits the requests in flight.
const BATCHES_REMEMBERED: usize = 5;

const PRODUCE_VERSION: i16 = 13;
const FETCH_VERSION: i16 = 17;
const INIT_PRODUCER_ID_VERSION: i16 = 5;

pub(super) const ACKS_LEADER: i16 = 1;
const ACKS_ALL: i16 = -1;

/// The timeout in Produce requests, in milliseconds.
const PRODUCE_TIMEOUT_MS: i32 = 1_500;

/// Longest pause between two operations, ms.
const PAUSE_MS_MAX: u64 = 6;

/// One in this many operations leaves the partition for another.
const LEAVE_EVERY: u64 = 30;

/// A batch without compression.
pub(super) fn batch_of(records: &[Record], producer: Option<Producer>, now: Timestamp) -> Bytes {
    let options = BatchOptions {
        producer,
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options, 0);
    for record in records {
        let (key, value) = (record.key(), record.value(now));
        builder.append(now, key, Some(&value), record.headers());
    }
    builder.close()
}

/// A Produce request by topic id, with its version.
pub(super) fn produce_request(
    acks: i16,
    topic_id: TopicId,
    partition: PartitionIndex,
    batch: Bytes,
) -> (i16, ProduceRequest) {
    let data = PartitionProduceData::default()
        .with_index(partition)
        .with_records(Some(batch));
    let topic = TopicProduceData::default()
        .with_topic_id(to_uuid(topic_id))
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(acks)
        .with_timeout_ms(PRODUCE_TIMEOUT_MS)
        .with_topic_data(vec![topic]);
    (PRODUCE_VERSION, request)
}

/// A batch that was sent at least once.
struct SentBatch {
    bytes: Bytes,
    records: Vec<Record>,
    base_offset: Option<Offset>,
    /// The broker incarnation that first got the batch, or that last responded to it.
    incarnation: u64,
}

/// A partition under one producer id.
struct Target {
    topic_id: TopicId,
    partition: PartitionIndex,
    acks: i16,
    producer_id: ProducerId,
    next_sequence: i32,
    /// The most recent batches, oldest first.
    sent: VecDeque<SentBatch>,
    /// The counts from when the producer ID was assigned.
    power_cut_count: u64,
    class_changes: u64,
}

/// How an attempt to deliver ended.
#[derive(PartialEq, Eq)]
enum Delivered {
    All,
    /// The producer abandons the partition, which is gone or has lost its earlier batches.
    Left,
}

/// The effect of a response on the batches after it.
enum ResponseEffect {
    Settled,
    Failed,
    Left,
}

struct Lane {
    cast: Cast,
    /// The producer's number in the ledger.
    number: u32,
    /// The producer's number in the ledger for records sent to deleted topics.
    lost_number: u32,
    wire: Option<Wire>,
}

pub(super) async fn run(cast: Cast) {
    let mut lane = Lane::new(cast);
    while !lane.cast.is_over() {
        if lane.cast.ledger.one_in(4) {
            lane.try_old_id().await;
        }
        if let Some(target) = lane.choose().await {
            lane.work(target).await;
        }
        lane.cast.pause(PAUSE_MS_MAX).await;
    }
}

impl Lane {
    fn new(cast: Cast) -> Lane {
        Lane {
            number: cast.ledger.add_producer(Guarantee::OnceInOrder),
            lost_number: cast.ledger.add_producer(Guarantee::Never),
            cast,
            wire: None,
        }
    }

    /// Returns the connection, and opens it if necessary. `None` if no broker is reachable.
    async fn wire(&mut self) -> Option<&mut Wire> {
        if self.wire.is_none() {
            let address = self.cast.ledger.scenario.address;
            self.wire = Wire::connect(&self.cast.reactor, address).await.ok();
        }
        self.wire.as_mut()
    }

    /// Unwraps a response. If there is none, drops the connection.
    fn answered<T>(&mut self, reply: Result<Result<T, Lost>, Violation>) -> Option<T> {
        let reply = self.cast.ledger.check(reply);
        if let Some(Ok(response)) = reply {
            return Some(response);
        }
        if let Some(wire) = self.wire.take() {
            wire.close();
        }
        None
    }

    async fn choose(&mut self) -> Option<Target> {
        let cast = self.cast.clone();
        let plans = &cast.ledger.scenario.topics;
        let plan = &plans[cast.ledger.below(plans.len() as u64) as usize];
        let state = cast.ledger.name_state(&plan.name)?;
        cast.ledger.step();
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(60_000)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        let power_cut_count = cast.ledger.power_cut_count.get();
        let class_changes = cast.ledger.class_changes(state.topic_id);
        let wire = self.wire().await?;
        let reply = wire.call(INIT_PRODUCER_ID_VERSION, &request).await;
        cast.note(|| format!("producer id: {reply:?}"));
        let response = self.answered(reply)?;
        if response.error_code != 0 {
            return None;
        }
        Some(Target {
            topic_id: state.topic_id,
            partition: cast.ledger.below(plan.partition_count as u64) as i32,
            acks: match cast.ledger.below(4) {
                0 => ACKS_LEADER,
                _ => ACKS_ALL,
            },
            producer_id: response.producer_id.0,
            next_sequence: 0,
            sent: VecDeque::new(),
            power_cut_count,
            class_changes,
        })
    }

    async fn work(&mut self, mut target: Target) {
        while !self.cast.is_over() && !self.cast.ledger.one_in(LEAVE_EVERY) {
            self.cast.ledger.step();
            let wanted = match self.cast.ledger.below(3) {
                0 if !target.sent.is_empty() => {
                    let first = self.cast.ledger.below(target.sent.len() as u64) as usize;
                    first..target.sent.len()
                }
                _ => self.extend(&mut target),
            };
            if self.deliver(&mut target, wanted.collect()).await == Delivered::Left {
                return;
            }
            self.cast.pause(PAUSE_MS_MAX).await;
        }
    }

    /// Creates the next batches, and returns their indexes among the remembered ones.
    fn extend(&self, target: &mut Target) -> std::ops::Range<usize> {
        let ledger = &self.cast.ledger;
        let count = 1 + ledger.below(BATCHES_REMEMBERED as u64) as usize;
        let record_count_max = if ledger.scenario.regular.is_some() {
            1
        } else {
            3
        };
        for _ in 0..count {
            self.add_batch(target, 1 + ledger.below(record_count_max));
        }
        target.sent.len() - count..target.sent.len()
    }

    /// Makes the next batch, and forgets the oldest if the broker does.
    fn add_batch(&self, target: &mut Target, record_count: u64) {
        let ledger = &self.cast.ledger;
        let records: Vec<_> = (0..record_count)
            .map(|_| ledger.next_record(self.number))
            .collect();
        let producer = Producer {
            id: target.producer_id,
            epoch: 0,
            base_sequence: target.next_sequence,
        };
        target.next_sequence += records.len() as i32;
        target.sent.push_back(SentBatch {
            bytes: batch_of(&records, Some(producer), self.cast.reactor.wall_clock()),
            records,
            base_offset: None,
            incarnation: ledger.incarnation.get(),
        });
        if target.sent.len() > BATCHES_REMEMBERED {
            target.sent.pop_front();
        }
    }

    /// Sends these batches, and resends those without a response until all have one.
    async fn deliver(&mut self, target: &mut Target, mut wanted: Vec<usize>) -> Delivered {
        while !wanted.is_empty() {
            if self.cast.ledger.is_violated() {
                return Delivered::Left;
            }
            if self.has_changed(target) {
                self.leave();
                return Delivered::Left;
            }
            let Some(missing) = self.attempt(target, &wanted).await else {
                return Delivered::Left;
            };
            if !missing.is_empty() {
                self.cast.pause(PAUSE_MS_MAX).await;
            }
            wanted = missing;
        }
        Delivered::All
    }

    /// Sends these batches once, all in flight together. Returns those that have no offset yet, or
    /// `None` if the partition is abandoned.
    async fn attempt(&mut self, target: &mut Target, wanted: &[usize]) -> Option<Vec<usize>> {
        let was_gone = self.is_gone(target.topic_id);
        let Some(wire) = self.wire().await else {
            return Some(wanted.to_vec());
        };
        for &index in wanted {
            let bytes = target.sent[index].bytes.clone();
            let (version, request) =
                produce_request(target.acks, target.topic_id, target.partition, bytes);
            if wire.send(version, &request).await.is_err() {
                self.wire = None;
                return Some(wanted.to_vec());
            }
        }
        let mut missing = Vec::new();
        for (place, &index) in wanted.iter().enumerate() {
            let wire = self.wire.as_mut().expect("it was just written to");
            let reply = wire.receive::<ProduceRequest>(PRODUCE_VERSION).await;
            let Some(response) = self.answered(reply) else {
                missing.extend(&wanted[place..]);
                return Some(missing);
            };
            let of_topic = response.responses.first();
            let part = of_topic.and_then(|topic| topic.partition_responses.first());
            let Some(part) = part else {
                let ledger = &self.cast.ledger;
                ledger.violated(
                    Invariant::Answers.broken("a Produce response is missing its partition"),
                );
                return None;
            };
            let code = KafkaErrorCode::from_code(part.error_code);
            if was_gone && !code.is_error() {
                let id = target.topic_id;
                let ledger = &self.cast.ledger;
                ledger.violated(
                    Invariant::DeletedIds
                        .broken(format!("deleted topic {id} acknowledged a record")),
                );
            }
            if self.has_changed(target) {
                return self.leave();
            }
            let has_failed = !missing.is_empty();
            match self.settle(target, index, (code, part.base_offset), has_failed) {
                ResponseEffect::Settled => {}
                ResponseEffect::Failed => missing.push(index),
                ResponseEffect::Left => return self.leave(),
            }
        }
        Some(missing)
    }

    /// Abandons the partition without waiting for further responses. Batches in flight under the
    /// old producer ID may still be stored after those of the next one, so the two are not ordered.
    fn leave(&mut self) -> Option<Vec<usize>> {
        if let Some(wire) = self.wire.take() {
            wire.close();
        }
        self.number = self.cast.ledger.add_producer(Guarantee::OnceInOrder);
        None
    }

    fn settle(
        &self,
        target: &mut Target,
        index: usize,
        (code, base_offset): (KafkaErrorCode, Offset),
        has_failed: bool,
    ) -> ResponseEffect {
        let ledger = &self.cast.ledger;
        let records = &target.sent[index].records;
        let partition = target.partition;
        self.cast
            .note(|| format!("{records:?} at {partition}: {code}, offset {base_offset}"));
        match code {
            KafkaErrorCode::NONE => {
                self.acknowledged(target, index, base_offset);
                ResponseEffect::Settled
            }
            // It may be offline for ever.
            KafkaErrorCode::KAFKA_STORAGE_ERROR if self.is_corrupt(target) => ResponseEffect::Left,
            KafkaErrorCode::KAFKA_STORAGE_ERROR
            | KafkaErrorCode::NOT_LEADER_OR_FOLLOWER
            | KafkaErrorCode::LEADER_NOT_AVAILABLE
            | KafkaErrorCode::NOT_ENOUGH_REPLICAS
            | KafkaErrorCode::REQUEST_TIMED_OUT => ResponseEffect::Failed,
            KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER if has_failed => ResponseEffect::Failed,
            KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER if self.may_have_lost(target) => {
                ledger.reached(State::SequenceLost);
                ResponseEffect::Left
            }
            // A setting rejected the batch, the response was lost, and later batches were accepted.
            // Like Kafka, the broker accepts any first sequence from a producer.
            KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
                if ledger.may_reject.get() && index == 0 && target.is_unheard() =>
            {
                ledger.reached(State::RefusedBySettings);
                ResponseEffect::Left
            }
            // As in Kafka, a request that waits while its topic is deleted gets the error for an
            // unknown name.
            KafkaErrorCode::UNKNOWN_TOPIC_ID | KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                if !self.is_alive(target.topic_id) =>
            {
                ResponseEffect::Left
            }
            KafkaErrorCode::MESSAGE_TOO_LARGE | KafkaErrorCode::INVALID_TIMESTAMP
                if ledger.may_reject.get() =>
            {
                ledger.reached(State::RefusedBySettings);
                ResponseEffect::Left
            }
            other => {
                let fault = format!(
                    "batch {:?} of producer id {} was rejected: {other}",
                    target.sent[index].records, target.producer_id
                );
                let fault = Invariant::NotRefused.broken(fault);
                let topics = ledger.topics.borrow();
                ledger.violated(topics.named(target.topic_id, target.partition, fault));
                ResponseEffect::Left
            }
        }
    }

    fn acknowledged(&self, target: &mut Target, index: usize, base_offset: Offset) {
        let ledger = &self.cast.ledger;
        let (may_have_lost, seen) = (self.may_have_lost(target), target.seen());
        let batch = &mut target.sent[index];
        let is_same_life = batch.incarnation == ledger.incarnation.get();
        match batch.base_offset {
            Some(original) if original != base_offset && !may_have_lost => {
                let topics = ledger.topics.borrow();
                let fault = format!(
                    "a batch acknowledged at offset {original} was retried and acknowledged at \
                     {base_offset}"
                );
                let fault = Invariant::OriginalOffset.broken(fault);
                return ledger.violated(topics.named(target.topic_id, target.partition, fault));
            }
            Some(_) => {
                ledger.reached(State::DuplicateAnswered);
                if !is_same_life {
                    ledger.reached(State::DuplicateAfterRestart);
                }
            }
            None if !is_same_life => ledger.reached(State::RetryAcrossRestart),
            None => {}
        }
        batch.base_offset = Some(base_offset);
        batch.incarnation = ledger.incarnation.get();
        let (topic_id, partition) = (target.topic_id, target.partition);
        ledger.acknowledged(topic_id, partition, base_offset, &batch.records, seen);
    }

    /// Returns whether a power cut or corruption may have removed this producer's batches.
    fn may_have_lost(&self, target: &Target) -> bool {
        if self.is_corrupt(target) {
            return true;
        }
        let ledger = &self.cast.ledger;
        let topics = ledger.topics.borrow();
        let survives = topics.survives(target.topic_id, target.seen());
        survives == Survives::Kill && ledger.power_cut_count.get() > target.power_cut_count
    }

    /// Returns whether the topic's durability mode has changed. Responses may predate the change.
    fn has_changed(&self, target: &Target) -> bool {
        self.cast.ledger.class_changes(target.topic_id) != target.class_changes
    }

    fn is_corrupt(&self, target: &Target) -> bool {
        let mut topics = self.cast.ledger.topics.borrow_mut();
        let checker = topics.partition_mut(target.topic_id, target.partition);
        checker.is_ok_and(|checker| checker.is_corrupt())
    }

    fn is_alive(&self, topic_id: TopicId) -> bool {
        self.lifecycle(topic_id) == Some(Lifecycle::Alive)
    }

    fn is_gone(&self, topic_id: TopicId) -> bool {
        self.lifecycle(topic_id) == Some(Lifecycle::Deleted)
    }

    fn lifecycle(&self, topic_id: TopicId) -> Option<Lifecycle> {
        let topics = self.cast.ledger.topics.borrow();
        topics.get(topic_id).map(|topic| topic.lifecycle)
    }

    /// Checks that writes and reads with the ID of a deleted topic are rejected.
    async fn try_old_id(&mut self) {
        let ledger = std::rc::Rc::clone(&self.cast.ledger);
        let gone = ledger.topics.borrow().gone();
        if gone.is_empty() {
            return;
        }
        let topic_id = gone[ledger.below(gone.len() as u64) as usize];
        let batch = batch_of(
            &[ledger.next_record(self.lost_number)],
            None,
            self.cast.reactor.wall_clock(),
        );
        let (version, produce) = produce_request(ACKS_ALL, topic_id, 0, batch);
        let Some(wire) = self.wire().await else {
            return;
        };
        let reply = wire.call(version, &produce).await;
        let Some(response) = self.answered(reply) else {
            return;
        };
        let parts = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses);
        let produced: Vec<_> = parts.map(|part| part.error_code).collect();
        let Some(wire) = self.wire().await else {
            return;
        };
        let reply = wire.call(FETCH_VERSION, &fetch_request(topic_id)).await;
        let Some(response) = self.answered(reply) else {
            return;
        };
        let parts = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        let fetched: Vec<_> = parts.map(|part| part.error_code).collect();
        let rejected = vec![KafkaErrorCode::UNKNOWN_TOPIC_ID.code()];
        if produced != rejected || fetched != rejected {
            ledger.violated(Invariant::DeletedIds.broken(format!(
                "deleted topic {topic_id} returned {produced:?} for Produce and {fetched:?} for \
                 Fetch"
            )));
        }
        ledger.reached(State::OldIdRefused);
    }
}

impl Target {
    /// Whether nothing was ever acknowledged under this producer id.
    fn is_unheard(&self) -> bool {
        let records = self.sent.iter().map(|batch| batch.records.len() as i32);
        let has_all = records.sum::<i32>() == self.next_sequence;
        has_all && self.sent.iter().all(|batch| batch.base_offset.is_none())
    }

    fn seen(&self) -> Seen {
        match self.acks {
            ACKS_LEADER => Seen::AcknowledgedByLeader,
            _ => Seen::AcknowledgedByAll,
        }
    }
}

fn fetch_request(topic_id: TopicId) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_partition(0)
        .with_fetch_offset(0)
        .with_partition_max_bytes(1 << 10);
    let topic = FetchTopic::default()
        .with_topic_id(to_uuid(topic_id))
        .with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(0)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}
