//! Produce (0), versions 3-13: appends one batch to each partition.
//!
//! The connection's shard validates the batches. Each partition's owner shard then checks the
//! producer's sequence, assigns offsets, appends the batch, and responds once `acks` is satisfied.
//! A slow disk or follower applies backpressure. With `acks=0` there is no response, so an
//! error closes the connection. From v13, topics are identified by ID (KIP-516).
//!
//! From v10, NOT_LEADER_OR_FOLLOWER comes with the current leader and its address (KIP-951).
//!
//! If a producer's first batch gets a retriable error, or MESSAGE_TOO_LARGE and can be split, its
//! later batches are out of order until it is sent again. Kafka accepts them, and then rejects the
//! first.
//!
//! Internal topics such as `__consumer_offsets` and `__transaction_state` reject every batch with
//! INVALID_TOPIC_EXCEPTION.
//!
//! A batch that is out of order only because its predecessor on the connection got a retriable
//! error gets NOT_ENOUGH_REPLICAS, where Kafka returns OUT_OF_ORDER_SEQUENCE_NUMBER.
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

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future;
use ringlog_protocol::batch::{
    BatchError, BatchHeader, Codec, Decompressor, ProduceLimits, ValidatedBatch, Validation,
    faulty_records, validate_in_place, validate_within,
};
use ringlog_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
};
use ringlog_protocol::metrics::Stage;
use ringlog_protocol::types::{
    KafkaErrorCode, Monotonic, PartitionIndex, TopicIdPartition, error_name,
};
use ringlog_protocol::{
    AppendedPartition, CheckedBody, ProduceBody, ProduceResponseWriter, ProduceTopic, StrBytes,
};
use ringlog_state::metadata::is_internal_topic;
use ringlog_state::partition::{Isolation, OffsetSpec};

use super::produce_transaction::{report, transaction_of};
use super::topology::LeaderHints;
use crate::server::answer::{ReplyFuture, ResponseParts};
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::{CloseReason, malformed};
use crate::server::quotas::throttle_time_ms;
use crate::shard::{
    BatchLocation, EntryState, ListOffsetsItem, ProduceBatch, ProduceEntries, ProduceEntry,
    ProduceResult, TopicView, Transaction,
};

/// The most record bytes that are decompressed on the connection's core, which takes a few
/// milliseconds.
const UNPACKED_HERE_SIZE_MAX: usize = 4 << 20;

/// How long the batches of a request are validated without a pause.
const VALIDATION_TIME_MAX: Duration = Duration::from_millis(2);

/// The clock is read once for this many uncompressed batches of at most this size.
const UNTIMED_COUNT_MAX: usize = 32;
const UNTIMED_SIZE_MAX: usize = 16 << 10;

/// The most record errors that a response lists for one batch.
const RECORD_ERRORS_MAX: usize = 1000;

const ACKS_NONE: i16 = 0;
const ACKS_ALL: i16 = -1;

/// The parts of the response besides the entries.
struct Response {
    acks: i16,
    topics: Vec<ProduceTopic>,
    rejections: Rejections,
}

/// The details of the batches that the connection's shard has rejected, by entry index.
#[derive(Default)]
struct Rejections {
    record_errors: BTreeMap<usize, Vec<BatchIndexAndErrorMessage>>,
    /// In Kafka the leader rejects these batches, so their results have the log start offset.
    by_leader: Vec<usize>,
    /// A transactional batch was rejected before its validation.
    has_transactional: bool,
}

/// Returns once the batches have been sent to the owners of their partitions. The connection's next
/// request waits until then.
pub(super) async fn handle(call: Call, mut body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request_size = body.size();
    call.node.shard.produce_request_received(request_size);
    let batches = body.take_batches();
    let request = body.parse_produce();
    call.lap(Stage::Decode);
    let request = request.map_err(|error| malformed(&call.header, error))?;
    let (mut entries, rejections) = validate_all(&call, &request, batches).await;
    let transaction = transaction_of(&call, &request, &entries, rejections.has_transactional);
    let mut response = Response {
        acks: request.acks,
        topics: request.topics,
        rejections,
    };
    match transaction {
        Ok(transaction) => {
            let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
            let entries = ProduceEntries {
                entries,
                frame_size: request.bytes.len(),
                frame: request.bytes,
            };
            Ok(send(
                call,
                entries,
                request_size,
                transaction,
                timeout,
                response,
            ))
        }
        Err((error, message)) => {
            let result = ProduceResult::failed(error, Some(message.to_owned()));
            for entry in &mut entries {
                entry.state = EntryState::Complete(result.clone());
            }
            response.rejections = Rejections::default();
            Ok(Box::pin(async move { response.encode(&call, &entries) }))
        }
    }
}

/// Returns an entry for each partition of the request, with a valid batch or an error. `batches`
/// has the records of the first partitions, if they were received into buffers of their own.
async fn validate_all(
    call: &Call,
    request: &ProduceBody,
    batches: Vec<Bytes>,
) -> (Vec<ProduceEntry>, Rejections) {
    let mut batches = batches.into_iter().map(BatchLocation::Own);
    let mut entries = Vec::with_capacity(request.partitions.len());
    let mut rejections = Rejections::default();
    let (reactor, frame) = (&call.node.reactor, &request.bytes);
    let mut began = reactor.recent();
    for topic in &request.topics {
        let view = find_topic(call, topic);
        let topic_id = view.as_ref().map_or(topic.topic_id, |it| it.topic_id);
        for data in &request.partitions[topic.partitions.clone()] {
            let index = entries.len();
            assert!(batches.len() == 0 || data.records.is_empty());
            let sent = batches
                .next()
                .unwrap_or_else(|| BatchLocation::Frame(data.records.clone()));
            let state = match check_partition(&view, data.index, request.acks) {
                Ok(view) => match validate_here(call, view, frame, &sent) {
                    Ok(batch) => EntryState::Valid(batch),
                    Err(error) => {
                        // Boxed, to keep the future of every request small.
                        let again = validate_again(call, view, sent.slice(frame), error);
                        match Box::pin(again).await {
                            Ok(batch) => EntryState::Valid(ProduceBatch::of(&batch, &sent, frame)),
                            Err(faults) => rejections.add_invalid(index, faults),
                        }
                    }
                },
                Err(error) => rejections.add_unvalidated(sent.bytes(frame), error),
            };
            let is_timed = index % UNTIMED_COUNT_MAX == UNTIMED_COUNT_MAX - 1
                || !matches!(&state, EntryState::Valid(batch) if is_quick(&batch.header));
            let partition = TopicIdPartition {
                topic_id,
                partition: data.index,
            };
            if let EntryState::Complete(rejected) = &state {
                let shard = &call.node.shard;
                let records = sent.bytes(frame);
                shard.add_rejected_batch(partition, &topic.name, records, rejected.error);
            }
            entries.push(ProduceEntry::new(partition, state));
            if is_timed && reactor.now().since(began) > VALIDATION_TIME_MAX {
                reactor.yield_now().await;
                began = reactor.now();
            }
        }
    }
    assert_eq!(batches.len(), 0, "each batch has a partition");
    (entries, rejections)
}

fn is_quick(header: &BatchHeader) -> bool {
    header.size_in_bytes() <= UNTIMED_SIZE_MAX && matches!(header.codec(), Ok(Codec::None))
}

/// Enqueues the batches to their owners, in the order of the connection's requests.
fn send(
    call: Call,
    request: ProduceEntries,
    request_size: usize,
    transaction: Option<Transaction>,
    timeout: Duration,
    response: Response,
) -> ReplyFuture {
    let valid = request.entries.iter().filter(|it| it.batch().is_some());
    let partitions = valid.map(|it| it.partition);
    call.set_subject(partitions.clone().next(), partitions.clone().count());
    call.lap(Stage::Validate);
    let (shard, clock) = (&call.node.shard, call.clock.get());
    // Without a response there is no timeout, and only the request memory holds the client back.
    let is_in_window = response.acks != ACKS_NONE;
    if is_in_window {
        let (now, time_max) = (
            call.node.reactor.recent(),
            timeout.min(shard.replica_lag_time_max()),
        );
        call.session
            .produce_window
            .borrow_mut()
            .admit(now, request_size, time_max);
    }
    let has_several_directories = call.node.config.log_dirs.len() > 1;
    let partitions = has_several_directories.then(|| partitions.collect());
    let sent_at = clock.last_lap_at();
    let produced = shard.produce_in(transaction, request, response.acks, timeout, clock);
    Box::pin(async move {
        let produced = match partitions {
            None => produced.await,
            Some(partitions) => {
                future::or(produced, Box::pin(watch_disks(&call, partitions, sent_at))).await
            }
        };
        let mut produced = produced.ok_or(CloseReason::Stopping)?;
        if is_in_window {
            let is_acknowledged = produced.entries.iter().any(|it| it.success().is_some());
            let mut window = call.session.produce_window.borrow_mut();
            window.complete(call.node.reactor.recent(), is_acknowledged);
        }
        call.clock.set(produced.clock);
        add_log_start_offsets(&call, &response.rejections.by_leader, &mut produced.entries).await?;
        response.encode(&call, &produced.entries)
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

fn find_topic(call: &Call, topic: &ProduceTopic) -> Result<TopicView, KafkaErrorCode> {
    let shard = &call.node.shard;
    if call.header.api_version >= ProduceBody::TOPIC_ID_VERSION_MIN {
        let view = shard
            .topic(topic.topic_id)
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

fn check_partition(
    topic: &Result<TopicView, KafkaErrorCode>,
    partition: PartitionIndex,
    acks: i16,
) -> Result<&TopicView, KafkaErrorCode> {
    let view = topic.as_ref().map_err(|error| *error)?;
    if !(ACKS_ALL..=1).contains(&acks) {
        Err(KafkaErrorCode::INVALID_REQUIRED_ACKS)
    } else if !view.has_partition(partition) {
        Err(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    } else {
        Ok(view)
    }
}

/// Asks the leaders for the log start offsets of the rejected entries at `indexes`.
async fn add_log_start_offsets(
    call: &Call,
    indexes: &[usize],
    entries: &mut [ProduceEntry],
) -> Result<(), CloseReason> {
    if indexes.is_empty() {
        return Ok(());
    }
    let asked = indexes.iter().map(|&index| ListOffsetsItem {
        partition: entries[index].partition,
        current_leader_epoch: -1,
        spec: OffsetSpec::Earliest,
        isolation: Isolation::LogEnd,
        timeout: None,
    });
    let listed = call.node.shard.list_offsets(asked.collect()).await;
    let listed = listed.ok_or(CloseReason::Stopping)?;
    for (&index, listed) in indexes.iter().zip(listed) {
        let mut result = entries[index].result();
        result.log_start_offset = listed.offset;
        entries[index].state = EntryState::Complete(result);
    }
    Ok(())
}

/// Why a batch is not stored, and the records that are at fault.
type Faults = (BatchError, Vec<BatchError>);

fn limits_of(call: &Call, view: &TopicView) -> ProduceLimits {
    let now = call.node.reactor.recent_wall_clock();
    view.produce_limits(call.header.api_version, now)
}

/// Validates a batch on the shard's event loop. An error needs [`validate_again`].
fn validate_here(
    call: &Call,
    view: &TopicView,
    frame: &Bytes,
    sent: &BatchLocation,
) -> Result<ProduceBatch, BatchError> {
    let (shard, mut limits) = (&call.node.shard, limits_of(call, view));
    limits.decompressed_size_max = limits.decompressed_size_max.min(UNPACKED_HERE_SIZE_MAX);
    let size_max = || view.decompressed_record_size_max();
    let records = sent.bytes(frame);
    match shard.with_decompressor(|it| validate_in_place(records, &limits, &size_max, it))? {
        Validation::Unchanged { header, .. } => Ok(ProduceBatch {
            header,
            location: sent.clone(),
        }),
        Validation::Rewritten(batch) => Ok(ProduceBatch::of(&batch, sent, frame)),
    }
}

/// Repeats a failed validation outside the event loop, if the batch was too large to decompress
/// there or the response must list its invalid records.
async fn validate_again(
    call: &Call,
    view: &TopicView,
    records: Bytes,
    error: BatchError,
) -> Result<ValidatedBatch, Faults> {
    match error {
        BatchError::DecompressedTooLarge(_)
        | BatchError::MissingKey(_)
        | BatchError::Timestamp { .. } => {}
        _ => return Err((error, Vec::new())),
    }
    let limits = limits_of(call, view);
    let size_max = view.decompressed_record_size_max();
    let _turn = call.node.unpacking.acquire(1).await;
    let validating = move || validate(&records, &limits, size_max, &mut Decompressor::new());
    call.node.reactor.beside(validating).await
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

impl Rejections {
    #[cold]
    fn add_unvalidated(&mut self, records: &[u8], error: KafkaErrorCode) -> EntryState {
        self.has_transactional |= BatchHeader::parse(records).is_ok_and(|it| it.is_transactional());
        EntryState::Complete(ProduceResult::failed(error, None))
    }

    /// Like Kafka's `RecordValidationException`, lists each invalid record, and uses
    /// INVALID_TIMESTAMP if any of them has an invalid timestamp.
    #[cold]
    fn add_invalid(&mut self, index: usize, (error, faults): Faults) -> EntryState {
        let is_of_time =
            |fault: &BatchError| fault.kafka_code() == KafkaErrorCode::INVALID_TIMESTAMP;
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
        self.record_errors.insert(index, record_errors.collect());
        self.by_leader.extend(error.is_of_leader().then_some(index));
        let result = ProduceResult::failed(worst.kafka_code(), Some(error.to_string()));
        EntryState::Complete(result)
    }
}

impl Response {
    fn encode(self, call: &Call, entries: &[ProduceEntry]) -> Result<ResponseParts, CloseReason> {
        if self.acks == ACKS_NONE {
            return close_on_error(call, entries);
        }
        let (mut record_errors, mut hints) =
            (self.rejections.record_errors, LeaderHints::default());
        let mut entries = entries.iter().enumerate();
        let writer = ProduceResponseWriter::new(&call.header, &self.topics, |writer| {
            let (index, entry) = entries.next().expect("each partition has an entry");
            let Some(result) = entry.success() else {
                let mut failed = failed_partition(call, entry, &mut hints);
                failed.record_errors = record_errors.remove(&index).unwrap_or_default();
                return writer.put_failed(&failed);
            };
            writer.put_appended(AppendedPartition {
                index: entry.partition.partition,
                base_offset: result.base_offset,
                log_append_time: result.log_append_time,
                log_start_offset: result.log_start_offset,
            });
            Ok(())
        })?;
        let endpoints = Vec::from_iter(hints.endpoints(call).into_iter().map(|broker| {
            NodeEndpoint::default()
                .with_node_id(broker.id)
                .with_host(broker.host)
                .with_port(broker.port)
                .with_rack(broker.rack)
        }));
        let frame = writer.finish(throttle_time_ms(call.quota.throttle_time), &endpoints)?;
        Ok(frame.into())
    }
}

/// Ends a request with `acks=0`.
fn close_on_error(call: &Call, entries: &[ProduceEntry]) -> Result<ResponseParts, CloseReason> {
    let mut first_error = None;
    for entry in entries.iter().filter(|it| it.success().is_none()) {
        first_error.get_or_insert(count_failure(call, entry).error.code());
    }
    let describe = |code| format!("{} ({code})", error_name(code));
    match first_error {
        Some(code) => Err(CloseReason::UnacknowledgedProduce(describe(code))),
        None => Ok(ResponseParts::default()),
    }
}

/// Counts the error of a failed entry, and returns its result for the request's version.
fn count_failure(call: &Call, entry: &ProduceEntry) -> ProduceResult {
    let mut result = entry.result();
    if let EntryState::NotEnlisted(error) = entry.state {
        report(&mut result, error, call.header.api_version);
    }
    if let Some(sequences) = entry.sequences {
        let mut failed = call.session.failed_batches.borrow_mut();
        failed.review(entry.partition, sequences, &mut result);
    }
    call.count_error(result.error);
    result
}

/// Returns the response for a failed entry. It names the leader if that is another broker.
#[cold]
fn failed_partition(
    call: &Call,
    entry: &ProduceEntry,
    hints: &mut LeaderHints,
) -> PartitionProduceResponse {
    let (result, partition) = (count_failure(call, entry), entry.partition);
    let mut response = PartitionProduceResponse::default()
        .with_index(partition.partition)
        .with_error_code(result.error.code())
        .with_base_offset(result.base_offset)
        .with_log_append_time_ms(result.log_append_time)
        .with_log_start_offset(result.log_start_offset)
        .with_error_message(result.error_message.map(StrBytes::from_string));
    if result.error == KafkaErrorCode::NOT_LEADER_OR_FOLLOWER
        && call.header.api_version >= ProduceResponseWriter::CURRENT_LEADER_VERSION_MIN
        && let Some((leader, epoch)) = hints.other_leader_of(call, partition)
    {
        response.current_leader = LeaderIdAndEpoch::default()
            .with_leader_id(leader)
            .with_leader_epoch(epoch);
    }
    response
}
