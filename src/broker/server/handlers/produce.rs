//! Produce (0), versions 3-13: appends one batch to each partition.
//!
//! The connection's shard validates the batches. Each partition's owner shard then checks the
//! producer's sequence, assigns offsets, appends the batch, and responds once `acks` is satisfied.
//! A slow disk or follower applies backpressure. With `acks=0` there is no response, so an
//! error closes the connection. From v13, topics are identified by ID (KIP-516).
//!
//! From v10, NOT_LEADER_OR_FOLLOWER comes with the current leader and its address (KIP-951).
//!
//! Internal topics such as `__consumer_offsets` and `__transaction_state` reject every batch with
//! INVALID_TOPIC_EXCEPTION.
//!
//! The connection's shard also recompresses a batch whose codec differs from the topic's
//! `compression.type`. The response identifies the first 1,000 invalid records (KIP-467).
//!
//! A batch that decompresses to more than 4 MiB is validated outside the shard's event loop, one at
//! a time per shard, and a request with many batches yields to other requests. A decompression bomb
//! therefore does not stall other clients.
//!
//! Transactional batches require the request's transactional ID and WRITE on it. The first batch of
//! a transaction on a partition waits for the transaction's coordinator (KIP-890): from v12 the
//! coordinator adds the partition, and in older versions it verifies that the client has added it,
//! unless `transaction.partition.verification.enable` is off. Up to 64 batches of that producer
//! wait in order; other producers do not wait. While the coordinator is unavailable, the batch gets
//! NOT_ENOUGH_REPLICAS. A partition that was not added gets INVALID_TXN_STATE, or
//! TRANSACTION_ABORTABLE in v11.

use std::time::Duration;

use bytes::Bytes;
use futures_lite::future;

use super::produce_transaction::{report, transaction_of};
use super::topology::LeaderHints;
use crate::batch::{
    BatchError, Codec, Decompressor, ProduceLimits, ValidatedBatch, faulty_records, validate_within,
};
use crate::metadata::is_internal_topic;
use crate::metrics::RequestStage;
use crate::partition::{Isolation, OffsetSpec};
use crate::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use crate::protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use crate::protocol::messages::{ProduceRequest, ProduceResponse};
use crate::protocol::{CheckedBody, StrBytes, from_uuid};
use crate::server::answer::Answer;
use crate::server::authorization::{AclOperation, Resource};
use crate::server::dispatch::{Call, CloseReason, ReplyFuture};
use crate::server::quotas::throttle_time_ms;
use crate::shard::{ListOffsetsItem, ProduceItem, ProduceResult, TopicView, Transaction};
use crate::types::{KafkaErrorCode, Monotonic, TopicIdPartition, error_name};

/// From this version on topics are named by id.
const TOPIC_ID_VERSION_MIN: i16 = 13;

/// The first version that names the current leader.
const CURRENT_LEADER_VERSION_MIN: i16 = 10;

/// Bytes of records that are unpacked on the connection's core: some milliseconds.
const UNPACKED_HERE_SIZE_MAX: usize = 4 << 20;

/// How long the batches of a request are validated without a pause.
const VALIDATION_TIME_MAX: Duration = Duration::from_millis(2);

/// The clock is read once for this many uncompressed batches of at most this size.
const UNTIMED_COUNT_MAX: usize = 32;
const UNTIMED_SIZE_MAX: usize = 16 << 10;

/// Records of a batch that an answer names.
const RECORD_ERRORS_MAX: usize = 1000;

const ACKS_NONE: i16 = 0;
const ACKS_ALL: i16 = -1;

/// What is known of one partition of the request after the first stage.
enum Slot {
    /// Answered already.
    Refused(Refusal),
    /// The next of the items that were sent to the owners.
    Sent,
}

/// Ends when the batches are on their way to the owners of their partitions: until then the
/// connection's next request is not looked at.
pub(super) async fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request_size = body.size();
    call.node.shard.produce_request_received(request_size);
    let mut request: ProduceRequest = call.decode(body)?;
    let count = request
        .topic_data
        .iter()
        .map(|it| it.partition_data.len())
        .sum();
    let (mut items, mut slots) = (Vec::with_capacity(count), Vec::with_capacity(count));
    let reactor = &call.node.reactor;
    let mut began = reactor.recent();
    for topic in &mut request.topic_data {
        let by_id = call.header.api_version >= TOPIC_ID_VERSION_MIN;
        let view = find_topic(&call, topic, by_id);
        for partition in &mut topic.partition_data {
            let checked = match &view {
                Ok(view) => check(&call, view, partition, request.acks).await,
                Err(error) => Err(Refusal::of_request(*error)),
            };
            let is_timed = slots.len() % UNTIMED_COUNT_MAX == UNTIMED_COUNT_MAX - 1
                || !checked.as_ref().is_ok_and(|it| is_quick(&it.batch));
            slots.push(match checked {
                Ok(item) => {
                    items.push(item);
                    Slot::Sent
                }
                Err(refusal) => Slot::Refused(refusal),
            });
            if is_timed && reactor.now().since(began) > VALIDATION_TIME_MAX {
                reactor.yield_now().await;
                began = reactor.now();
            }
        }
    }
    match transaction_of(&call, &request, &items) {
        Ok(transaction) => Ok(send(
            call,
            request,
            slots,
            (items, request_size),
            transaction,
        )),
        Err((error, message)) => {
            let outcome = ProduceResult::failed(error, Some(message.to_owned()));
            let outcomes = vec![(outcome, Vec::new()); slots.len()];
            let respond = async move { answer(&call, request, outcomes) };
            Ok(Box::pin(respond))
        }
    }
}

fn is_quick(batch: &ValidatedBatch) -> bool {
    batch.size_in_bytes() <= UNTIMED_SIZE_MAX && batch.codec() == Codec::None
}

/// Enqueues the batches to their owners, in the order of the connection's requests.
fn send(
    call: Call,
    request: ProduceRequest,
    mut slots: Vec<Slot>,
    items: (Vec<ProduceItem>, usize),
    transaction: Option<Transaction>,
) -> ReplyFuture {
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    call.set_subject(items.0.first().map(|it| it.partition), items.0.len());
    call.lap(RequestStage::Validate);
    let (shard, clock) = (&call.node.shard, call.clock.get());
    // Without a response there is no timeout, and only the request memory holds the client back.
    let is_in_window = request.acks != ACKS_NONE;
    if is_in_window {
        let (now, time_max) = (
            call.node.reactor.recent(),
            timeout.min(shard.replica_lag_time_max()),
        );
        call.session
            .produce_window
            .borrow_mut()
            .admit(now, items.1, time_max);
    }
    let has_several_directories = call.node.config.log_dirs.len() > 1;
    let partitions =
        has_several_directories.then(|| items.0.iter().map(|it| it.partition).collect());
    let sent_at = clock.last_lap_at();
    let produced = shard.produce_in(transaction, items, request.acks, timeout, clock);
    Box::pin(async move {
        let produced = match partitions {
            None => produced.await,
            Some(partitions) => {
                future::or(produced, Box::pin(watch_disks(&call, partitions, sent_at))).await
            }
        };
        let produced = produced.ok_or(CloseReason::Stopping)?;
        if is_in_window {
            let is_acknowledged = produced.outcomes.iter().any(|it| !it.error.is_error());
            let mut window = call.session.produce_window.borrow_mut();
            window.complete(call.node.reactor.recent(), is_acknowledged);
        }
        call.clock.set(produced.clock);
        add_log_start_offsets(&call, &mut slots).await?;
        let mut sent = produced.outcomes.into_iter().enumerate();
        let outcomes = slots.into_iter().map(|slot| match slot {
            Slot::Refused(refusal) => (refusal.outcome, refusal.record_errors),
            Slot::Sent => {
                let (index, mut outcome) = sent.next().expect("an outcome for each item");
                if let Some(&error) = produced.transaction_errors.get(&index) {
                    report(&mut outcome, error, call.header.api_version);
                }
                (outcome, Vec::new())
            }
        });
        answer(&call, request, outcomes.collect())
    })
}

/// Frees the connection's request memory for other log directories, if it is short while this
/// request waits for a hung disk. Never completes.
async fn watch_disks<T>(call: &Call, partitions: Vec<TopicIdPartition>, sent_at: Monotonic) -> T {
    loop {
        call.charge.shortage().await;
        if call
            .node
            .shard
            .declare_hung_disks(&partitions, sent_at)
            .await
        {
            call.charge.park();
        }
    }
}

fn find_topic(
    call: &Call,
    topic: &TopicProduceData,
    by_id: bool,
) -> Result<TopicView, KafkaErrorCode> {
    let shard = &call.node.shard;
    if by_id {
        let topic_id = from_uuid(topic.topic_id);
        let view = shard
            .topic(topic_id)
            .ok_or(KafkaErrorCode::UNKNOWN_TOPIC_ID)?;
        let checked = shard.with_topic_name(view.topic_id, |name| check_writable(call, name));
        checked.unwrap_or(Err(KafkaErrorCode::UNKNOWN_TOPIC_ID))?;
        Ok(view)
    } else {
        let view = shard.topic_by_name(&topic.name);
        match (check_writable(call, &topic.name), view) {
            (Err(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED), _) => {
                Err(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED)
            }
            (_, None) => Err(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            (checked, Some(view)) => checked.map(|()| view),
        }
    }
}

/// Returns whether another broker writes to a dead-letter topic. Brokers need only CLUSTER_ACTION.
fn is_dead_letter(call: &Call, name: &str) -> bool {
    call.header.client_id.as_deref() == Some(crate::shard::REPLICA_CLIENT_ID)
        && call.node.shard.accepts_dead_letters(name)
        && call.is_permitted(AclOperation::ClusterAction, Resource::Cluster)
}

fn check_writable(call: &Call, name: &str) -> Result<(), KafkaErrorCode> {
    if !is_dead_letter(call, name)
        && !call.is_authorized(AclOperation::Write, Resource::Topic(name))
    {
        Err(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED)
    } else if is_internal_topic(name) {
        Err(KafkaErrorCode::INVALID_TOPIC_EXCEPTION)
    } else {
        Ok(())
    }
}

async fn check(
    call: &Call,
    view: &TopicView,
    partition: &mut PartitionProduceData,
    acks: i16,
) -> Result<ProduceItem, Refusal> {
    if !(ACKS_ALL..=1).contains(&acks) {
        return Err(Refusal::of_request(KafkaErrorCode::INVALID_REQUIRED_ACKS));
    }
    if !view.has_partition(partition.index) {
        return Err(Refusal::of_request(
            KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ));
    }
    let records = partition.records.take().unwrap_or_default();
    let partition = TopicIdPartition {
        topic_id: view.topic_id,
        partition: partition.index,
    };
    let now = call.node.reactor.recent_wall_clock();
    let limits = view.produce_limits(call.header.api_version, now);
    let batch = validated(call, view, records, limits).await;
    let batch = batch.map_err(|faults| Refusal {
        leader_of: faults.0.is_of_leader().then_some(partition),
        ..refuse(faults)
    })?;
    Ok(ProduceItem { partition, batch })
}

/// What a batch that is not stored is answered.
struct Refusal {
    outcome: ProduceResult,
    record_errors: Vec<BatchIndexAndErrorMessage>,
    /// The partition, where it is its leader who refuses: the answer has the log start offset.
    leader_of: Option<TopicIdPartition>,
}

impl Refusal {
    fn of_request(error: KafkaErrorCode) -> Refusal {
        Refusal {
            outcome: ProduceResult::failed(error, None),
            record_errors: Vec::new(),
            leader_of: None,
        }
    }
}

/// What the leaders would have said beside their refusals, had the batches come to them.
async fn add_log_start_offsets(call: &Call, slots: &mut [Slot]) -> Result<(), CloseReason> {
    let refusals = slots.iter_mut().filter_map(|slot| match slot {
        Slot::Refused(refusal) => Some((refusal.leader_of?, &mut refusal.outcome)),
        Slot::Sent => None,
    });
    let (partitions, outcomes): (Vec<_>, Vec<_>) = refusals.unzip();
    if partitions.is_empty() {
        return Ok(());
    }
    let asked = partitions.into_iter().map(|partition| ListOffsetsItem {
        partition,
        current_leader_epoch: -1,
        spec: OffsetSpec::Earliest,
        isolation: Isolation::LogEnd,
    });
    let listed = call.node.shard.look_up_offsets(asked.collect()).await;
    let listed = listed.ok_or(CloseReason::Stopping)?;
    for (outcome, listed) in outcomes.into_iter().zip(listed) {
        outcome.log_start_offset = listed.offset;
    }
    Ok(())
}

/// Why a batch is not stored, and the records that are at fault.
type Faults = (BatchError, Vec<BatchError>);

/// The batch, validated here, or beside the shard's loop where that takes long: much is unpacked,
/// or every record at fault is looked for.
async fn validated(
    call: &Call,
    view: &TopicView,
    records: Bytes,
    limits: ProduceLimits,
) -> Result<ValidatedBatch, Faults> {
    let here = ProduceLimits {
        decompressed_size_max: limits.decompressed_size_max.min(UNPACKED_HERE_SIZE_MAX),
        ..limits
    };
    let shard = &call.node.shard;
    let size_max = || shard.decompressed_record_size_max(view.topic_id);
    let outcome = shard.with_decompressor(|decompressor| {
        validate_within(&records, &here, &size_max, decompressor)
    });
    match outcome {
        Ok(batch) => return Ok(batch),
        Err(
            BatchError::DecompressedTooLarge(_)
            | BatchError::MissingKey(_)
            | BatchError::Timestamp { .. },
        ) => {}
        Err(error) => return Err((error, Vec::new())),
    }
    let size_max = size_max();
    // Boxed, because this function's future is moved for every batch.
    Box::pin(async move {
        let _turn = call.node.unpacking.acquire(1).await;
        let validating = move || validate(&records, &limits, size_max, &mut Decompressor::new());
        call.node.reactor.beside(validating).await
    })
    .await
}

fn validate(
    records: &Bytes,
    limits: &ProduceLimits,
    record_size_max: usize,
    decompressor: &mut Decompressor,
) -> Result<ValidatedBatch, Faults> {
    validate_within(records, limits, &|| record_size_max, decompressor).map_err(|error| {
        let faults = faulty_records(&error, records, limits, decompressor, RECORD_ERRORS_MAX);
        (error, faults)
    })
}

/// As Kafka's `RecordValidationException`: an error of records names each of them, and one
/// timestamp among them makes it INVALID_TIMESTAMP.
#[cold]
fn refuse((error, faults): Faults) -> Refusal {
    let is_of_time = |fault: &BatchError| fault.kafka_code() == KafkaErrorCode::INVALID_TIMESTAMP;
    let worst = faults
        .iter()
        .find(|fault| is_of_time(fault))
        .unwrap_or(&error);
    let record_errors = faults.iter().filter_map(|fault| {
        let message = StrBytes::from_string(fault.to_string());
        let named = BatchIndexAndErrorMessage::default()
            .with_batch_index(fault.record_index()?)
            .with_batch_index_error_message(Some(message));
        Some(named)
    });
    Refusal {
        outcome: ProduceResult::failed(worst.kafka_code(), Some(error.to_string())),
        record_errors: record_errors.collect(),
        leader_of: None,
    }
}

fn answer(
    call: &Call,
    request: ProduceRequest,
    outcomes: Vec<(ProduceResult, Vec<BatchIndexAndErrorMessage>)>,
) -> Result<Answer, CloseReason> {
    let mut first_error = None;
    for (outcome, _) in &outcomes {
        if outcome.error.is_error() {
            let code = call.counted(outcome.error.code());
            first_error.get_or_insert(code);
        }
    }
    if request.acks == ACKS_NONE {
        let describe = |code| format!("{} ({code})", error_name(code));
        return match first_error {
            Some(code) => Err(CloseReason::UnacknowledgedProduce(describe(code))),
            None => Ok(Answer::default()),
        };
    }
    let is_misrouted =
        |(outcome, _): &(ProduceResult, _)| outcome.error == KafkaErrorCode::NOT_LEADER_OR_FOLLOWER;
    let has_misrouted = outcomes.iter().any(is_misrouted);
    let mut outcomes = outcomes.into_iter();
    let topics = request.topic_data.into_iter().map(|topic| {
        let partitions = topic.partition_data.iter().map(|partition| {
            let (outcome, record_errors) = outcomes.next().expect("one for each partition");
            partition_response(partition.index, outcome, record_errors)
        });
        TopicProduceResponse::default()
            .with_partition_responses(partitions.collect())
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
    });
    let mut response = ProduceResponse::default()
        .with_responses(topics.collect())
        .with_throttle_time_ms(throttle_time_ms(call.quota.throttle_time));
    if has_misrouted && call.header.api_version >= CURRENT_LEADER_VERSION_MIN {
        name_leaders(call, &mut response);
    }
    call.encode(&response)
}

/// Names the leader of each partition that another broker leads.
#[cold]
fn name_leaders(call: &Call, response: &mut ProduceResponse) {
    let shard = &call.node.shard;
    let mut hints = LeaderHints::default();
    for topic in &mut response.responses {
        let topic_id = match shard.topic_by_name(&topic.name) {
            Some(view) => view.topic_id,
            None => from_uuid(topic.topic_id),
        };
        for partition in &mut topic.partition_responses {
            let of = TopicIdPartition {
                topic_id,
                partition: partition.index,
            };
            let is_elsewhere = |(leader, _)| leader != call.node.config.node_id;
            if partition.error_code == KafkaErrorCode::NOT_LEADER_OR_FOLLOWER.code()
                && shard.leader_of(of).is_some_and(is_elsewhere)
                && let Some((leader, epoch)) = hints.leader_of(call, of)
            {
                partition.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(leader)
                    .with_leader_epoch(epoch);
            }
        }
    }
    let endpoints = hints.endpoints(call).into_iter().map(|broker| {
        NodeEndpoint::default()
            .with_node_id(broker.id)
            .with_host(broker.host)
            .with_port(broker.port)
            .with_rack(broker.rack)
    });
    response.node_endpoints = endpoints.collect();
}

fn partition_response(
    index: i32,
    outcome: ProduceResult,
    record_errors: Vec<BatchIndexAndErrorMessage>,
) -> PartitionProduceResponse {
    let message = outcome.error_message.map(StrBytes::from_string);
    PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(outcome.error.code())
        .with_base_offset(outcome.base_offset)
        .with_log_append_time_ms(outcome.log_append_time)
        .with_log_start_offset(outcome.log_start_offset)
        .with_record_errors(record_errors)
        .with_error_message(message)
}
