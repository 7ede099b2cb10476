//! Reading logs with committed, aborted and open transactions that Kafka and Ringlog have written.

use std::path::{Path, PathBuf};

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DescribeProducersRequest, EndTxnRequest, FetchRequest,
    FindCoordinatorRequest, ListOffsetsRequest, TransactionalId, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use nix::sys::signal::Signal;
use ringlog_protocol::batch::{BatchBuilder, BatchOptions, Producer};
use tempfile::TempDir;

use crate::broker::directory;
use crate::cluster::replication::{NO_TIMEOUTS, with_own_controller};
use crate::cluster_harness::wait_for;
use crate::commands::log_files::log;
use crate::eventually;
use crate::monitoring::metrics::{free_address, page};
use crate::process::BrokerProcess;
use crate::records::fetched;
use crate::storage::formats::{TIME, copy_of, topic};
use crate::topics::{
    FetchOptions, Topic, create, fetch_request, init_producer_id, list_offset_in, produce_request,
    text, topic_name,
};
use crate::wire::Wire;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data");
const KAFKAS: &str = "kafka-4.1.1-transactions";
const SAMPLES: [&str; 2] = [KAFKAS, "format-2-transactions"];

const TOPIC: &str = "orders";
const TOPIC_SETTINGS: [(&str, &str); 3] = [
    ("message.timestamp.after.max.ms", "9223372036854775807"),
    ("retention.ms", "-1"),
    ("segment.ms", "1000"),
];

const SETTINGS: [&str; 2] = ["shards=1", "transaction.state.log.num.partitions=1"];

#[derive(Clone, Copy)]
enum Step {
    /// A record of a producer, this many seconds after [`TIME`].
    Write(usize, i64),
    End(usize, bool),
}

/// One step for each offset. Segments begin at 0, 3 and 7.
const STEPS: [Step; 11] = [
    Step::Write(0, 0),
    Step::Write(1, 0),
    Step::End(1, true),
    Step::Write(0, 2),
    Step::End(0, false),
    Step::Write(0, 2),
    Step::End(0, true),
    Step::Write(1, 4),
    Step::End(1, false),
    Step::Write(2, 5),
    Step::Write(2, 5),
];
const STABLE_END: i64 = 9;

fn transactional_id(index: usize) -> TransactionalId {
    text(&format!("writer-{index}")).into()
}

fn init(wire: &mut Wire, index: usize) -> Producer {
    let id = transactional_id(index);
    let find = FindCoordinatorRequest::default().with_key_type(1);
    let find = find.with_key(id.0.clone());
    let request = init_producer_id(900_000).with_transactional_id(Some(id));
    eventually("the coordinator is ready", || {
        wire.call(3, &find);
        let response = wire.call(4, &request);
        (response.error_code == 0).then_some(Producer {
            id: response.producer_id.0,
            epoch: response.producer_epoch,
            base_sequence: 0,
        })
    })
}

fn write(wire: &mut Wire, topic: &Topic, (index, producer): (usize, Producer), second: i64) {
    let partitions = AddPartitionsToTxnTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional_id(index))
        .with_v3_and_below_producer_id(producer.id.into())
        .with_v3_and_below_producer_epoch(producer.epoch)
        .with_v3_and_below_topics(vec![partitions]);
    eventually("the partition is added", || {
        let added = &wire.call(3, &add).results_by_topic_v3_and_below[0];
        (added.results_by_partition[0].partition_error_code == 0).then_some(())
    });
    produce_in_transaction(wire, topic, (index, producer), second);
}

fn produce_in_transaction(
    wire: &mut Wire,
    topic: &Topic,
    (index, producer): (usize, Producer),
    second: i64,
) {
    let options = BatchOptions {
        producer: Some(producer),
        is_transactional: true,
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options, 0);
    builder.append(TIME + 1000 * second, None, Some(b"order"), &[]);
    let request = produce_request(11, -1, topic, 0, Some(builder.close()));
    let request = request.with_transactional_id(Some(transactional_id(index)));
    eventually("the record is written", || {
        let written = &wire.call(11, &request).responses[0].partition_responses[0];
        (written.error_code == 0).then_some(())
    });
}

/// Writes [`STEPS`] with the old transaction protocol.
fn fill(wire: &mut Wire) {
    let topic = create(wire, TOPIC, 1, &TOPIC_SETTINGS);
    let mut producers = [0, 1, 2].map(|index| init(wire, index));
    for (end_offset, step) in (1..).zip(STEPS) {
        match step {
            Step::Write(index, second) => {
                write(wire, &topic, (index, producers[index]), second);
                producers[index].base_sequence += 1;
            }
            Step::End(index, is_commit) => {
                let request = EndTxnRequest::default()
                    .with_transactional_id(transactional_id(index))
                    .with_producer_id(producers[index].id.into())
                    .with_producer_epoch(producers[index].epoch)
                    .with_committed(is_commit);
                assert_eq!(wire.call(3, &request).error_code, 0);
            }
        }
        eventually("the step is in the log", || {
            (list_offset_in(wire, 7, &topic, 0, -1).offset == end_offset).then_some(())
        });
    }
}

#[test]
#[ignore = "asks a broker to write what tests/data/*-transactions have"]
fn write_a_kafka_sample() {
    let address = std::env::var("RINGLOG_SAMPLE_KAFKA").expect("the address of a broker");
    fill(&mut Wire::connect(address.parse().unwrap()));
}

fn committed_fetch(topic: &Topic, offset: i64, options: FetchOptions) -> FetchRequest {
    fetch_request(12, topic, &[(0, offset)], options).with_isolation_level(1)
}

fn offsets(data: &PartitionData) -> Vec<i64> {
    let records = data.records.iter().flat_map(fetched);
    records.map(|record| record.offset).collect()
}

fn aborted_starts(data: &PartitionData) -> Vec<i64> {
    let aborted = data.aborted_transactions.as_ref().unwrap();
    aborted.iter().map(|it| it.first_offset).collect()
}

fn committed_offset(wire: &mut Wire, timestamp: i64) -> i64 {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(1)
        .with_topics(vec![topic]);
    let listed = &wire.call(7, &request).topics[0].partitions[0];
    assert_eq!(listed.error_code, 0);
    listed.offset
}

/// Checks a partition that has just [`STEPS`].
fn check(wire: &mut Wire) {
    let topic = topic(wire, TOPIC, 1);
    let one_batch = FetchOptions {
        partition_max_bytes: 1,
        ..FetchOptions::default()
    };
    for offset in 0..=STEPS.len() as i64 {
        let response = wire.call(12, &committed_fetch(&topic, offset, one_batch));
        let data = &response.responses[0].partitions[0];
        assert_eq!(
            (data.high_watermark, data.last_stable_offset),
            (11, STABLE_END)
        );
        let expected: (&[i64], &[i64]) = match offset {
            0..=4 => (&[offset], &[0]),
            5..=6 => (&[offset], &[]),
            7..=8 => (&[offset], &[7]),
            _ => (&[], &[]),
        };
        assert_eq!((&offsets(data)[..], &aborted_starts(data)[..]), expected);
    }
    let uncommitted = fetch_request(12, &topic, &[(0, 7)], FetchOptions::default());
    let data = &wire.call(12, &uncommitted).responses[0].partitions[0];
    assert_eq!(offsets(data), [7, 8, 9, 10]);
    assert_eq!(data.aborted_transactions, None);
    let timestamps = [-1, -3, TIME + 4000, TIME + 5000];
    let listed = timestamps.map(|timestamp| committed_offset(wire, timestamp));
    assert_eq!(listed, [STABLE_END, -1, 7, -1]);
    assert_eq!(list_offset_in(wire, 7, &topic, 0, -3).offset, 9);
}

fn describe_producers() -> DescribeProducersRequest {
    let partitions = TopicRequest::default()
        .with_name(topic_name(TOPIC))
        .with_partition_indexes(vec![0]);
    DescribeProducersRequest::default().with_topics(vec![partitions])
}

fn marker(producer_id: i64, producer_epoch: i16, is_commit: bool) -> WriteTxnMarkersRequest {
    let partitions = WritableTxnMarkerTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(producer_id.into())
        .with_producer_epoch(producer_epoch)
        .with_transaction_result(is_commit)
        .with_topics(vec![partitions]);
    WriteTxnMarkersRequest::default().with_markers(vec![marker])
}

fn marker_error(response: &WriteTxnMarkersResponse) -> i16 {
    response.markers[0].topics[0].partitions[0].error_code
}

/// Aborts the open transaction while a fetch waits at the last stable offset.
fn abort_during_a_fetch(broker: &BrokerProcess) {
    let (mut wire, mut reader) = (broker.connect(), broker.connect());
    let request = describe_producers();
    let mut producers = wire.call(0, &request).topics.remove(0).partitions.remove(0);
    producers
        .active_producers
        .retain(|it| it.current_txn_start_offset >= 0);
    let [open] = &producers.active_producers[..] else {
        panic!("{producers:?}");
    };
    assert_eq!(
        (open.current_txn_start_offset, open.last_sequence),
        (STABLE_END, 1)
    );
    let waiting = FetchOptions {
        max_wait_ms: 600_000,
        ..FetchOptions::default()
    };
    let request = committed_fetch(&topic(&mut wire, TOPIC, 1), STABLE_END, waiting);
    let sent = reader.send(12, &request);
    let request = marker(open.producer_id.0, open.producer_epoch as i16, false);
    assert_eq!(marker_error(&wire.call(1, &request)), 0);
    let data = &reader.receive(sent).responses[0].partitions[0];
    assert_eq!(data.last_stable_offset, 12);
    assert_eq!(
        (offsets(data)[0], aborted_starts(data)),
        (STABLE_END, vec![STABLE_END])
    );
}

/// Copies a sample and empties its `__transaction_state`. The coordinator would otherwise abort the
/// open transaction, which has timed out.
fn without_coordinator(sample: &Path) -> TempDir {
    let directory = copy_of(sample);
    for entry in std::fs::read_dir(directory.path().join("__transaction_state-0")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.to_str().unwrap();
        if name.ends_with(".log") || name.ends_with("index") {
            std::fs::write(&path, b"").unwrap();
        } else if name.ends_with(".snapshot") || name.ends_with("ringlog-checkpoint") {
            std::fs::remove_file(&path).unwrap();
        }
    }
    let path = directory.path().join("recovery-point-offset-checkpoint");
    let mut emptied = String::new();
    for line in std::fs::read_to_string(&path).unwrap().lines() {
        emptied += if line.starts_with("__transaction_state ") {
            "__transaction_state 0 0"
        } else {
            line
        };
        emptied.push('\n');
    }
    std::fs::write(&path, emptied).unwrap();
    directory
}

fn start(directory: &Path, more: &[&str]) -> BrokerProcess {
    BrokerProcess::start(directory, &[&SETTINGS[..], more].concat())
}

fn stop(mut broker: BrokerProcess) {
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
}

fn index_path(directory: &Path, base_offset: i64) -> PathBuf {
    directory.join(format!("{TOPIC}-0/{base_offset:020}.txnindex"))
}

#[test]
fn the_samples_are_read_on_every_fetch_path() {
    for sample in SAMPLES {
        let directory = without_coordinator(&Path::new(DATA).join(sample));
        for path in ["direct", "sendfile", "splice"] {
            let mut broker = start(directory.path(), &[&format!("fetch.path={path}")]);
            check(&mut broker.connect());
            broker.kill();
        }
        let properties = std::fs::read_to_string(directory.path().join("meta.properties"));
        assert!(properties.unwrap().contains("ringlog.format.data=2\n"));
        let pages = free_address();
        let broker = start(directory.path(), &[&format!("metrics.listener={pages}")]);
        let lag = || page(pages).sum("ringlog_last_stable_offset_lag_max", &[]);
        let age = || page(pages).sum("ringlog_oldest_open_transaction_age_seconds", &[]);
        assert_eq!(lag(), 2.0);
        eventually("the transaction is a second old", || {
            (age() >= 1.0).then_some(())
        });
        abort_during_a_fetch(&broker);
        assert_eq!((lag(), age()), (0.0, 0.0));
        stop(broker);
        let ran = log("verify", &["--deep"], directory.path());
        assert_eq!(ran.code, Some(0), "{}", ran.stdout);
    }
}

#[test]
fn rebuilt_indexes_equal_kafkas_and_verify_finds_wrong_ones() {
    let sample = Path::new(DATA).join(KAFKAS);
    let directory = without_coordinator(&sample);
    stop(start(directory.path(), &[]));
    let [first, second] = [3, 7].map(|base_offset| index_path(directory.path(), base_offset));
    std::fs::rename(&first, &second).unwrap();
    let ran = log("verify", &[], directory.path());
    assert_eq!(ran.code, Some(1));
    for told in ["at offset 4 is not listed", "no abort marker at offset 4"] {
        assert!(ran.stdout.contains(told), "{}", ran.stdout);
    }
    let broker = start(directory.path(), &[]);
    check(&mut broker.connect());
    stop(broker);
    for base_offset in [3, 7] {
        let read = |directory| std::fs::read(index_path(directory, base_offset)).unwrap();
        assert_eq!(read(directory.path()), read(&sample));
    }
}

#[test]
fn transactions_are_read_from_the_tail_cache_and_after_a_kill() {
    let directory = directory();
    let mut broker = start(directory.path(), &[]);
    fill(&mut broker.connect());
    check(&mut broker.connect());
    broker.kill();
    let broker = start(directory.path(), &[]);
    check(&mut broker.connect());
    stop(broker);
}

/// Waits until a replica has `high_watermark`, and returns its last stable offset. The records
/// below that and their aborted transaction at offset 0 must be there.
fn stable_end_on(mut wire: Wire, topic: &Topic, high_watermark: i64) -> i64 {
    let data = wait_for("the high watermark", || {
        let request = committed_fetch(topic, 0, FetchOptions::default());
        let data = wire
            .call(12, &request)
            .responses
            .remove(0)
            .partitions
            .remove(0);
        let (found, stable_end) = (offsets(&data), data.last_stable_offset);
        assert!(
            Vec::from_iter(0..stable_end).starts_with(&found),
            "{found:?}"
        );
        // A fetch from disk ends where the segment does, until a checkpoint has written the rest.
        let is_whole = found.len() as i64 == stable_end;
        (data.high_watermark == high_watermark && is_whole).then_some(data)
    });
    assert_eq!(aborted_starts(&data), [0]);
    data.last_stable_offset
}

#[test]
fn every_replica_waits_for_the_high_watermark_to_pass_a_marker() {
    let unverified = "transaction.partition.verification.enable=false";
    let mut cluster = with_own_controller(&[NO_TIMEOUTS[0], NO_TIMEOUTS[1], unverified]);
    let topic = cluster.create_topic(TOPIC, &[&[1, 2, 3]], &TOPIC_SETTINGS);
    let mut wire = cluster.leader(&topic, 0);
    for id in [0, 1] {
        let producer = Producer {
            id,
            epoch: 0,
            base_sequence: 0,
        };
        produce_in_transaction(&mut wire, &topic, (id as usize, producer), 0);
    }
    assert_eq!(marker_error(&wire.call(1, &marker(0, 0, false))), 0);
    for id in 1..=3 {
        assert_eq!(stable_end_on(cluster.connect(id), &topic, 3), 1);
    }
    cluster.pause(3);
    let _unanswered = wire.send(1, &marker(1, 0, true));
    let open_count = |id| {
        let described = cluster.connect(id).call(0, &describe_producers());
        let producers = described.topics[0].partitions[0].active_producers.iter();
        producers
            .filter(|it| it.current_txn_start_offset >= 0)
            .count()
    };
    wait_for("the marker", || (open_count(1) == 0).then_some(()));
    let copy = cluster.data(2).join(format!("{TOPIC}-0"));
    wait_for("its copy", || {
        let dumped = log("dump", &["--records"], &copy.join(format!("{:020}.log", 0)));
        dumped.stdout.contains("COMMIT").then_some(())
    });
    for id in 1..=2 {
        assert_eq!(stable_end_on(cluster.connect(id), &topic, 3), 1);
    }
    cluster.kill(1);
    cluster.resume(3);
    assert_eq!(stable_end_on(cluster.connect(2), &topic, 4), 4);
    cluster.start_nodes(&[1]);
    for id in [1, 3] {
        assert_eq!(stable_end_on(cluster.connect(id), &topic, 4), 4);
    }
}
