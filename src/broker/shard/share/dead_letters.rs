//! Writes Archiving records to their group's dead-letter topic (KIP-1191).
//!
//! **Invariant:** while the group has a dead-letter topic, a record is archived only after that
//! topic has acknowledged it with `acks=all`. A failure in between repeats the dead letter.
//!
//! Only a fault of the whole topic holds up the queue. A record that is too large or corrupt gets a
//! smaller [`Form`] of dead letter.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_client::client::Connection;
use ringlog_config::DeadLetterTopic;
use ringlog_controller::{CreateTopics, NewTopic};
use ringlog_io::{Reactor, Semaphore};
use ringlog_protocol::batch::{Decompressor, ProduceLimits, ValidatedBatch, validate_within};
use ringlog_protocol::messages::ProduceRequest;
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::metrics::{Counter, StageClock};
use ringlog_protocol::to_uuid;
use ringlog_protocol::types::{
    KafkaErrorCode, Monotonic, NodeId, Offset, PartitionIndex, TopicIdPartition,
};
use ringlog_state::share_partition::DeadRange;
use ringlog_storage::log::ReadRequest;

use super::dead_letter_batch::{Context, Form, Originals, build};
use super::registry::{Hosted, HostedState, Shares, lead};
use super::scrape::REFRESH_AGE;
use super::{persist, read};
use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::hanging_disk::HANGS_AFTER;
use crate::shard::kernel::links::{LinkCall, Links};
use crate::shard::kernel::metadata::state::TopicView;
use crate::shard::kernel::replicas::produce_entry::ProduceEntries;

/// The batches that a shard builds or writes at a time.
const WRITES_MAX: usize = 8;

/// The ranges that one batch is built from.
const RANGES_MAX: usize = 1000;

/// Bytes that are read for one batch. The first source batch may exceed it.
const READ_SIZE: usize = 256 << 10;

/// More than the bytes of a Produce request beside its batch.
const REQUEST_OVERHEAD: usize = 256;

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

const PRODUCE_KEY: i16 = 0;
const PRODUCE_VERSION: i16 = 13;
const ACKS_ALL: i16 = -1;

const TOPIC_SWITCH: &str = "errors.deadletterqueue.group.enable";
const NAME_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";

/// Why no dead letter can be written now. "It" is the dead-letter topic.
#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("the broker is stopping")]
    Stopping,
    #[error("its name must start with `{0}` ({NAME_PREFIX})")]
    WrongPrefix(String),
    #[error("it cannot be created: {0}")]
    NotCreated(String),
    #[error("it does not exist; create it with {TOPIC_SWITCH}=true")]
    Missing,
    #[error("set {TOPIC_SWITCH}=true on it")]
    NotEnabled,
    #[error("it rejects even the context headers ({0}); raise max.message.bytes")]
    HeadersRejected(String),
    #[error("partition {0} has no leader")]
    NoLeader(PartitionIndex),
    #[error("its leader, broker {0}, does not respond")]
    NoResponse(NodeId),
    #[error("its leader returned {0}")]
    Response(KafkaErrorCode),
    #[error("the source topic has been deleted")]
    SourceDeleted,
    #[error("offset {0} of the source partition is not readable yet")]
    NotReadableYet(Offset),
    #[error("cannot read offset {0}: {1}")]
    Read(Offset, KafkaErrorCode),
}

/// What the share partitions of a shard share.
pub(super) struct DeadLetters {
    links: Links<ProduceCall>,
    writes: Semaphore,
    /// Limits the shard to one decompressed source batch.
    building: Semaphore,
}

impl DeadLetters {
    pub(super) fn new() -> DeadLetters {
        DeadLetters {
            links: Links::default(),
            writes: Semaphore::new(WRITES_MAX),
            building: Semaphore::new(1),
        }
    }

    pub(super) fn stop(&self) {
        self.links.stop();
    }
}

/// The dead-letter task of one share partition.
#[derive(Default)]
pub(super) struct WriterState {
    pub(super) is_running: bool,
    retry_at: Monotonic,
    warn_at: Monotonic,
    warn_of_omission_at: Monotonic,
}

/// Returns the records to write next, if there are any and no pause applies.
fn due(state: &HostedState, now: Monotonic) -> Option<Vec<DeadRange>> {
    let machine = state
        .machine
        .as_ref()
        .filter(|_| now >= state.dead_letter_writer.retry_at)?;
    let ranges: Vec<_> = machine.dead_ranges().take(RANGES_MAX).collect();
    (!ranges.is_empty()).then_some(ranges)
}

/// Starts the share partition's dead-letter task if it has work.
pub(super) fn resume(core: &Rc<Core>, hosted: &Rc<Hosted>) {
    let now = core.reactor().recent();
    if hosted.with(|state| state.dead_letter_writer.is_running || due(state, now).is_none()) {
        return;
    }
    hosted.with(|state| state.dead_letter_writer.is_running = true);
    let shard = Shard {
        core: Rc::clone(core),
    };
    core.reactor().spawn(run(shard, Rc::clone(hosted))).detach();
}

async fn run(shard: Shard, hosted: Rc<Hosted>) {
    let core = &shard.core;
    while let Some(ranges) = hosted.with(|state| due(state, core.reactor().now())) {
        let topic = DeadLetterTopic::of_group(core.image().group_config(&hosted.key.group_id));
        match topic {
            Some(topic) => match write(&shard, &hosted, &topic, ranges.clone()).await {
                Ok(end_offset) => archive(&hosted, &ranges, Some(end_offset)),
                Err(reason) => pause(core, &hosted, &topic, &reason.to_string()),
            },
            None => archive(&hosted, &ranges, None),
        }
        persist::resume(core, &hosted);
        hosted.wake_next(core);
    }
    hosted.with(|state| state.dead_letter_writer.is_running = false);
}

/// Archives the records below `written_end`, or all if the group no longer has a dead-letter topic.
fn archive(hosted: &Hosted, ranges: &[DeadRange], written_end: Option<Offset>) {
    hosted.with(|state| {
        let Some(machine) = &mut state.machine else {
            return;
        };
        for DeadRange { offsets, .. } in ranges {
            let end = offsets.end.min(written_end.unwrap_or(Offset::MAX));
            let count = machine.archive(offsets.start..end);
            machine.counts.dead_lettered += written_end.map_or(0, |_| count);
        }
    });
}

fn pause(core: &Core, hosted: &Hosted, topic: &DeadLetterTopic, reason: &str) {
    let now = core.reactor().now();
    hosted.with(|state| {
        // The retries end if the group has been reset or deleted.
        state.wants_read |= now.since(state.read_at) > REFRESH_AGE;
        let writer = &mut state.dead_letter_writer;
        writer.retry_at = now + RETRY_INTERVAL;
        if now >= writer.warn_at && !state.is_unloaded {
            writer.warn_at = now + WARNING_INTERVAL;
            logging::warn!(share_partition = ?hosted.key.to_string(), topic = ?topic.name, reason,
                "cannot write to the dead-letter topic; the records stay in the queue");
        }
    });
}

/// Writes one batch, and returns the offset below which it has every record of `ranges`.
async fn write(
    shard: &Shard,
    hosted: &Hosted,
    topic: &DeadLetterTopic,
    ranges: Vec<DeadRange>,
) -> Result<Offset, WriteError> {
    let (core, source) = (&shard.core, hosted.key.partition);
    let _permit = Shares::of(core).dead_letters.writes.acquire(1).await;
    let view = find_or_create(shard, &topic.name).await?;
    let offset = ranges[0].offsets.start;
    let originals = if topic.copies_records {
        read_originals(core, source, offset).await?
    } else {
        Some(no_originals(Offset::MAX))
    };
    let mut form = originals.as_ref().map_or(Form::Unreadable, |_| Form::Batch);
    let mut limits = view.produce_limits(PRODUCE_VERSION, core.reactor().wall_clock());
    // Another broker would close the connection of a larger request.
    let request_size_max = core
        .config()
        .socket_request_max_bytes
        .saturating_sub(REQUEST_OVERHEAD);
    limits.max_message_bytes = limits.max_message_bytes.min(request_size_max);
    let name = shard.with_topic_name(source.topic_id, str::to_owned);
    let job = Arc::new(Job {
        context: Context {
            group_id: hosted.key.group_id.as_str().to_owned(),
            topic: name.ok_or(WriteError::SourceDeleted)?,
            partition: source.partition,
            now: limits.now,
            size_max: limits.max_message_bytes,
            is_compacted: limits.is_compacted,
        },
        ranges,
        originals: originals.unwrap_or_else(|| no_originals(Offset::MAX)),
        limits,
        record_size_max: view.decompressed_record_size_max(),
        target: TopicIdPartition {
            topic_id: view.topic_id,
            partition: source.partition % view.partition_count.max(1),
        },
    });
    loop {
        form = match write_as(shard, Arc::clone(&job), form).await {
            Ok(end_offset) => {
                if let Some(omission) = form.omission() {
                    report_omission(core, hosted, offset, omission);
                }
                return Ok(end_offset);
            }
            // The corrupt batch may be that of a later record.
            Err(Failure::Corrupt) if form == Form::Batch => Form::Alone,
            Err(Failure::Corrupt) => Form::Unreadable,
            Err(Failure::Rejected(reason)) => {
                form.smaller().ok_or(WriteError::HeadersRejected(reason))?
            }
            Err(Failure::Unavailable(reason)) => return Err(reason),
        };
    }
}

/// The input of one batch of dead letters.
struct Job {
    context: Context,
    ranges: Vec<DeadRange>,
    originals: Originals,
    limits: ProduceLimits,
    /// The dead-letter topic's `max.decompressed.message.bytes`.
    record_size_max: usize,
    target: TopicIdPartition,
}

enum Failure {
    /// A source batch cannot be decoded.
    Corrupt,
    /// The topic will never accept this batch.
    Rejected(String),
    /// The topic accepts no batch now.
    Unavailable(WriteError),
}

async fn write_as(shard: &Shard, job: Arc<Job>, form: Form) -> Result<Offset, Failure> {
    let (core, partition) = (&shard.core, job.target);
    let building = Shares::of(core).dead_letters.building.acquire(1).await;
    let built = core.reactor().beside(move || {
        let built = build(&job.context, &job.ranges, &job.originals, form);
        let (records, end_offset) = built.map_err(|_| Failure::Corrupt)?;
        let size_max = || job.record_size_max;
        let batch = validate_within(&records, &job.limits, &size_max, &mut Decompressor::new());
        let batch = batch.map_err(|error| Failure::Rejected(error.to_string()))?;
        Ok((records, batch, end_offset))
    });
    let (records, batch, end_offset) = built.await?;
    drop(building);
    let produced = produce(shard, ProduceCall { partition, records }, batch).await;
    let code = KafkaErrorCode::from_code(produced.map_err(Failure::Unavailable)?);
    let reason = || WriteError::Response(code).to_string();
    match code {
        KafkaErrorCode::NONE => Ok(end_offset),
        // The leader's static defaults may be lower than this broker's.
        KafkaErrorCode::MESSAGE_TOO_LARGE => Err(Failure::Rejected(reason())),
        KafkaErrorCode::INVALID_RECORD if form == Form::Compressed => {
            Err(Failure::Rejected(reason()))
        }
        _ => Err(Failure::Unavailable(WriteError::Response(code))),
    }
}

fn report_omission(core: &Core, hosted: &Hosted, offset: Offset, reason: &str) {
    core.metrics()
        .count_one(Counter::ShareDeadLettersIncomplete);
    let now = core.reactor().now();
    hosted.with(|state| {
        let warn_at = &mut state.dead_letter_writer.warn_of_omission_at;
        if now >= *warn_at {
            *warn_at = now + WARNING_INTERVAL;
            logging::warn!(share_partition = ?hosted.key.to_string(), offset, reason,
                "wrote a dead letter without its record's value; look for the record in the source \
                 topic, and check the dead-letter topic's max.message.bytes");
        }
    });
}

/// Returns the topic if the operator allows dead letters in it. No ACL applies to the write itself.
async fn find_or_create(shard: &Shard, name: &str) -> Result<TopicView, WriteError> {
    let broker = shard.core.dynamic();
    let prefix = broker.settings().text(NAME_PREFIX);
    if !name.starts_with(prefix) {
        return Err(WriteError::WrongPrefix(prefix.to_owned()));
    }
    if shard.topic_by_name(name).is_none() && broker.settings().boolean(AUTO_CREATE) {
        let mut topic = NewTopic::with_defaults(name, shard.new_topic_id());
        for (key, value) in [
            (TOPIC_SWITCH, "true"),
            ("message.timestamp.type", "CreateTime"),
        ] {
            topic.configs.push((key.to_owned(), Some(value.to_owned())));
        }
        let request = CreateTopics {
            topics: vec![topic],
            validate_only: false,
        };
        let reason = match shard
            .create_topics(request)
            .await
            .ok_or(WriteError::Stopping)?
        {
            Ok(mut results) => results.pop().and_then(|it| it.message),
            Err(error) => Some(error.to_string()),
        };
        if let Some(reason) = reason.filter(|_| shard.topic_by_name(name).is_none()) {
            return Err(WriteError::NotCreated(reason));
        }
    }
    let view = shard.topic_by_name(name).ok_or(WriteError::Missing)?;
    if !shard.accepts_dead_letters(name) {
        return Err(WriteError::NotEnabled);
    }
    Ok(view)
}

impl Shard {
    /// Returns whether a topic exists and is enabled for dead letters.
    pub(crate) fn accepts_dead_letters(&self, name: &str) -> bool {
        let settings = self
            .topic_by_name(name)
            .and_then(|it| self.core.topic_config(it.topic_id));
        settings.is_some_and(|it| it.accepts_dead_letters)
    }
}

fn no_originals(end_offset: Offset) -> Originals {
    Originals {
        batches: Bytes::new(),
        end_offset,
    }
}

/// Returns originals that end after `offset`, or `None` if its batch is corrupt.
async fn read_originals(
    core: &Rc<Core>,
    source: TopicIdPartition,
    offset: Offset,
) -> Result<Option<Originals>, WriteError> {
    let (replica, _) = lead(core, source).map_err(|error| WriteError::Read(offset, error))?;
    let log = replica.log();
    let log_start_offset = replica.known_start();
    if offset < log_start_offset {
        return Ok(Some(no_originals(log_start_offset)));
    }
    let request = ReadRequest {
        offset,
        size_max: READ_SIZE,
        end_bound: replica.high_watermark(),
    };
    if offset >= request.end_bound || !log.may_read_cold(HANGS_AFTER) {
        return Err(WriteError::NotReadableYet(offset));
    }
    match read::read(core, source, log, request, false).await {
        Ok(Some(found)) if found.next_offset > offset => Ok(Some(Originals {
            batches: found.chunks[0].clone(),
            end_offset: found.next_offset,
        })),
        Err(KafkaErrorCode::CORRUPT_MESSAGE) => Ok(None),
        Err(error) => Err(WriteError::Read(offset, error)),
        _ => Err(WriteError::NotReadableYet(offset)),
    }
}

/// Appends a batch on this broker or another, and returns the error code.
async fn produce(
    shard: &Shard,
    call: ProduceCall,
    batch: ValidatedBatch,
) -> Result<i16, WriteError> {
    let (core, partition) = (&shard.core, call.partition);
    match shard.leader_of(partition) {
        Some((node, _)) if node == core.config().node_id => {
            let entries = ProduceEntries::of_batch(partition, &batch, call.records.len());
            let clock = StageClock::start(PRODUCE_KEY, core.reactor().now());
            let produced = shard.produce_in(None, entries, ACKS_ALL, WRITE_TIMEOUT, clock);
            let entries = produced.await.ok_or(WriteError::Stopping)?.entries;
            Ok(entries[0].result().error.code())
        }
        Some((node @ 0.., _)) if core.is_cluster() => {
            let code = Shares::of(core)
                .dead_letters
                .links
                .call(core, node, call)
                .await;
            code.ok_or(WriteError::NoResponse(node))
        }
        _ => Err(WriteError::NoLeader(partition.partition)),
    }
}

struct ProduceCall {
    partition: TopicIdPartition,
    records: Bytes,
}

impl LinkCall for ProduceCall {
    type Outcome = i16;

    /// Pipelines a request for each call, because several may concern the same partition.
    async fn exchange(
        reactor: &Reactor,
        connection: &Connection,
        calls: Vec<Self>,
    ) -> Result<Vec<i16>, BrokerCallError> {
        let mut tasks = Vec::with_capacity(calls.len());
        for ProduceCall { partition, records } in calls {
            let data = PartitionProduceData::default()
                .with_index(partition.partition)
                .with_records(Some(records));
            let topic = TopicProduceData::default()
                .with_topic_id(to_uuid(partition.topic_id))
                .with_partition_data(vec![data]);
            let request = ProduceRequest::default()
                .with_acks(ACKS_ALL)
                .with_timeout_ms(WRITE_TIMEOUT.as_millis() as i32)
                .with_topic_data(vec![topic]);
            let connection = connection.clone();
            tasks.push(reactor.spawn(async move {
                connection
                    .call_within(PRODUCE_VERSION, &request, 2 * WRITE_TIMEOUT)
                    .await
            }));
        }
        let mut codes = Vec::with_capacity(tasks.len());
        for task in tasks {
            let response = task.await?;
            let topic = response.responses.first();
            let result = topic.and_then(|it| it.partition_responses.first());
            codes.push(result.ok_or(BrokerCallError::MissingPartition)?.error_code);
        }
        Ok(codes)
    }
}
