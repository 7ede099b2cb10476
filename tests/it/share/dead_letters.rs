//! Dead-letter topics of share groups: their records, their guards, and failures on the way.

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use ringlog_protocol::batch::{
    BatchBuilder, BatchIter, BatchOptions, Codec, CrcCheck, Decompressor, Header, RecordIter,
};
use ringlog_protocol::types::ErrorCode;

use crate::broker::TestBroker;
use crate::cluster::replication::{NO_TIMEOUTS, with_own_controller};
use crate::cluster_harness::{Roles, TestCluster, wait_for};
use crate::config::apis::{TOPIC, set};
use crate::records::{batch, compressed, now};
use crate::share::failover::create_queue;
use crate::share_worker::{
    ACCEPT, GAP, GROUP_RESOURCE, NOTHING, REJECT, RELEASE, SETTINGS, Worker, figures, fill,
    group_id, start,
};
use crate::storage::corruption::flip;
use crate::topics::{
    FetchOptions, Topic, create, delete_records_in, end_offset, fetch_in, produce, produce_in,
    text, topic_name, values,
};
use crate::wire::Wire;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic,
};

const NAME: &str = "errors.deadletterqueue.topic.name";
const COPY: &str = "errors.deadletterqueue.copy.record.enable";
const ENABLED: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");

fn copy_to(wire: &mut Wire, name: &str) {
    set(wire, GROUP_RESOURCE, COPY, "true");
    set(wire, GROUP_RESOURCE, NAME, name);
}

/// Returns the stored start offset and the lag.
fn progress(wire: &mut Wire) -> Option<(i64, i64)> {
    let topic = DescribeShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name("t"))
        .with_partitions(vec![0]);
    let group = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(group_id())
        .with_topics(Some(vec![topic]));
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
    let response = wire.call(1, &request);
    let partition = &response.groups[0].topics.first()?.partitions[0];
    Some((partition.start_offset, partition.lag))
}

fn wait_for_progress(wire: &mut Wire, expected: (i64, i64)) {
    wait_for("the start offset and lag", || {
        progress(wire).filter(|it| *it == expected)
    });
}

/// Returns the key, value and headers of each record as a line.
fn letters(wire: &mut Wire, topic: &Topic) -> Vec<String> {
    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or(b"-")).into_owned();
    let records = fetch_in(wire, 12, topic, (0, 0), FetchOptions::default())
        .records
        .unwrap();
    let mut lines = Vec::new();
    for batch in BatchIter::new(&records, CrcCheck::Verify) {
        let payload = Decompressor::new().records(&batch, 1 << 20).unwrap();
        for record in RecordIter::new(batch.header(), &payload).map(Result::unwrap) {
            let mut fields = vec![text(record.key), text(record.value)];
            for header in record.headers {
                fields.push(format!("{}={}", text(Some(header.key)), text(header.value)));
            }
            lines.push(fields.join(" ").replace("__dlq.errors.", "."));
        }
    }
    lines
}

fn context(offset: i64, count: i16, message: &str) -> String {
    let source = format!(".topic=t .partition=0 .offset={offset} .group=g");
    format!("{source} .delivery.count={count} .message=Offset {message}.")
}

fn rejected(offset: i64) -> String {
    context(offset, 1, "rejected by client")
}

/// Acquires all records and rejects them.
fn reject_all(broker: &TestBroker, topic: &Topic, last: i64) {
    let mut worker = Worker::new(broker.connect(), "a", topic);
    assert_eq!(worker.take(1000), [(0, last, 1)]);
    worker.acknowledge(0, last, REJECT);
}

#[test]
fn rejected_and_exhausted_records_are_copied_with_their_context() {
    let (broker, mut wire, topic) = start(&["group.share.delivery.count.limit=2"], &[]);
    let wire = &mut wire;
    let dead = create(wire, "dlq.t", 1, &[ENABLED]);
    copy_to(wire, "dlq.t");
    let keys: [&[u8]; 2] = [b"trace", b"__dlq.errors.group"];
    let headers = keys.map(|key| Header {
        key,
        value: Some(b"7"),
    });
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(now(), Some(b"k"), Some(b"a"), &headers);
    produce(wire, &topic, 0, &builder.close());
    produce(wire, &topic, 0, &compressed(&["b", "c", "d"], Codec::Zstd));
    let mut worker = Worker::new(broker.connect(), "a", &topic);
    assert_eq!(worker.take(10), [(0, 3, 1)]);
    assert_eq!(
        worker.try_acknowledge(&[(0, 3, &[REJECT, ACCEPT, RELEASE, GAP])]),
        0
    );
    assert_eq!(worker.take(10), [(2, 2, 2)]);
    drop(worker);
    wait_for_progress(wire, (4, 0));
    let exhausted = context(2, 2, "delivery count exceeded the threshold");
    assert_eq!(
        letters(wire, &dead),
        [
            format!("k a {} trace=7", rejected(0)),
            format!("- c {exhausted}")
        ]
    );
    assert_eq!(figures(&broker).counts.dead_lettered, 2);
}

#[test]
fn an_automatically_created_topic_gets_only_the_context_by_default() {
    let auto_create = "errors.deadletterqueue.auto.create.topics.enable=true";
    let (broker, mut wire, topic) = start(&[auto_create], &[]);
    set(&mut wire, GROUP_RESOURCE, NAME, "dlq.new");
    fill(&mut wire, &topic, 0..1, 1);
    reject_all(&broker, &topic, 0);
    wait_for_progress(&mut wire, (1, 0));
    let dead = Topic {
        name: "dlq.new".to_owned(),
        ..Topic::unknown()
    };
    assert_eq!(letters(&mut wire, &dead), [format!("- - {}", rejected(0))]);
}

#[test]
fn records_wait_for_a_usable_topic_across_a_restart_and_a_deletion() {
    let tiny = ("max.message.bytes", "100");
    for (name, configs) in [
        ("other", &[ENABLED][..]),
        ("dlq.off", &[]),
        ("dlq.tiny", &[ENABLED, tiny]),
    ] {
        let (mut broker, mut wire, topic) = start(&[], &[]);
        let unusable = create(&mut wire, name, 1, configs);
        copy_to(&mut wire, name);
        fill(&mut wire, &topic, 0..6, 3);
        reject_all(&broker, &topic, 5);
        assert_eq!(delete_records_in(&mut wire, 2, "t", 0, 1), (0, 1));
        assert_eq!(figures(&broker).dead_letters_pending, 6);
        broker.restart(&SETTINGS);
        let wire = &mut broker.connect();
        wait_for_progress(wire, (0, 6));
        let dead = create(wire, "dlq.t", 1, &[ENABLED]);
        set(wire, (TOPIC, "dlq.t"), "max.message.bytes", "500");
        copy_to(wire, "dlq.t");
        assert_eq!(
            Worker::new(broker.connect(), "b", &topic).take_now(),
            NOTHING
        );
        wait_for_progress(wire, (6, 0));
        assert_eq!(values(wire, &dead, 0), ["", "1", "2", "3", "4", "5"]);
        assert_eq!(end_offset(wire, &unusable, 0), 0, "{name}");
    }
}

#[test]
fn removing_the_topic_from_the_group_archives_the_waiting_records() {
    let (broker, mut wire, topic) = start(&[], &[]);
    copy_to(&mut wire, "dlq.missing");
    fill(&mut wire, &topic, 0..2, 2);
    reject_all(&broker, &topic, 1);
    assert_eq!(progress(&mut wire), Some((0, 2)));
    copy_to(&mut wire, "");
    wait_for_progress(&mut wire, (2, 0));
    assert_eq!(figures(&broker).counts.dead_lettered, 0);
}

#[test]
fn a_new_leader_writes_the_dead_letters_of_a_killed_one_to_another_broker() {
    let mut cluster = with_own_controller(&[&SETTINGS[..], &NO_TIMEOUTS].concat());
    copy_to(&mut cluster.connect(1), "dlq.t");
    let topic = create_queue(&cluster, &[1, 2], &[]);
    let dead = cluster.create_topic("dlq.t", &[&[3]], &[]);
    let mut worker = Worker::new(cluster.connect(1), "a", &topic);
    assert_eq!(worker.take(10), [(0, 9, 1)]);
    worker.acknowledge(4, 9, ACCEPT);
    worker.acknowledge(1, 3, REJECT);
    for id in 1..=3 {
        wait_for_progress(&mut cluster.connect(id), (0, 4));
    }
    cluster.kill(1);
    let mut worker = Worker::new(cluster.leader(&topic, 0), "b", &topic);
    assert_eq!(worker.take(10), [(0, 0, 1)]);
    let wire = &mut cluster.connect(3);
    set(wire, (TOPIC, "dlq.t"), ENABLED.0, ENABLED.1);
    wait_for_progress(wire, (0, 1));
    assert_eq!(
        letters(wire, &dead),
        [1, 2, 3].map(|it| format!("- x {}", rejected(it)))
    );
}

/// Returns text that gzip cannot fit into 1,000 bytes.
fn noise() -> String {
    let mut random = fastrand::Rng::with_seed(1);
    (0..3000).map(|_| random.alphanumeric()).collect()
}

#[test]
fn a_large_record_is_compressed_or_loses_its_value_and_then_its_key() {
    let (broker, mut wire, topic) = start(&[], &[]);
    let (size, decompressed) = (
        ("max.message.bytes", "1000"),
        ("max.decompressed.message.bytes", "4000"),
    );
    let dead = create(&mut wire, "dlq.t", 1, &[ENABLED, size, decompressed]);
    copy_to(&mut wire, "dlq.t");
    let (long, longer, noise) = ("x".repeat(2000), "x".repeat(5000), noise());
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    for (key, value) in [
        ("a", "1"),
        ("b", &long),
        ("c", &longer),
        ("d", &noise),
        (&noise, "2"),
        ("f", "3"),
    ] {
        builder.append(now(), Some(key.as_bytes()), Some(value.as_bytes()), &[]);
    }
    produce(&mut wire, &topic, 0, &builder.close());
    reject_all(&broker, &topic, 5);
    wait_for_progress(&mut wire, (6, 0));
    let expected = [
        format!("a 1 {}", rejected(0)),
        format!("b {long} {}", rejected(1)),
        format!("c - {} .omitted=value too large", rejected(2)),
        format!("d - {} .omitted=value too large", rejected(3)),
        format!("- - {} .omitted=record too large", rejected(4)),
        format!("f 3 {}", rejected(5)),
    ];
    assert_eq!(letters(&mut wire, &dead), expected);
    let metrics =
        crate::monitoring::metrics::get(broker.info().metrics_address.unwrap(), "/metrics");
    let counts = metrics
        .lines()
        .filter(|it| it.starts_with("ringlog_share_dead_letter_incomplete"));
    let counts = counts.map(|it| it.rsplit(' ').next().unwrap().parse::<u64>().unwrap());
    assert_eq!(counts.sum::<u64>(), 3);
}

#[test]
fn a_compacted_topic_gets_a_key_for_each_record_and_no_tombstone() {
    let (broker, mut wire, topic) = start(&[], &[]);
    let configs = [
        ENABLED,
        ("cleanup.policy", "compact"),
        ("max.message.bytes", "1000"),
    ];
    let dead = create(&mut wire, "dlq.t", 1, &configs);
    copy_to(&mut wire, "dlq.t");
    produce(&mut wire, &topic, 0, &batch(&["a", &noise()]));
    reject_all(&broker, &topic, 1);
    wait_for_progress(&mut wire, (2, 0));
    let expected = [
        format!("t-0@0 a {}", rejected(0)),
        format!("t-0@1  {} .omitted=value too large", rejected(1)),
    ];
    assert_eq!(letters(&mut wire, &dead), expected);
}

#[test]
fn only_the_records_of_a_corrupt_batch_lose_their_copies() {
    let (mut broker, mut wire, topic) = start(&[], &[]);
    copy_to(&mut wire, "dlq.t");
    fill(&mut wire, &topic, 0..6, 2);
    reject_all(&broker, &topic, 5);
    broker.stop();
    let segment = broker.directory().join("t-0/00000000000000000000.log");
    flip(&segment, 2 * batch(&["0", "1"]).len() as u64 - 2);
    broker.start_again(&SETTINGS);
    let wire = &mut broker.connect();
    wait_for_progress(wire, (0, 6));
    let dead = create(wire, "dlq.t", 1, &[ENABLED]);
    assert_eq!(
        Worker::new(broker.connect(), "b", &topic).take_now(),
        NOTHING
    );
    wait_for_progress(wire, (6, 0));
    assert_eq!(values(wire, &dead, 0), ["0", "1", "", "", "4", "5"]);
    assert!(letters(wire, &dead)[3].ends_with(".omitted=record corrupt"));
}

#[test]
fn another_broker_applies_its_own_size_limit_and_needs_no_write_permission() {
    let acls = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ];
    let nodes = [(1, Roles::Combined), (2, Roles::Broker)];
    let mut cluster = TestCluster::new(&nodes, &[&SETTINGS[..], &NO_TIMEOUTS, &acls].concat());
    cluster.configure(2, "message.max.bytes=1000");
    cluster.format_and_start(&[1, 2]);
    let wire = &mut cluster.connect(2);
    copy_to(wire, "dlq.t");
    let topic = create_queue(&cluster, &[1], &[]);
    let dead = cluster.create_topic("dlq.t", &[&[2]], &[ENABLED]);
    // Allowing READ denies all other operations.
    let read = AclCreation::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("dlq.t"))
        .with_principal(text("User:*"))
        .with_host(text("*"))
        .with_operation(3)
        .with_permission_type(3);
    wire.call(3, &CreateAclsRequest::default().with_creations(vec![read]));
    let denied = produce_in(wire, 13, 1, &dead, 0, &batch(&["x"])).error_code;
    assert_eq!(denied, ErrorCode::TopicAuthorizationFailed.code());
    cluster.produce(&topic, 0, &batch(&[noise()]));
    let mut worker = Worker::new(cluster.connect(1), "a", &topic);
    assert_eq!(worker.take(100), [(0, 10, 1)]);
    worker.acknowledge(0, 8, ACCEPT);
    worker.acknowledge(9, 10, REJECT);
    wait_for_progress(wire, (11, 0));
    assert_eq!(values(wire, &dead, 0), ["x", ""]);
}
