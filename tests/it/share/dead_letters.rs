//! Dead-letter topics of share groups: their records, their guards, and failures on the way.

use ringlog::batch::{BatchBuilder, BatchIter, BatchOptions, Codec, CrcCheck, Header, RecordIter};

use crate::broker::TestBroker;
use crate::cluster::replication::{NO_TIMEOUTS, with_own_controller};
use crate::cluster_harness::wait_for;
use crate::config::apis::{TOPIC, set};
use crate::latest::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic,
};
use crate::records::{compressed, now};
use crate::share::failover::create_queue;
use crate::share_worker::{
    ACCEPT, GAP, GROUP_RESOURCE, NOTHING, REJECT, RELEASE, SETTINGS, Worker, figures, fill,
    group_id, start,
};
use crate::topics::{
    FetchOptions, Topic, create, delete_records_in, end_offset, fetch_in, produce, topic_name,
    values,
};
use crate::wire::Wire;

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
        for record in RecordIter::new(batch.header(), batch.payload()).map(Result::unwrap) {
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
