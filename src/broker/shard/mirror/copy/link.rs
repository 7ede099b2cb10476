//! Fetches from one source broker as a consumer does, with one request at a time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::client::{BrokerAddress, Client, Connection};
use ringlog_client::replica_session::{Position, Session};
use ringlog_protocol::messages::fetch_response::PartitionData;
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, TopicName};
use ringlog_protocol::types::{
    KafkaErrorCode, LeaderEpoch, RecentBytes, Timestamp, TopicId, TopicIdPartition,
};
use ringlog_protocol::{Api, StrBytes, from_uuid, to_uuid};
use uuid::Uuid;

use super::fetch_set::{FetchSet, Members};
use super::locator::Source;
use super::partition::{PartitionCopy, Setback};
use crate::shard::kernel::budgets::catch_up_size_max;
use crate::shard::kernel::core::Core;
use crate::shard::mirror::source::{FETCH_BY_NAME, fetch_version};

/// The limit of a response grows from the minimum by the size of the recent ones. It thus doubles
/// while they are full, and stays small on a link that would need long for a large one.
pub(super) const RESPONSE_SIZE_MIN: usize = 4 << 20;

const FETCH_VERSION_MAX: i16 = 15;

const WAIT_MAX: Duration = Duration::from_millis(500);

/// While a partition is held back, the waits double from this up to [`WAIT_MAX`].
const WAIT_MIN: Duration = Duration::from_millis(1);

/// An append may wait for a checkpoint. Other partitions wait for that at most this long.
const APPEND_WAIT_MAX: Duration = Duration::from_secs(1);

const EARLIEST_TIMESTAMP: i64 = -2;

#[derive(Default)]
pub(super) struct Link {
    members: RefCell<Members>,
    has_new_members: Cell<bool>,
}

impl Link {
    /// The link ends when it fails or has no members.
    pub(super) fn start(
        core: &Rc<Core>,
        source: &Rc<Source>,
        client: Client,
        address: BrokerAddress,
    ) -> Rc<Link> {
        let link = Rc::new(Link::default());
        let mut fetcher = Fetcher {
            core: Rc::clone(core),
            source: Rc::clone(source),
            link: Rc::clone(&link),
            client,
            session: Session::default(),
            received: RecentBytes::default(),
            version: FETCH_BY_NAME,
            to_source: BTreeMap::new(),
            from_source: BTreeMap::new(),
        };
        let task = async move {
            let outcome = fetcher.run(&address).await;
            fetcher.source.links.borrow_mut().remove(&address);
            if let Err(setback) = outcome {
                fetcher.source.client.take();
                for (copy, _) in fetcher.link.members.take().values() {
                    copy.set_back(&fetcher.core, setback.clone());
                    copy.unlink();
                }
            }
        };
        core.reactor().spawn(task).detach();
        link
    }

    pub(super) fn add(&self, copy: &Rc<PartitionCopy>, source_epoch: LeaderEpoch) {
        self.members
            .borrow_mut()
            .insert(copy.id, (Rc::clone(copy), source_epoch));
        self.has_new_members.set(true);
    }

    pub(super) fn release_all(&self) {
        self.members
            .take()
            .values()
            .for_each(|(copy, _)| copy.unlink());
    }

    fn has(&self, copy: &Rc<PartitionCopy>) -> bool {
        let members = self.members.borrow();
        members
            .get(&copy.id)
            .is_some_and(|it| Rc::ptr_eq(&it.0, copy))
            && !copy.must_unlink()
    }
}

/// How Fetch identifies a source topic. Depending on the version, one part is empty.
type WireTopic = (TopicName, Uuid);

struct Fetcher {
    core: Rc<Core>,
    source: Rc<Source>,
    link: Rc<Link>,
    client: Client,
    /// It knows topics by their IDs in this cluster.
    session: Session,
    received: RecentBytes,
    version: i16,
    to_source: BTreeMap<TopicId, WireTopic>,
    from_source: BTreeMap<WireTopic, TopicId>,
}

impl Fetcher {
    async fn run(&mut self, address: &BrokerAddress) -> Result<(), Setback> {
        let (reactor, client) = (self.core.reactor().clone(), self.client.clone());
        let opening = Connection::open_with(&reactor, address, client.options(), client.security());
        let connection = Box::pin(opening).await?;
        self.source
            .check_cluster(&connection.describe_topics(&[]).await?)?;
        let mut short_wait = WAIT_MIN;
        let mut asked = FetchSet::default();
        loop {
            let has_new_members = self.link.has_new_members.take();
            if has_new_members {
                asked = FetchSet::default();
            }
            asked.review(&self.core, &mut self.link.members.borrow_mut());
            // The review has removed a deleted copy, which has the same source as its successor.
            if has_new_members {
                self.restart_session(&connection)?;
            }
            let member_count = self.link.members.borrow().len();
            if member_count == 0 {
                return Ok(());
            }
            let wait = if asked.ready.len() < member_count {
                short_wait
            } else {
                WAIT_MAX
            };
            let Some(size_max) = self.allowance() else {
                reactor.sleep(10 * WAIT_MIN).await;
                continue;
            };
            short_wait = (short_wait * 2).min(WAIT_MAX);
            if asked.ready.is_empty() {
                reactor.sleep(wait).await;
                continue;
            }
            let request = self.request(&asked, wait, size_max);
            let (sent_at, timeout) = (
                reactor.wall_clock(),
                wait + client.options().request_timeout,
            );
            let began = reactor.now();
            let response = connection
                .call_within(self.version, &request, timeout)
                .await?;
            match KafkaErrorCode::from_code(response.error_code) {
                KafkaErrorCode::NONE => self.session.responded(response.session_id),
                error if self.session.rejected(error) => continue,
                error => Err(error)?,
            }
            let size = self.apply(&connection, &mut asked, response, sent_at);
            let size = size.await?;
            self.received.add(began, reactor.now(), size);
            if size > 0 {
                short_wait = WAIT_MIN;
            }
        }
    }

    fn allowance(&mut self) -> Option<usize> {
        let now = self.core.reactor().now();
        let size_max = catch_up_size_max(self.core.config(), 1, RESPONSE_SIZE_MIN);
        let size = (RESPONSE_SIZE_MIN + self.received.get(now)).min(size_max);
        match self.source.rate.get() {
            Some(rate) => Some(size.min(self.source.throttle.allowance(now, rate)?)),
            None => Some(size),
        }
    }

    fn restart_session(&mut self, connection: &Connection) -> Result<(), Setback> {
        let members = self.link.members.borrow();
        let copies = members.values().map(|(copy, _)| copy);
        let has_ids = copies.clone().all(|it| it.source_topic_id != TopicId::ZERO);
        let version_max = if has_ids {
            FETCH_VERSION_MAX
        } else {
            FETCH_BY_NAME
        };
        self.version = fetch_version(connection, version_max)?;
        let wire_topic = |copy: &PartitionCopy| match self.version {
            FETCH_BY_NAME => (topic_name(copy), Uuid::nil()),
            _ => (TopicName::default(), to_uuid(copy.source_topic_id)),
        };
        self.to_source = copies.map(|it| (it.id.topic_id, wire_topic(it))).collect();
        self.from_source = self
            .to_source
            .iter()
            .map(|(&id, it)| (it.clone(), id))
            .collect();
        self.session.restart();
        Ok(())
    }

    fn request(&mut self, asked: &FetchSet, wait: Duration, size_max: usize) -> FetchRequest {
        let mut request = asked.request(&mut self.session);
        // A source that grants no session serves the partitions in the order of the request.
        let rotation = |count: usize| self.core.reactor().random() as usize % count.max(1);
        let first = rotation(request.topics.len());
        request.topics.rotate_left(first);
        for topic in &mut request.topics {
            (topic.topic, topic.topic_id) = self.to_source[&from_uuid(topic.topic_id)].clone();
            let first = rotation(topic.partitions.len());
            topic.partitions.rotate_left(first);
        }
        for topic in &mut request.forgotten_topics_data {
            (topic.topic, topic.topic_id) = self.to_source[&from_uuid(topic.topic_id)].clone();
        }
        request
            .with_max_wait_ms(wait.as_millis() as i32)
            .with_min_bytes(1)
            .with_max_bytes(size_max as i32)
    }

    /// Returns the size of the response's records.
    async fn apply(
        &self,
        connection: &Connection,
        asked: &mut FetchSet,
        response: FetchResponse,
        sent_at: Timestamp,
    ) -> Result<usize, Setback> {
        let (core, is_throttled) = (&self.core, response.throttle_time_ms > 0);
        let (mut size, mut appends, mut out_of_range) = (0, Vec::new(), Vec::new());
        let partitions = self.partitions_of(response);
        let listed = Vec::from_iter(partitions.keys().copied());
        for (id, data) in partitions {
            size += data.records.as_ref().map_or(0, |it| it.len());
            let Some((copy, position)) = asked.ready.get(&id).filter(|it| self.link.has(&it.0))
            else {
                continue;
            };
            debug_assert!(
                copy.next_fetch(core)
                    .is_none_or(|it| it.0 == position.offset),
                "only a response moves a position"
            );
            match KafkaErrorCode::from_code(data.error_code) {
                KafkaErrorCode::NONE => appends.extend(copy.fetched(core, data, sent_at)),
                KafkaErrorCode::OFFSET_OUT_OF_RANGE => out_of_range.push((copy, position)),
                error => copy.set_back(core, error.into()),
            }
        }
        core.batches_received(size);
        if self.source.rate.get().is_some() {
            self.source.throttle.charge(size);
        }
        let appended = async {
            for append in appends {
                append.await;
            }
        };
        core.reactor().timeout(APPEND_WAIT_MAX, appended).await;
        if !out_of_range.is_empty() {
            self.find_starts(connection, &out_of_range).await?;
        }
        // A session omits unchanged partitions, but a throttled response omits all.
        for copy in asked
            .responded(&listed, size)
            .filter(|it| !is_throttled && self.link.has(it))
        {
            copy.confirmed(sent_at);
        }
        Ok(size)
    }

    fn partitions_of(&self, response: FetchResponse) -> BTreeMap<TopicIdPartition, PartitionData> {
        let mut partitions = BTreeMap::new();
        for topic in response.responses {
            let Some(&topic_id) = self.from_source.get(&(topic.topic, topic.topic_id)) else {
                continue;
            };
            for data in topic.partitions {
                let partition = data.partition_index;
                partitions.insert(
                    TopicIdPartition {
                        topic_id,
                        partition,
                    },
                    data,
                );
            }
        }
        partitions
    }

    /// Kafka leaves the log start offset out of a response with an error.
    async fn find_starts(
        &self,
        connection: &Connection,
        copies: &[(&Rc<PartitionCopy>, &Position)],
    ) -> Result<(), Setback> {
        let by_topic = copies.chunk_by(|a, b| a.0.id.topic_id == b.0.id.topic_id);
        let topics = by_topic.map(|copies| {
            let partitions = copies.iter().map(|(copy, position)| {
                ListOffsetsPartition::default()
                    .with_partition_index(copy.id.partition)
                    .with_current_leader_epoch(position.leader_epoch)
                    .with_timestamp(EARLIEST_TIMESTAMP)
            });
            ListOffsetsTopic::default()
                .with_name(topic_name(copies[0].0))
                .with_partitions(partitions.collect())
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(topics.collect());
        let version = connection.version(Api::ListOffsets, 6)?;
        let response = connection.call(version, &request).await?;
        let results = BTreeMap::from_iter(response.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|it| ((topic.name.as_str(), it.partition_index), it))
        }));
        for (copy, _) in copies.iter().filter(|it| self.link.has(it.0)) {
            let found = results.get(&(&*copy.name.topic, copy.id.partition));
            let found = found.ok_or(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
            match KafkaErrorCode::from_code(found.error_code) {
                KafkaErrorCode::NONE => copy.out_of_range(&self.core, found.offset.max(0)),
                error => copy.set_back(&self.core, error.into()),
            }
        }
        Ok(())
    }
}

fn topic_name(copy: &PartitionCopy) -> TopicName {
    TopicName(StrBytes::from_string(copy.name.topic.to_string()))
}
