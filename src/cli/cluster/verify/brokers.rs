//! Sends throttled requests to individual replicas, one at a time and without retries.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ringlog_client::client::{Client, ClientError, Connection};
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::messages::fetch_response::PartitionData;
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::{FetchRequest, ListOffsetsRequest, TopicName};
use ringlog_protocol::types::{
    KafkaErrorCode, LeaderEpoch, Monotonic, NodeId, Offset, PartitionIndex, TopicId,
};
use ringlog_protocol::{Api, to_uuid};

use super::compare::Chunk;
use super::findings::{Obstacle, Reason};

/// A larger batch is still returned whole.
const FETCH_SIZE_MAX: u64 = 1 << 20;

/// Smaller fetches keep the traffic even at a low rate.
const FETCHES_PER_SECOND_MIN: u64 = 10;

/// The first version with topic IDs, which distinguish a recreated topic.
const FETCH_VERSION: i16 = 13;

/// The first version with [`EARLIEST_LOCAL`].
const LIST_OFFSETS_VERSION: i16 = 8;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const CONSUMER_REPLICA_ID: i32 = -1;

/// A partition in one leader epoch. A broker in another epoch rejects the requests.
pub(super) struct Target {
    pub(super) topic: TopicName,
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionIndex,
    pub(super) leader: NodeId,
    pub(super) leader_epoch: LeaderEpoch,
}

/// The leader's offsets, up to the high watermark.
pub(super) struct Bounds {
    pub(super) remote: Range<Offset>,
    pub(super) local: Range<Offset>,
}

pub(super) enum Read {
    Records(Chunk),
    /// The replica's local log starts here, above the fetch offset.
    StartsAt(Offset),
}

#[derive(Clone)]
pub(super) enum Failure {
    Client(ClientError),
    Code(KafkaErrorCode),
    /// A follower has yet to learn the high watermark, a disk hangs, or a quota is exceeded.
    NoRecords,
    Final(Obstacle),
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure::Client(error)
    }
}

impl Failure {
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            Failure::Code(
                KafkaErrorCode::CORRUPT_MESSAGE | KafkaErrorCode::KAFKA_STORAGE_ERROR,
            )
            | Failure::Final(_) => false,
            Failure::Client(error) => error.is_retriable(),
            Failure::Code(code) => code.is_retriable(),
            Failure::NoRecords => true,
        }
    }

    /// Returns whether a follower may have rejected the fetch offset.
    fn may_be_out_of_range(&self) -> bool {
        use KafkaErrorCode as Code;
        matches!(
            self,
            Failure::Code(Code::NOT_LEADER_OR_FOLLOWER | Code::OFFSET_OUT_OF_RANGE)
        )
    }
}

fn check(code: i16) -> Result<(), Failure> {
    KafkaErrorCode::error_of(code).map_or(Ok(()), |code| Err(Failure::Code(code)))
}

pub(super) struct Brokers<'a> {
    client: &'a Client,
    connections: BTreeMap<NodeId, Connection>,
    /// These are not tried again, because each of their partitions would wait for a timeout.
    unreachable: BTreeMap<NodeId, Obstacle>,
    /// Bytes per second, from all brokers together.
    rate: u64,
    next_fetch_at: Monotonic,
    read_size: &'a Cell<u64>,
}

impl<'a> Brokers<'a> {
    pub(super) fn new(client: &'a Client, rate: u64, read_size: &'a Cell<u64>) -> Brokers<'a> {
        Brokers {
            client,
            connections: BTreeMap::new(),
            unreachable: BTreeMap::new(),
            rate,
            next_fetch_at: client.reactor().now(),
            read_size,
        }
    }

    /// Converts the failure of a last attempt, and remembers an unreachable broker.
    pub(super) fn give_up(&mut self, broker: NodeId, failure: Failure) -> Obstacle {
        match failure {
            Failure::Client(error) if error.is_retriable() => {
                let obstacle = Obstacle::new(Reason::BrokerDown, error);
                self.unreachable.insert(broker, obstacle.clone());
                obstacle
            }
            Failure::Client(error) => Obstacle::new(Reason::Failed, error),
            Failure::Code(code) => {
                let reason = match code {
                    KafkaErrorCode::CORRUPT_MESSAGE => Reason::Corrupt,
                    KafkaErrorCode::KAFKA_STORAGE_ERROR => Reason::Offline,
                    KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED => Reason::NotAuthorized,
                    _ => Reason::Failed,
                };
                Obstacle::new(reason, code)
            }
            Failure::NoRecords => Obstacle::new(Reason::NotInSync, "it returned no records"),
            Failure::Final(obstacle) => obstacle,
        }
    }

    pub(super) async fn bounds(&mut self, target: &Target) -> Result<Bounds, Failure> {
        // In this order, retention between the requests cannot look like a remote range.
        let local_start = self.list_offset(target, EARLIEST_LOCAL).await?;
        let start = match self.list_offset(target, EARLIEST).await {
            // The leader has not reached the object store yet.
            Err(Failure::Code(KafkaErrorCode::OFFSET_NOT_AVAILABLE)) => 0,
            start => start?,
        };
        Ok(Bounds {
            remote: start..local_start,
            local: local_start..self.list_offset(target, LATEST).await?,
        })
    }

    /// Reads from the local log of `broker`.
    pub(super) async fn read(
        &mut self,
        target: &Target,
        broker: NodeId,
        offset: Offset,
    ) -> Result<Read, Failure> {
        let size = (self.rate / FETCHES_PER_SECOND_MIN).clamp(1, FETCH_SIZE_MAX);
        let fetched = self.fetch(target, broker, offset, size as i32).await;
        let start = match &fetched {
            Ok(_) | Err(Failure::Code(KafkaErrorCode::OFFSET_OUT_OF_RANGE))
                if broker == target.leader =>
            {
                self.list_offset(target, EARLIEST_LOCAL).await?
            }
            Err(failure) if broker != target.leader && failure.may_be_out_of_range() => {
                // The search also asks the leader, whose failure must not count against `broker`.
                let start = self.follower_start(target, broker, offset).await;
                start.unwrap_or(offset)
            }
            _ => offset,
        };
        if start > offset {
            return Ok(Read::StartsAt(start));
        }
        let records = fetched?.records.filter(|it| !it.is_empty());
        match Chunk::new(records.ok_or(Failure::NoRecords)?.to_vec(), offset) {
            Ok(chunk) => Ok(Read::Records(chunk)),
            Err(error) => Err(Failure::Final(Obstacle::new(Reason::Corrupt, error))),
        }
    }

    /// Finds where the local log of a follower starts, if that is above `offset`.
    async fn follower_start(
        &mut self,
        target: &Target,
        broker: NodeId,
        offset: Offset,
    ) -> Result<Offset, Failure> {
        let (mut low, mut high) = (offset, self.list_offset(target, LATEST).await?);
        let reported = self.fetch(target, broker, high, 1).await?.log_start_offset;
        if reported >= 0 {
            return Ok(reported);
        }
        // A follower of a tiered partition reports no start, so bisect for it.
        while low < high {
            let middle = low + (high - low) / 2;
            match self.fetch(target, broker, middle, 1).await {
                Ok(_) => high = middle,
                Err(failure) if failure.may_be_out_of_range() => low = middle + 1,
                Err(failure) => return Err(failure),
            }
        }
        // A follower that was briefly out of the ISR has rejected offsets that it has.
        self.fetch(target, broker, high, 1).await?;
        match self.fetch(target, broker, high - 1, 1).await {
            Err(failure) if failure.may_be_out_of_range() => Ok(high),
            other => other.map(|_| offset),
        }
    }

    async fn fetch(
        &mut self,
        target: &Target,
        broker: NodeId,
        offset: Offset,
        size_max: i32,
    ) -> Result<PartitionData, Failure> {
        let partition = FetchPartition::default()
            .with_partition(target.partition)
            .with_current_leader_epoch(target.leader_epoch)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(size_max);
        let topic = FetchTopic::default()
            .with_topic(target.topic.clone())
            .with_topic_id(to_uuid(target.topic_id))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_replica_id(CONSUMER_REPLICA_ID.into())
            .with_max_bytes(size_max)
            .with_topics(vec![topic]);
        let reactor = self.client.reactor();
        let now = reactor.now();
        let sent_at = self.next_fetch_at.max(now);
        if sent_at > now {
            reactor.sleep(sent_at - now).await;
        }
        let connection = self.connection(broker).await?;
        let version = connection.version(Api::Fetch, FETCH_VERSION)?;
        let response = connection.call(version, &request).await?;
        check(response.error_code)?;
        let mut partitions = response.responses.into_iter().flat_map(|it| it.partitions);
        let data = partitions.next().ok_or(Failure::NoRecords)?;
        let size = data.records.as_ref().map_or(0, |it| it.len() as u64);
        self.read_size.update(|it| it + size);
        self.next_fetch_at = sent_at + Duration::from_secs_f64(size as f64 / self.rate as f64);
        check(data.error_code)?;
        Ok(data)
    }

    /// Asks the leader. `Admin` would follow a leader change, and so describe another replica.
    async fn list_offset(&mut self, target: &Target, timestamp: i64) -> Result<Offset, Failure> {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(target.partition)
            .with_current_leader_epoch(target.leader_epoch)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(target.topic.clone())
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER_REPLICA_ID.into())
            .with_topics(vec![topic]);
        let connection = self.connection(target.leader).await?;
        let version = connection.version(Api::ListOffsets, LIST_OFFSETS_VERSION)?;
        let response = connection.call(version, &request).await?;
        match response.topics.first().and_then(|it| it.partitions.first()) {
            Some(it) if it.error_code != 0 || it.offset >= 0 => {
                check(it.error_code).map(|()| it.offset)
            }
            _ => Err(Failure::Code(KafkaErrorCode::OFFSET_NOT_AVAILABLE)),
        }
    }

    async fn connection(&mut self, broker: NodeId) -> Result<Connection, Failure> {
        if let Some(obstacle) = self.unreachable.get(&broker) {
            return Err(Failure::Final(obstacle.clone()));
        }
        if let Some(open) = self.connections.get(&broker)
            && open.ended().is_none()
        {
            return Ok(open.clone());
        }
        let connection = self.client.open(broker).await?;
        self.connections.insert(broker, connection.clone());
        Ok(connection)
    }
}
