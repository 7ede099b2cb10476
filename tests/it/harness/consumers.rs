//! Runs Ringlog's own consumer in tests.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use ringlog::client::{
    Admin, Client, ClientOptions, ClientProperties, Consumer, ConsumerOptions, ConsumerRecord,
    ListenerResult, NewTopic, Producer, ProducerOptions, ProducerRecord, RebalanceListener,
};
use ringlog_io::{self as io, ReactorOptions};
use ringlog_protocol::types::TopicPartition;

use crate::DEADLINE;
use crate::broker::TestBroker;

/// Broker settings for quick rebalances.
pub(crate) const QUICK_GROUPS: &[&str] = &[
    "group.initial.rebalance.delay.ms=0",
    "group.min.session.timeout.ms=100",
    "group.consumer.min.heartbeat.interval.ms=50",
    "group.consumer.heartbeat.interval.ms=50",
    "offsets.topic.num.partitions=2",
];

/// One property for each protocol.
pub(crate) const PROTOCOLS: [&str; 2] = ["group.protocol=classic", "group.protocol=consumer"];

pub(crate) const POLL_TIMEOUT: Duration = Duration::from_millis(10);

/// Runs a test against a new broker, or against the one at `RINGLOG_TEST_BROKER`. That one may be
/// Kafka, and needs [`QUICK_GROUPS`] and `settings`.
pub(crate) fn with_broker(settings: &[&str], body: impl AsyncFn(Client) + Clone + Send + 'static) {
    if let Ok(address) = std::env::var("RINGLOG_TEST_BROKER") {
        return with_client(address.parse().expect("IP:PORT"), body);
    }
    let broker = TestBroker::start(&[QUICK_GROUPS, settings].concat());
    with_client(broker.address(), body);
}

/// Runs `body` on a reactor, and fails if it takes longer than twice [`DEADLINE`].
pub(crate) fn with_client(
    address: SocketAddr,
    body: impl AsyncFn(Client) + Clone + Send + 'static,
) {
    let options = ReactorOptions {
        spin_before_park: Duration::ZERO,
        ..ReactorOptions::default()
    };
    let thread = io::start(options, move |reactor| {
        let body = body.clone();
        async move {
            let mut options = ClientOptions::new(&address.to_string());
            options.metadata_max_age = Duration::from_millis(100);
            let client = Client::connect(&reactor, options).await.unwrap();
            reactor.timeout(2 * DEADLINE, body(client)).await
        }
    });
    let finished = thread.unwrap().join().pop().unwrap().unwrap();
    finished.expect("the test finishes in time");
}

/// Creates a topic with a random name, which tests also use as their group's.
pub(crate) async fn new_topic(client: &Client, partition_count: i32) -> String {
    let name = format!("t{:x}", client.reactor().random());
    create_topic(client, &name, partition_count).await;
    name
}

pub(crate) async fn create_topic(client: &Client, name: &str, partition_count: i32) {
    let topic = NewTopic {
        name: name.to_owned(),
        partition_count: Some(partition_count),
        ..NewTopic::default()
    };
    let created = Admin::new(client).create_topics(&[topic], false).await;
    created.unwrap().remove(0).result.unwrap();
}

/// Writes these values to each partition of a topic.
pub(crate) async fn fill(client: &Client, topic: &str, values: &[&str]) {
    let producer = Producer::new(client, ProducerOptions::default()).unwrap();
    let topic = producer.topic(topic).await.unwrap();
    let mut deliveries = Vec::new();
    for partition in 0..topic.partition_count() as i32 {
        for value in values {
            let record = ProducerRecord {
                partition: Some(partition),
                value: Some(value.as_bytes()),
                ..ProducerRecord::default()
            };
            deliveries.push(topic.send(&record).await.unwrap());
        }
    }
    for delivery in deliveries {
        delivery.wait().await.unwrap();
    }
}

/// A consumer, the records that it has received, and the calls of its listener.
pub(crate) struct Member {
    pub(crate) consumer: Consumer,
    pub(crate) records: RefCell<Vec<ConsumerRecord>>,
    pub(crate) calls: Calls,
}

/// The name of a listener's method, and its partitions.
type Call = (&'static str, Vec<i32>);

/// The name and partitions of each listener call that had any.
#[derive(Clone, Default)]
pub(crate) struct Calls(Rc<RefCell<Vec<Call>>>);

impl Calls {
    fn add(&self, name: &'static str, partitions: &[TopicPartition]) -> ListenerResult {
        if !partitions.is_empty() {
            let indexes = partitions.iter().map(|it| it.partition).collect();
            self.0.borrow_mut().push((name, indexes));
        }
        Ok(())
    }

    /// Returns the name and partition count of each call.
    pub(crate) fn counts(&self) -> Vec<(&'static str, usize)> {
        let calls = self.0.borrow();
        calls.iter().map(|(name, all)| (*name, all.len())).collect()
    }
}

impl RebalanceListener for Calls {
    async fn on_assigned(&self, _: &Consumer, partitions: &[TopicPartition]) -> ListenerResult {
        self.add("assigned", partitions)
    }

    async fn on_revoked(&self, _: &Consumer, partitions: &[TopicPartition]) -> ListenerResult {
        self.add("revoked", partitions)
    }

    async fn on_lost(&self, _: &Consumer, partitions: &[TopicPartition]) -> ListenerResult {
        self.add("lost", partitions)
    }
}

impl Member {
    /// Creates a consumer of `group` that starts at the earliest offset and has no partitions.
    pub(crate) fn new(client: &Client, group: &str, more: &[&str]) -> Member {
        let mut properties = ClientProperties::default();
        let defaults = [
            "auto.offset.reset=earliest",
            "heartbeat.interval.ms=50",
            "fetch.max.wait.ms=20",
        ];
        for property in defaults.iter().chain(more) {
            properties.add_assignment("test", property).unwrap();
        }
        let options = properties.consumer_options(ConsumerOptions::for_group(group));
        let consumer = Consumer::new(client, options.unwrap()).unwrap();
        let calls = Calls::default();
        consumer.set_listener(calls.clone());
        Member {
            consumer,
            records: RefCell::default(),
            calls,
        }
    }

    /// Creates a subscriber of `topic` in the group of the same name.
    pub(crate) fn subscribe(client: &Client, topic: &str, more: &[&str]) -> Member {
        let member = Member::new(client, topic, more);
        member.consumer.subscribe(&[topic]).unwrap();
        member
    }

    pub(crate) fn count(&self) -> usize {
        self.records.borrow().len()
    }

    pub(crate) fn partition_count(&self) -> usize {
        self.consumer.assignment().len()
    }

    /// Polls until `count` records have arrived, and removes and returns all values.
    pub(crate) async fn take(&self, count: usize) -> Vec<String> {
        poll_until(&[self], || self.count() >= count).await;
        let values = self.records.take().into_iter().flat_map(|it| it.value);
        values
            .map(|value| String::from_utf8_lossy(&value).into_owned())
            .collect()
    }
}

/// Polls the members in turn until `is_done`, and checks that no partition ever has two owners.
pub(crate) async fn poll_until(members: &[&Member], is_done: impl Fn() -> bool) {
    while !is_done() {
        for member in members {
            let records = member.consumer.poll(POLL_TIMEOUT).await.unwrap();
            member.records.borrow_mut().extend(records);
            let owned = members.iter().flat_map(|it| it.consumer.assignment());
            let mut owned: Vec<_> = owned.collect();
            owned.sort();
            assert!(owned.windows(2).all(|it| it[0] != it[1]), "{owned:?}");
        }
    }
}

/// Returns the committed offset of a partition.
pub(crate) async fn committed(consumer: &Consumer, topic: &str, index: i32) -> Option<i64> {
    let partitions = [TopicPartition::new(topic, index)];
    let offsets = consumer.committed(&partitions).await.unwrap();
    offsets.get(&partitions[0]).map(|it| it.offset)
}
