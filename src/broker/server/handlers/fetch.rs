//! Fetch (1), versions 4-18: reads records from many partitions, with long polling.
//!
//! Each owner shard reads and watches its own partitions, and the connection's shard combines the
//! results. A partition without records is not read again until its watch fires, even by the
//! connection's later requests. The first batch is returned even if it exceeds every size limit
//! (KIP-74). From v13, topics are identified by ID.
//!
//! A fetch returns early, with the records available, when:
//!
//! - the broker shuts down;
//! - a follower sends another request on the connection;
//! - other connections are waiting for memory that this connection's requests hold;
//! - an owner shard reports an error for one of its partitions; or
//! - a log has more records than the response can hold, so waiting would add nothing. Kafka's
//!   `DelayedFetch` likewise responds at once to a consumer that lags by a segment or more.
//!
//! As in Kafka, an unknown topic or partition does not end the wait for the others. Otherwise a
//! client whose session still lists a deleted topic would never wait. Reads from a hung disk time
//! out after ten seconds, and the response then contains only the other partitions' records.
//!
//! In an incremental fetch session (KIP-227, `fetch_session`), requests and responses list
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

use ringlog_protocol::messages::fetch_request::FetchPartition;
use ringlog_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, LeaderIdAndEpoch, NodeEndpoint,
};
use ringlog_protocol::messages::{FetchRequest, FetchResponse};
use ringlog_protocol::replication_stream::Greeting;
use ringlog_protocol::speed_test::{self, SpeedTest};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_protocol::{
    CheckedBody, FetchResponseBody, PartitionTags, ResponsePartition, ResponseTopic, from_uuid,
};
use ringlog_state::fetch_session::{FetchContext, PartitionSummary};

use super::fetch_reading::{READ_COMMITTED, Reading, read_enough};
use super::topology::LeaderHints;
use crate::server::answer::{ReplyFuture, ResponseParts};
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;
use crate::server::quotas::throttle_time_ms;
use crate::server::replication_stream;
use crate::shard::{DeferredRecords, PartitionRead};

/// The first version in which a leadership error names the current leader (KIP-951).
const CURRENT_LEADER_VERSION_MIN: i16 = 16;

/// Older clients do not know KAFKA_STORAGE_ERROR, and need an error that they retry.
const STORAGE_ERROR_VERSION_MIN: i16 = 6;

/// The session ID in a response that makes the client continue with full requests.
const NO_SESSION: i32 = 0;

/// No preferred read replica.
const NO_REPLICA: i32 = -1;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let mut request: FetchRequest = call.decode(body)?;
    if let Some(greeting) = Greeting::from_tags(&request.unknown_tagged_fields) {
        return replication_stream::greet(&call, &request, greeting);
    }
    if let Some(test) = speed_test::TAG.read(&request.unknown_tagged_fields) {
        let test = test.ok().filter(|_| is_follower(&call, &request));
        return Ok(run_speed_test(call, test));
    }
    let next_request = call.session.request_arrived.notified();
    Ok(Box::pin(async move {
        let (shard, version) = (&call.node.shard, call.header.api_version);
        let is_follower = is_follower(&call, &request);
        let context = match shard
            .begin_fetch_request(is_follower, call.session.principal(), version, &request)
            .await
        {
            Ok(context) => context,
            Err(error) => return session_error(&call, error, NO_SESSION),
        };
        let session = match &context {
            FetchContext::Incremental(fetch) => Some(fetch),
            FetchContext::Sessionless | FetchContext::Full => None,
        };
        if let Some(fetch) = session {
            if !call.has_room_for(fetch.partition_count(), size_of::<FetchPartition>()) {
                shard.evict_fetch_session(is_follower, fetch.session_id());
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
        let interruption = is_follower.then_some(next_request);
        let reading = read_enough(&call, &mut request, session, interruption).await?;
        reading.measure(&call);
        let count = session.map_or(reading.reads.len(), |it| it.partition_count());
        call.set_subject(reading.first_partition(), count);
        answer(&call, request, reading, &context)
    }))
}

/// Responds to another broker's test. Without one, the response has no time.
fn run_speed_test(call: Call, test: Option<SpeedTest>) -> ReplyFuture {
    Box::pin(async move {
        let time = match test {
            Some(test) => call.node.shard.run_speed_test(test).await,
            None => None,
        };
        let tags = speed_test::TAG.write(&time.map(|it| it.as_micros() as u64));
        call.finish(&FetchResponse::default().with_unknown_tagged_fields(tags))
    })
}

/// Returns whether the request may use the sessions that are reserved for followers.
fn is_follower(call: &Call, request: &FetchRequest) -> bool {
    request.replica_state.replica_id.0 >= 0
        && call.node.shard.is_cluster()
        && call.is_permitted(AclOperation::ClusterAction, Resource::Cluster)
}

/// Returns an error response without partitions.
fn session_error(
    call: &Call,
    error: KafkaErrorCode,
    session_id: i32,
) -> Result<ResponseParts, CloseReason> {
    call.count_error(error);
    let mut parts = response(error, session_id, Vec::new());
    parts.throttle_time_ms = throttle_time_ms(call.quota.throttle_time);
    let frame = parts.encode(&call.header)?;
    Ok(ResponseParts::with_deferred(frame, [], None))
}

fn answer(
    call: &Call,
    request: FetchRequest,
    reading: Reading,
    context: &FetchContext,
) -> Result<ResponseParts, CloseReason> {
    let replies = reading.reads.iter().map(session_summary);
    let version = call.header.api_version;
    let slots = reading.queries.iter().map(|query| {
        let quiet = query.filter(|it| reading.subscription.is_quiet(it));
        quiet.map(|it| it.slot)
    });
    let (session_id, selected) = match context {
        FetchContext::Sessionless => (NO_SESSION, None),
        FetchContext::Full => {
            let shard = &call.node.shard;
            let is_follower = is_follower(call, &request);
            let owner = call.session.principal();
            let id = shard.open_session(is_follower, owner, version, &request.topics, replies);
            (id, None)
        }
        FetchContext::Incremental(fetch) => match fetch.finish_request(replies.zip(slots)) {
            Ok(selected) => (fetch.session_id(), Some(selected)),
            Err(error) => return session_error(call, error, fetch.session_id()),
        },
    };
    let is_follower = reading.subscription.reader().replica.is_some();
    let kept = call.node.shard.keep_subscription(reading.subscription);
    call.session.subscription_id.set(kept);
    let mut reads = reading.reads.into_iter();
    let mut deferred = Vec::new();
    // Without a session, the response includes every partition.
    let mut selected = selected.map(Vec::into_iter);
    let mut is_selected = || selected.as_mut().is_none_or(|all| all.next() == Some(true));
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let mut read = reads.next().expect("a read for each partition");
            if is_selected() {
                let records = read.take_deferred();
                let gap_size = records.as_ref().map_or(0, DeferredRecords::size);
                partitions.push(response_partition(
                    call,
                    &request,
                    partition.partition,
                    read,
                    gap_size,
                ));
                if let Some(records) = records {
                    deferred.push(records);
                }
            }
        }
        if !partitions.is_empty() {
            topics.push(ResponseTopic {
                topic: topic.topic.0.clone(),
                topic_id: from_uuid(topic.topic_id),
                partitions,
            });
        }
    }
    let mut parts = response(KafkaErrorCode::NONE, session_id, topics);
    name_leaders(call, &mut parts);
    let frame = parts.encode(&call.header)?;
    Ok(
        ResponseParts::with_deferred(frame, deferred, Some(reading.memory))
            .for_follower(is_follower),
    )
}

/// Returns the part of a partition's result that a session stores.
fn session_summary(read: &PartitionRead) -> PartitionSummary {
    PartitionSummary {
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
    topics: Vec<ResponseTopic>,
) -> FetchResponseBody {
    FetchResponseBody {
        throttle_time_ms: 0,
        error,
        session_id,
        topics,
        node_endpoints: Vec::new(),
    }
}

/// Adds the current leader to each partition that has a leadership error.
fn name_leaders(call: &Call, parts: &mut FetchResponseBody) {
    if call.header.api_version < CURRENT_LEADER_VERSION_MIN {
        return;
    }
    let mut hints = LeaderHints::default();
    for topic in &mut parts.topics {
        let (topic_id, partitions) = (topic.topic_id, &mut topic.partitions);
        for partition in partitions {
            let key = TopicIdPartition {
                topic_id,
                partition: partition.index,
            };
            let hint = if partition.error_code == KafkaErrorCode::NOT_LEADER_OR_FOLLOWER.code() {
                hints.other_leader_of(call, key)
            } else if partition.error_code == KafkaErrorCode::FENCED_LEADER_EPOCH.code() {
                hints.leader_of(call, key)
            } else {
                None
            };
            if let Some((leader, epoch)) = hint {
                partition.tags.get_or_insert_default().current_leader = LeaderIdAndEpoch::default()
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

fn response_partition(
    call: &Call,
    request: &FetchRequest,
    index: i32,
    read: PartitionRead,
    gap_size: usize,
) -> ResponsePartition {
    call.count_error(read.error);
    let error = match read.error {
        KafkaErrorCode::KAFKA_STORAGE_ERROR
            if call.header.api_version < STORAGE_ERROR_VERSION_MIN =>
        {
            KafkaErrorCode::NOT_LEADER_OR_FOLLOWER
        }
        error => error,
    };
    // The list is null unless the client reads committed records and the partition has no error of
    // its own.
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
    let tags = read.diverging_epoch.map(|it| PartitionTags {
        diverging_epoch: EpochEndOffset::default()
            .with_epoch(it.epoch)
            .with_end_offset(it.end_offset),
        ..PartitionTags::default()
    });
    ResponsePartition {
        index,
        error_code: error.code(),
        high_watermark: read.high_watermark,
        last_stable_offset: read.last_stable_offset,
        log_start_offset: read.log_start_offset,
        aborted: has_aborted.then(|| aborted.collect()),
        preferred_read_replica: read.preferred_replica.unwrap_or(NO_REPLICA),
        records: read.records,
        gap_size,
        tags: tags.map(Box::new),
    }
}
