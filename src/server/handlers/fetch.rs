//! Fetch (1), versions 4-18: reads records from many partitions, with long polling.
//!
//! Each owner shard reads its own partitions, and the connection's shard combines the results. If
//! they total less than `min_bytes`, each owner sets a one-shot watch, reads again, and wakes the
//! connection's shard when a partition has more records. The first batch is returned even if it
//! exceeds every size limit (KIP-74). From v13, topics are identified by ID.
//!
//! A fetch returns early, with the records available, when:
//!
//! - the broker shuts down;
//! - other connections are waiting for memory that this connection's requests hold;
//! - an owner shard reports an error for one of its partitions; or
//! - a log has more records than the response can hold, so waiting would add nothing. Kafka's
//!   `DelayedFetch` likewise responds at once to a consumer that lags by a segment or more.
//!
//! As in Kafka, an unknown topic or partition does not end the wait for the others. Otherwise a
//! client whose session still lists a deleted topic would never wait. Reads from a hung disk time
//! out after ten seconds, and the response then contains only the other partitions' records.
//!
//! In an incremental fetch session (KIP-227, `src/fetch_session/`), requests and responses list
//! only what has changed. If there is not enough memory for all of a session's partitions, the
//! broker closes the session; the client's next request is a full fetch, which waits for memory.
//!
//! A negative size limit returns INVALID_REQUEST for the partitions that it applies to, and an
//! unknown isolation level for all partitions. A negative leader epoch matches any epoch.
//!
//! Followers replicate with v15 or later, which carries their broker epoch. From v11, consumers may
//! read from an in-sync follower, and the leader names one in their rack (KIP-392).
//!
//! A `read_committed` consumer gets records below the last stable offset, and the aborted
//! transactions that overlap them. Only those records count towards `min_bytes`.
//!
//! Under a `consumer_byte_rate` quota, a response holds at most one quota window of records, or one
//! batch. A full fetch from a client that already exceeds its quota gets an empty response.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_lite::future;

use super::topology::LeaderHints;
use crate::fetch_session::{FetchContext, PartitionAnswer};
use crate::io::Permit;
use crate::log::COLD_READ_SIZE;
use crate::metrics::{RequestStage, ShardCounter};
use crate::partition::Isolation;
use crate::protocol::messages::FetchRequest;
use crate::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use crate::protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use crate::protocol::{
    CheckedBody, FetchResponseBody, FetchTopicParts, FetchedPartition, from_uuid,
};
use crate::purgatory::{DelayedFetch, FetchStep};
use crate::server::answer::{Answer, WINDOW_SIZE_MAX, grant};
use crate::server::authorization::{AclOperation, Resource};
use crate::server::dispatch::{Call, CloseReason, ReplyFuture};
use crate::server::quotas::throttle_time_ms;
use crate::shard::{
    DeferredRecords, DiskPath, FetchQuery, FetchReader, FetchWait, PartitionQuery, PartitionRead,
    TopicView,
};
use crate::types::{KafkaErrorCode, ShardId, TopicIdPartition};

/// From this version on topics are named by id.
const TOPIC_ID_VERSION_MIN: i16 = 13;

/// The first version in which a consumer can read from a follower.
const FOLLOWER_READ_VERSION_MIN: i16 = 11;

/// From this version on an error that another leader may cure names that leader (KIP-951).
const CURRENT_LEADER_VERSION_MIN: i16 = 16;

/// Below this version a client does not know KAFKA_STORAGE_ERROR, and must not give up.
const STORAGE_ERROR_VERSION_MIN: i16 = 6;

/// `isolation_level` of a reader that wants all records.
const READ_UNCOMMITTED: i8 = 0;

/// `isolation_level` of a reader that wants the aborted transactions.
const READ_COMMITTED: i8 = 1;

/// The client does not know the leader epoch.
const NO_LEADER_EPOCH: i32 = -1;

/// The answer's session id that tells a client to go on with full requests.
const NO_SESSION: i32 = 0;

/// No preferred read replica.
const NO_REPLICA: i32 = -1;

/// Bytes of records that an answer holds when it is read: up to [`WINDOW_SIZE_MAX`] of them from
/// memory, the others from disk, in enough reads at a time to keep a disk busy, and at least
/// [`HELD_OF_OWNER_MIN`] of each owner. Partitions on disk beyond that come with a later answer.
const HELD_SIZE_MAX: usize = 4 << 20;

/// Further bytes from the tail cache that a response holds while more than half of the budget for
/// responses stays free. It then needs no more messages to the owners while it is sent.
const EXTRA_HELD_SIZE_MAX: usize = 16 << 20;

/// One batch of the usual largest size.
const HELD_OF_OWNER_MIN: usize = COLD_READ_SIZE + (64 << 10);

/// The longest wait that is granted, whatever a client asks for.
const WAIT_TIME_MAX: Duration = Duration::from_secs(600);

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let mut request: FetchRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let version = call.header.api_version;
        let context = match call
            .node
            .shard
            .begin_fetch_request(version, &mut request)
            .await
        {
            Ok(context) => context,
            Err(error) => return session_error(&call, error, NO_SESSION),
        };
        if let FetchContext::Incremental(fetch) = &context {
            let partitions = request.topics.iter().map(|topic| topic.partitions.len());
            if !call.has_room_for(partitions.sum(), size_of::<FetchPartition>()) {
                call.node.shard.evict_fetch_session(fetch.session_id());
                return session_error(
                    &call,
                    KafkaErrorCode::FETCH_SESSION_ID_NOT_FOUND,
                    NO_SESSION,
                );
            }
        } else if !call.quota.throttle_time.is_zero() {
            // Otherwise a client could evade its pause by reconnecting.
            return session_error(&call, KafkaErrorCode::NONE, NO_SESSION);
        }
        let reading = read_enough(&call, &request).await?;
        answer(&call, request, reading, &context)
    }))
}

/// An answer without partitions.
fn session_error(
    call: &Call,
    error: KafkaErrorCode,
    session_id: i32,
) -> Result<Answer, CloseReason> {
    call.count_error(error);
    let mut parts = response(error, session_id, Vec::new());
    parts.throttle_time_ms = throttle_time_ms(call.quota.throttle_time);
    let frame = parts.encode_for(&call.header)?;
    Ok(Answer::with_deferred(frame, [], None))
}

/// The partitions of a request, what was read of them, and who owns which.
struct Reading {
    reader: FetchReader,
    reads: Vec<PartitionRead>,
    by_owner: BTreeMap<ShardId, Vec<(usize, PartitionQuery)>>,
    size_max: usize,
    /// A partition is malformed, or unknown to this broker but not to its follower, so the response
    /// does not wait.
    is_urgent: bool,
    /// For the records that the outcomes hold.
    memory: Option<Permit>,
}

/// Reads until there are `min_bytes`, an error, or no time left.
async fn read_enough(call: &Call, request: &FetchRequest) -> Result<Reading, CloseReason> {
    let (reactor, metrics) = (&call.node.reactor, call.node.shard.metrics());
    let deadline = reactor.now() + wait_time(request);
    let mut reading = Reading::new(call, request);
    let min_bytes = usize::try_from(request.min_bytes).unwrap_or(0);
    let min_bytes = min_bytes.min(reading.size_max);
    let owners: Vec<ShardId> = reading.by_owner.keys().copied().collect();
    let first = reading.by_owner.values().flatten().next();
    call.set_subject(first.map(|(_, it)| it.partition), reading.reads.len());
    call.lap(RequestStage::Session);
    // A reader that is behind has enough at once: nothing is watched for it.
    reading.read(call, &owners, None).await?;
    call.lap(if reading.is_cold() {
        RequestStage::ReadDisk
    } else {
        RequestStage::ReadMemory
    });
    let is_over = reactor.now() >= deadline || owners.is_empty() || reading.is_urgent;
    if reading.is_enough(min_bytes) || is_over {
        return Ok(reading);
    }
    let wait = call.node.shard.fetch_wait();
    let mut delayed = DelayedFetch::new(owners.iter().copied(), min_bytes, deadline);
    let mut step = FetchStep::Read(owners.into_iter().collect());
    let mut awaits_store = reading.awaits_store();
    loop {
        step = match step {
            FetchStep::Respond => {
                end_wait(call, awaits_store);
                return Ok(reading);
            }
            FetchStep::Read(owners) => {
                let owners: Vec<ShardId> = owners.into_iter().collect();
                reading.read(call, &owners, Some(&wait)).await?;
                if reading.awaits_store() != awaits_store {
                    end_wait(call, awaits_store);
                    awaits_store = !awaits_store;
                }
                let mut next = FetchStep::Wait;
                for owner in owners {
                    let (size, is_last) = reading.of_owner(owner);
                    next = delayed.on_read(reactor.now(), owner, size, is_last);
                }
                next
            }
            FetchStep::Wait => {
                let left = deadline.since(reactor.now());
                let told = future::or(call.node.connections.stopping(), call.charge.wanted());
                let woken = future::or(async { Some(wait.woken().await) }, async {
                    told.await;
                    None
                });
                match reactor.timeout(left, woken).await.flatten() {
                    Some(owner) => {
                        metrics.count_one(ShardCounter::FetchWakeups);
                        delayed.on_wake(reactor.now(), owner)
                    }
                    None => {
                        metrics.count_one(ShardCounter::FetchesExpired);
                        delayed.on_deadline(reactor.now().max(deadline))
                    }
                }
            }
        }
    }
}

/// Records a wait as a delay by the remote store, or as the long poll that the client asked for.
fn end_wait(call: &Call, was_for_store: bool) {
    if was_for_store {
        call.lap(RequestStage::ReadRemote);
    } else {
        call.lap(RequestStage::WaitRecords);
    }
}

fn wait_time(request: &FetchRequest) -> Duration {
    Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(WAIT_TIME_MAX)
}

impl Reading {
    fn new(call: &Call, request: &FetchRequest) -> Reading {
        let by_id = call.header.api_version >= TOPIC_ID_VERSION_MIN;
        let size_max = usize::try_from(request.max_bytes).unwrap_or(0);
        let size_max = size_max.min(call.quota.fetch_size_max.unwrap_or(usize::MAX).max(1));
        let mut reading = Reading {
            reader: reader_of(request, call.header.api_version),
            reads: Vec::new(),
            by_owner: BTreeMap::new(),
            size_max: size_max.min(call.node.config.fetch_max_bytes),
            is_urgent: false,
            memory: None,
        };
        let is_follower = reading.reader.replica.is_some();
        let replicates = is_follower && call.node.shard.is_cluster();
        for topic in &request.topics {
            let found = find_topic(call, topic, by_id, is_follower);
            for partition in &topic.partitions {
                let index = reading.reads.len();
                let view = found.as_ref().map_err(|&error| error);
                let item = view.and_then(|view| item(call, request, view, partition));
                let error = item.as_ref().err().copied();
                reading.is_urgent |= error == Some(KafkaErrorCode::INVALID_REQUEST);
                reading.is_urgent |= replicates && error.is_some();
                let unread =
                    PartitionRead::failed(error.unwrap_or(KafkaErrorCode::UNKNOWN_SERVER_ERROR));
                reading.reads.push(unread);
                if let Ok(mut item) = item {
                    if replicates {
                        item.log_start_offset = partition.log_start_offset;
                    }
                    let owner = call.node.shard.owner(item.partition);
                    reading
                        .by_owner
                        .entry(owner)
                        .or_default()
                        .push((index, item));
                }
            }
        }
        reading
    }

    /// Reads all partitions of some owners, at the same time.
    async fn read(
        &mut self,
        call: &Call,
        owners: &[ShardId],
        wait: Option<&FetchWait>,
    ) -> Result<(), CloseReason> {
        // The limits are for the whole answer.
        let owner_count = self.by_owner.len().max(1);
        let held_size_max = WINDOW_SIZE_MAX + owner_count * HELD_OF_OWNER_MIN;
        let held_size_max = held_size_max.max(HELD_SIZE_MAX);
        let budget = &call.node.response_memory;
        let spare_size = budget
            .available()
            .saturating_sub(budget.capacity() / 2 + held_size_max);
        let extra_size = spare_size.min(self.size_max).min(EXTRA_HELD_SIZE_MAX);
        let granted = grant(budget, held_size_max + extra_size);
        let taken_size_max = (granted.size / 2).min(WINDOW_SIZE_MAX) + extra_size;
        let asked: Vec<_> = owners
            .iter()
            .map(|owner| {
                let items = self.by_owner[owner]
                    .iter()
                    .map(|&(index, item)| PartitionQuery {
                        earlier_size: self.reads[index].size_in_bytes(),
                        ..item
                    });
                let query = FetchQuery {
                    items: items.collect(),
                    size_max: self.size_max / owner_count,
                    taken_size_max: taken_size_max / owner_count,
                    cold_size_max: (granted.size - taken_size_max) / owner_count,
                    reader: self.reader.clone(),
                    disk_path: match call.session.security.tls {
                        // Records are encrypted in this process, so they must pass through it.
                        Some(_) => DiskPath::Direct,
                        None => call.node.zero_copy.disk_path(owner_count),
                    },
                };
                (*owner, call.node.shard.read_partitions(*owner, query, wait))
            })
            .collect();
        for (owner, read) in asked {
            let reads = read.await.ok_or(CloseReason::Stopping)?;
            for ((index, _), read) in self.by_owner[&owner].iter().zip(reads) {
                self.reads[*index] = read;
            }
        }
        self.keep_limit();
        let taken = self.reads.iter().map(PartitionRead::taken_size).sum();
        self.memory = granted.permit;
        if let Some(memory) = &mut self.memory {
            memory.shrink_to(taken);
        }
        Ok(())
    }

    /// Each owner gives its first batch however large it is; in the answer only the first of all
    /// may go beyond the limit (KIP-74). Clients drop an answer that is much larger than what they
    /// asked for, and ask for the same again.
    fn keep_limit(&mut self) {
        let mut size = 0;
        for read in &mut self.reads {
            let more = read.size_in_bytes();
            if size > 0 && size + more > self.size_max {
                read.leave_out();
            } else {
                size += more;
            }
        }
    }

    fn is_cold(&self) -> bool {
        self.reads.iter().any(|read| read.is_from_disk)
    }

    /// Returns whether a partition has no records only because they have yet to be downloaded.
    fn awaits_store(&self) -> bool {
        let is_pending = |read: &PartitionRead| read.size_in_bytes() == 0 && !read.ends_the_wait();
        (self.reads.iter()).any(|read| read.is_remote && is_pending(read))
    }

    fn is_enough(&self, min_bytes: usize) -> bool {
        let of_owners = self.by_owner.keys().map(|&owner| self.of_owner(owner));
        let (size, ends) = of_owners.fold((0, false), |(size, ends), (more, also)| {
            (size + more, ends || also)
        });
        size >= min_bytes || ends
    }

    /// Bytes that were read of an owner's partitions, and whether the client must hear at once.
    fn of_owner(&self, owner: ShardId) -> (usize, bool) {
        let reads = || {
            self.by_owner[&owner]
                .iter()
                .map(|(index, _)| &self.reads[*index])
        };
        let size = reads().map(PartitionRead::size_in_bytes).sum();
        let ends = |read: &PartitionRead| read.ends_the_wait() || read.is_cut_short;
        (size, reads().any(ends))
    }
}

fn reader_of(request: &FetchRequest, version: i16) -> FetchReader {
    // The id is in `replica_state` from version 15 on; the field that a version lacks is -1.
    let replica_id = request.replica_id.0.max(request.replica_state.replica_id.0);
    FetchReader {
        replica: (replica_id >= 0).then_some((replica_id, request.replica_state.replica_epoch)),
        rack: (replica_id < 0 && version >= FOLLOWER_READ_VERSION_MIN)
            .then(|| request.rack_id.as_str().into()),
        isolation: match request.isolation_level {
            READ_COMMITTED => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        },
    }
}

/// A consumer needs READ on the topic; a follower needs CLUSTER_ACTION instead.
fn find_topic(
    call: &Call,
    topic: &FetchTopic,
    by_id: bool,
    is_follower: bool,
) -> Result<TopicView, KafkaErrorCode> {
    let shard = &call.node.shard;
    let denied = Err(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED);
    if is_follower && !call.is_authorized(AclOperation::ClusterAction, Resource::Cluster) {
        denied
    } else if by_id {
        let view = shard.topic(from_uuid(topic.topic_id));
        let view = view.ok_or(KafkaErrorCode::UNKNOWN_TOPIC_ID)?;
        match is_follower || call.is_authorized_on_topic_id(AclOperation::Read, view.topic_id) {
            true => Ok(view),
            false => denied,
        }
    } else if !is_follower && !call.is_authorized(AclOperation::Read, Resource::Topic(&topic.topic))
    {
        denied
    } else {
        shard
            .topic_by_name(&topic.topic)
            .ok_or(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }
}

fn item(
    call: &Call,
    request: &FetchRequest,
    view: &TopicView,
    partition: &FetchPartition,
) -> Result<PartitionQuery, KafkaErrorCode> {
    let key = TopicIdPartition {
        topic_id: view.topic_id,
        partition: partition.partition,
    };
    if !call.node.shard.has_partition(key) {
        return Err(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    let is_known = matches!(request.isolation_level, READ_UNCOMMITTED | READ_COMMITTED);
    let size_max = usize::try_from(partition.partition_max_bytes);
    let (Ok(size_max), 0.., true) = (size_max, request.max_bytes, is_known) else {
        return Err(KafkaErrorCode::INVALID_REQUEST);
    };
    Ok(PartitionQuery {
        partition: key,
        fetch_offset: partition.fetch_offset,
        current_leader_epoch: partition.current_leader_epoch.max(NO_LEADER_EPOCH),
        last_fetched_epoch: partition.last_fetched_epoch,
        log_start_offset: -1,
        size_max,
        earlier_size: 0,
    })
}

fn answer(
    call: &Call,
    request: FetchRequest,
    reading: Reading,
    context: &FetchContext,
) -> Result<Answer, CloseReason> {
    let answers = reading.reads.iter().map(session_answer);
    let version = call.header.api_version;
    let (session_id, selected) = match context {
        FetchContext::Sessionless => (NO_SESSION, None),
        FetchContext::Full => {
            let shard = &call.node.shard;
            let id = shard.open_fetch_session(version, &request.topics, answers);
            (id, None)
        }
        FetchContext::Incremental(fetch) => match fetch.finish_request(answers) {
            Ok(selected) => (fetch.session_id(), Some(selected)),
            Err(error) => return session_error(call, error, fetch.session_id()),
        },
    };
    let mut reads = reading.reads.into_iter();
    let mut deferred = Vec::new();
    // Without a session every partition is in the answer.
    let mut selected = selected.map(Vec::into_iter);
    let mut is_selected = || selected.as_mut().is_none_or(|all| all.next() == Some(true));
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let mut read = reads.next().expect("a read for each partition");
            if is_selected() {
                let records = read.take_deferred();
                let data = partition_data(call, &request, partition.partition, &read);
                let preferred_replica = read.preferred_replica.unwrap_or(NO_REPLICA);
                partitions.push(FetchedPartition {
                    data: data.with_preferred_read_replica(preferred_replica.into()),
                    records: read.records,
                    gap_size: records.as_ref().map_or(0, DeferredRecords::size),
                });
                deferred.extend(records);
            }
        }
        if !partitions.is_empty() {
            topics.push(FetchTopicParts {
                topic: topic.topic.0.clone(),
                topic_id: from_uuid(topic.topic_id),
                partitions,
            });
        }
    }
    let mut parts = response(KafkaErrorCode::NONE, session_id, topics);
    name_leaders(call, &mut parts);
    let frame = parts.encode_for(&call.header)?;
    Ok(Answer::with_deferred(frame, deferred, reading.memory))
}

/// What a session keeps of an answer.
fn session_answer(read: &PartitionRead) -> PartitionAnswer {
    PartitionAnswer {
        has_records: read.size_in_bytes() > 0,
        is_error: read.error.is_error(),
        // A redirection is sent whatever the session knows, as a divergence is.
        is_diverging: read.diverging_epoch.is_some() || read.preferred_replica.is_some(),
        high_watermark: read.high_watermark,
        log_start_offset: read.log_start_offset,
    }
}

fn response(
    error: KafkaErrorCode,
    session_id: i32,
    topics: Vec<FetchTopicParts>,
) -> FetchResponseBody {
    FetchResponseBody {
        throttle_time_ms: 0,
        error,
        session_id,
        topics,
        node_endpoints: Vec::new(),
    }
}

/// Where to go with an error that another leader may cure.
fn name_leaders(call: &Call, parts: &mut FetchResponseBody) {
    if call.header.api_version < CURRENT_LEADER_VERSION_MIN {
        return;
    }
    let mut hints = LeaderHints::default();
    for topic in &mut parts.topics {
        let (topic_id, partitions) = (topic.topic_id, &mut topic.partitions);
        for partition in partitions {
            let data = &mut partition.data;
            let is_moved = [
                KafkaErrorCode::NOT_LEADER_OR_FOLLOWER,
                KafkaErrorCode::FENCED_LEADER_EPOCH,
            ]
            .iter()
            .any(|error| error.code() == data.error_code);
            let key = TopicIdPartition {
                topic_id,
                partition: data.partition_index,
            };
            if is_moved && let Some((leader, epoch)) = hints.leader_of(call, key) {
                data.current_leader = LeaderIdAndEpoch::default()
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
    parts.node_endpoints = endpoints.collect();
}

fn partition_data(
    call: &Call,
    request: &FetchRequest,
    index: i32,
    read: &PartitionRead,
) -> PartitionData {
    call.count_error(read.error);
    let error = match read.error {
        KafkaErrorCode::KAFKA_STORAGE_ERROR
            if call.header.api_version < STORAGE_ERROR_VERSION_MIN =>
        {
            KafkaErrorCode::NOT_LEADER_OR_FOLLOWER
        }
        error => error,
    };
    // Null where nobody asked for them, and with an error of the partition itself.
    let has_aborted = match read.error {
        KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | KafkaErrorCode::UNKNOWN_TOPIC_ID
        | KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED => true,
        _ => request.isolation_level == READ_COMMITTED && !read.ends_the_wait(),
    };
    let aborted = read.aborted.iter().map(|aborted| {
        AbortedTransaction::default()
            .with_producer_id(aborted.producer_id.into())
            .with_first_offset(aborted.first_offset)
    });
    let mut data = PartitionData::default()
        .with_partition_index(index)
        .with_error_code(error.code())
        .with_aborted_transactions(has_aborted.then(|| aborted.collect()))
        .with_high_watermark(read.high_watermark)
        .with_last_stable_offset(read.last_stable_offset)
        .with_log_start_offset(read.log_start_offset);
    if let Some(diverging) = read.diverging_epoch {
        data = data.with_diverging_epoch(
            EpochEndOffset::default()
                .with_epoch(diverging.epoch)
                .with_end_offset(diverging.end_offset),
        );
    }
    data
}
