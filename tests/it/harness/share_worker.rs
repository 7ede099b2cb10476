//! A share consumer that sends ShareFetch and ShareAcknowledge requests as a test dictates.

use std::net::SocketAddr;

use kafka_protocol::messages::{FindCoordinatorRequest, GroupId, ShareGroupHeartbeatRequest};
use ringlog_protocol::metrics::{SharePartitionMetrics, ShareScrape};

use crate::broker::TestBroker;
use crate::cluster_harness::wait_for;
use crate::config::apis::set;
use crate::monitoring::metrics::get;
use crate::records::{batch, fetched};
use crate::topics::{Topic, create, produce, text, topic_name};
use crate::wire::Wire;
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse,
    share_acknowledge_request as acknowledge, share_fetch_request as fetch,
};

pub(crate) const GROUP: &str = "g";
pub(crate) const GROUP_RESOURCE: (i8, &str) = (32, GROUP);

pub(crate) const GAP: i8 = 0;
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
pub(crate) const RENEW: i8 = 4;

/// Small internal topics, and locks that outlast a test unless it shortens them.
pub(crate) const SETTINGS: [&str; 6] = [
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "group.share.min.record.lock.duration.ms=1000",
    "group.share.max.record.lock.duration.ms=3600000",
    "group.share.record.lock.duration.ms=3600000",
];

/// A first offset, a last offset and acknowledge types.
pub(crate) type Acknowledgement<'a> = (i64, i64, &'a [i8]);

/// A first offset, a last offset and a delivery count.
pub(crate) type Acquired = (i64, i64, i16);

pub(crate) const NOTHING: [Acquired; 0] = [];

pub(crate) fn group_id() -> GroupId {
    GroupId(text(GROUP))
}

/// Starts a broker with the topic `t`, which the group reads from its beginning.
pub(crate) fn start(more: &[&str], configs: &[(&str, &str)]) -> (TestBroker, Wire, Topic) {
    let broker = TestBroker::start(&[&SETTINGS, more].concat());
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, configs);
    set(
        &mut wire,
        GROUP_RESOURCE,
        "share.auto.offset.reset",
        "earliest",
    );
    initialize(&mut wire, &topic, 1);
    (broker, wire, topic)
}

/// Lets the group's coordinator, which `wire` must reach, initialize the topic's share partitions.
/// The group is empty afterwards.
pub(crate) fn initialize(wire: &mut Wire, topic: &Topic, partition_count: usize) {
    let heartbeat = ShareGroupHeartbeatRequest::default()
        .with_group_id(group_id())
        .with_member_id(text("initializer"))
        .with_subscribed_topic_names(Some(vec![topic_name(&topic.name)]));
    let mut epoch = 0;
    wait_for("an assignment", || {
        wire.call(3, &FindCoordinatorRequest::default().with_key(text(GROUP)));
        let response = wire.call(1, &heartbeat.clone().with_member_epoch(epoch));
        epoch = epoch.max(response.member_epoch);
        let topics = response.assignment?.topic_partitions;
        let assigned = topics.iter().find(|it| it.topic_id == topic.id)?;
        (assigned.partitions.len() == partition_count).then_some(())
    });
    let leave = heartbeat.with_member_epoch(-1);
    let left = wire.call(1, &leave.with_subscribed_topic_names(None));
    assert_eq!(left.error_code, 0, "{:?}", left.error_message);
}

/// Produces batches of `size` records to partition 0. Each value is its offset.
pub(crate) fn fill(wire: &mut Wire, topic: &Topic, offsets: std::ops::Range<i64>, size: usize) {
    let values: Vec<String> = offsets.map(|it| it.to_string()).collect();
    for values in values.chunks(size) {
        let base_offset = produce(wire, topic, 0, &batch(values));
        assert_eq!(base_offset.to_string(), values[0]);
    }
}

pub(crate) fn scrape(pages: SocketAddr, query: &str) -> ShareScrape {
    serde_json::from_str(&get(pages, &format!("/share-groups{query}"))).unwrap()
}

/// Returns the figures of the broker's first share partition.
pub(crate) fn figures(broker: &TestBroker) -> SharePartitionMetrics {
    let pages = broker.info().metrics_address.unwrap();
    wait_for("a share partition", || {
        scrape(pages, "").partitions.into_iter().next()
    })
}

/// Returns the only partition of a response, which must have no top-level error.
pub(crate) fn only_partition(mut response: ShareFetchResponse) -> PartitionData {
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    assert_eq!(response.responses.len(), 1, "{response:?}");
    assert_eq!(response.responses[0].partitions.len(), 1, "{response:?}");
    response.responses.remove(0).partitions.remove(0)
}

/// Returns the acquired ranges of a partition, which must have no error.
pub(crate) fn acquired(data: &PartitionData) -> Vec<Acquired> {
    assert_eq!(data.error_code, 0, "{:?}", data.error_message);
    assert_eq!(data.acknowledge_error_code, 0);
    let ranges = data.acquired_records.iter();
    ranges
        .map(|it| (it.first_offset, it.last_offset, it.delivery_count))
        .collect()
}

/// Returns the values of the acquired records.
pub(crate) fn values(data: &PartitionData) -> Vec<String> {
    let ranges = acquired(data);
    let records = fetched(data.records.as_ref().unwrap()).into_iter();
    let records = records.filter(|it| ranges.iter().any(|at| (at.0..=at.1).contains(&it.offset)));
    records.map(|it| it.value).collect()
}

/// A member with a connection of its own. It reads partition 0 of one topic.
pub(crate) struct Worker {
    pub(crate) wire: Wire,
    pub(crate) epoch: i32,
    member_id: String,
    topic_id: uuid::Uuid,
}

impl Worker {
    pub(crate) fn new(wire: Wire, member_id: &str, topic: &Topic) -> Worker {
        Worker {
            wire,
            epoch: 0,
            member_id: member_id.to_owned(),
            topic_id: topic.id,
        }
    }

    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// Returns the session's next ShareFetch, which does not wait.
    pub(crate) fn request(&mut self, acknowledgements: &[Acknowledgement]) -> ShareFetchRequest {
        let batches = acknowledgements.iter().map(|&(first, last, types)| {
            fetch::AcknowledgementBatch::default()
                .with_first_offset(first)
                .with_last_offset(last)
                .with_acknowledge_types(types.to_vec())
        });
        let partition =
            fetch::FetchPartition::default().with_acknowledgement_batches(batches.collect());
        let topic = fetch::FetchTopic::default().with_topic_id(self.topic_id);
        ShareFetchRequest::default()
            .with_group_id(Some(group_id()))
            .with_member_id(Some(text(&self.member_id)))
            .with_share_session_epoch(self.next_epoch())
            .with_min_bytes(1)
            .with_max_bytes(i32::MAX)
            .with_max_records(1000)
            .with_batch_size(1000)
            .with_topics(vec![topic.with_partitions(vec![partition])])
    }

    pub(crate) fn call(&mut self, request: &ShareFetchRequest) -> PartitionData {
        only_partition(self.wire.call(2, request))
    }

    /// Waits for records or an error.
    pub(crate) fn poll(&mut self, max_records: i32) -> PartitionData {
        let request = self.request(&[]).with_max_records(max_records);
        self.call(&request.with_max_wait_ms(25_000))
    }

    /// Waits for records, and returns their ranges.
    pub(crate) fn take(&mut self, max_records: i32) -> Vec<Acquired> {
        acquired(&self.poll(max_records))
    }

    /// Returns the ranges that can be acquired at once.
    pub(crate) fn take_now(&mut self) -> Vec<Acquired> {
        let request = self.request(&[]);
        acquired(&self.call(&request))
    }

    /// Returns the session's next ShareAcknowledge.
    pub(crate) fn acknowledgement(&mut self, all: &[Acknowledgement]) -> ShareAcknowledgeRequest {
        let batches = all.iter().map(|&(first, last, types)| {
            acknowledge::AcknowledgementBatch::default()
                .with_first_offset(first)
                .with_last_offset(last)
                .with_acknowledge_types(types.to_vec())
        });
        let partition = acknowledge::AcknowledgePartition::default()
            .with_acknowledgement_batches(batches.collect());
        let topic = acknowledge::AcknowledgeTopic::default().with_topic_id(self.topic_id);
        ShareAcknowledgeRequest::default()
            .with_group_id(Some(group_id()))
            .with_member_id(Some(text(&self.member_id)))
            .with_share_session_epoch(self.next_epoch())
            .with_topics(vec![topic.with_partitions(vec![partition])])
    }

    /// Returns the partition's error code.
    pub(crate) fn try_acknowledge(&mut self, all: &[Acknowledgement]) -> i16 {
        let request = self.acknowledgement(all);
        let response = self.wire.call(2, &request);
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        response.responses[0].partitions[0].error_code
    }

    #[track_caller]
    pub(crate) fn acknowledge(&mut self, first: i64, last: i64, kind: i8) {
        assert_eq!(self.try_acknowledge(&[(first, last, &[kind])]), 0);
    }

    /// Closes the session with its last acknowledgements.
    pub(crate) fn close(&mut self, all: &[Acknowledgement]) {
        self.epoch = -1;
        assert_eq!(self.try_acknowledge(all), 0);
    }
}
