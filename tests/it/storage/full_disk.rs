//! Real file systems that fill up. The tests need a loop device, and are skipped without one.

use std::io::Write;
use std::path::Path;

use kafka_protocol::messages::CreateTopicsRequest;
use nix::sys::signal::Signal;
use ringlog_protocol::types::ErrorCode;

use crate::admin::create_topics::delete;
use crate::broker::directory;
use crate::config::apis::{TOPIC, set};
use crate::eventually;
use crate::monitoring::metrics::{free_address, get, page};
use crate::process::{BrokerProcess, start_in_vain};
use crate::records::batch;
use crate::small_disk::{SmallDisk, fill};
use crate::topics::{
    ACKS_ALL, EARLIEST, LATEST, Topic, code, create, delete_records_in, list_offset_in, new_topic,
    produce, produce_in, start_offset, values, works,
};
use crate::wire::Wire;

const RECORD_SIZE: usize = 500_000;
const RESERVE_FILE: &str = ".ringlog-reserve";

/// Kafka's default, with which a small disk holds only active segments.
const LARGE_SEGMENTS: &str = "log.segment.bytes=1073741824";

fn value(number: usize) -> String {
    format!("{number} {}", "x".repeat(RECORD_SIZE))
}

/// Produces to the partitions in turn until the disk is full. Returns the acknowledged values.
fn produce_until_full(wire: &mut Wire, topic: &Topic) -> [Vec<String>; 2] {
    let mut acknowledged = [Vec::new(), Vec::new()];
    for (number, partition) in (0..2_000).zip([0, 1].into_iter().cycle()) {
        let value = value(number);
        let response = produce_in(wire, 13, ACKS_ALL, topic, partition, &batch(&[&value]));
        if response.error_code != 0 {
            assert_eq!(response.error_code, code(ErrorCode::KafkaStorageError));
            assert!(response.error_message.unwrap().contains("disk is full"));
            return acknowledged;
        }
        acknowledged[partition as usize].push(value);
    }
    panic!("the disk never became full");
}

/// Retries one record until it is acknowledged, as a producer does.
fn produce_with_retries(wire: &mut Wire, topic: &Topic) {
    eventually("writes resume", || {
        let error = produce_in(wire, 13, ACKS_ALL, topic, 0, &batch(&["resumed"])).error_code;
        assert!([0, code(ErrorCode::KafkaStorageError)].contains(&error));
        (error == 0).then_some(())
    });
}

fn free_bytes(disk: &SmallDisk) -> u64 {
    let space = nix::sys::statvfs::statvfs(&disk.path()).unwrap();
    space.blocks_available() * space.fragment_size()
}

/// Takes every free block, as another program would.
fn fill_completely(disk: &SmallDisk) {
    let ballast = disk.path().join("ballast");
    fill(&ballast);
    let mut file = std::fs::File::options().append(true).open(ballast).unwrap();
    // A sync returns the blocks that delayed allocation had set aside.
    for _ in 0..3 {
        file.sync_all().unwrap();
        while file.write_all(&[0; 512]).is_ok() {}
    }
    assert!(free_bytes(disk) < 4096);
}

/// A way to free space, applied to the topic `large`, which has two partitions.
type Remedy = fn(&mut Wire, &Topic);

const REMEDIES: [Remedy; 3] = [
    |wire, topic| assert_eq!(delete(wire, 6, topic), 0),
    |wire, topic| {
        for partition in 0..2 {
            assert_eq!(delete_records_in(wire, 2, &topic.name, partition, -1).0, 0);
        }
    },
    |wire, topic| set(wire, (TOPIC, &topic.name), "retention.ms", "1"),
];

#[test]
fn retention_frees_a_full_volume_and_writes_resume() {
    let Some(disk) = SmallDisk::mount(100_000_000) else {
        return;
    };
    let (logs, pages) = (directory(), free_address());
    let log = logs.path().join("log");
    let listener = format!("metrics.listener={pages}");
    let settings = [
        "log.segment.bytes=10000000",
        "log.retention.ms=20000",
        &listener,
    ];
    let mut broker = BrokerProcess::start_logged(&disk.path().join("data"), &settings, &log);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 2, &[]);
    let acknowledged = produce_until_full(&mut wire, &topic);
    assert!(acknowledged[0].len() > 50, "most of the volume is usable");
    assert!(free_bytes(&disk) > 7 << 20);
    let metrics = page(pages);
    assert!(metrics.sum("ringlog_log_directory_rejected_batches_total", &[]) >= 1.0);
    assert_eq!(metrics.sum("ringlog_disk_errors_total", &[]), 0.0);
    eventually("retention deletes segments", || {
        (start_offset(&mut wire, &topic, 0) > 0).then_some(())
    });
    produce_with_retries(&mut wire, &topic);
    eventually("the full disk is logged", || {
        let logged = std::fs::read_to_string(&log).unwrap();
        (logged.contains("is full and rejects produce requests")).then_some(())
    });
    produce_until_full(&mut wire, &topic);
    broker.signal(Signal::SIGTERM);
    assert_eq!(broker.wait().code(), Some(0));
    let broker = BrokerProcess::start(&disk.path().join("data"), &settings);
    let mut wire = broker.connect();
    assert_eq!(delete(&mut wire, 6, &topic), 0);
    eventually("the topic's space is free", || {
        (page(pages).sum("ringlog_log_directory_full", &[]) == 0.0).then_some(())
    });
    works(&mut wire, "new");
}

#[test]
fn each_remedy_frees_a_disk_that_producers_filled() {
    for remedy in REMEDIES {
        let Some(disk) = SmallDisk::mount(48 << 20) else {
            return;
        };
        let broker = BrokerProcess::start(&disk.path().join("data"), &[LARGE_SEGMENTS]);
        let mut wire = broker.connect();
        let [large, small] = ["large", "small"].map(|name| create(&mut wire, name, 2, &[]));
        let acknowledged = produce_until_full(&mut wire, &large);
        assert!(values(&mut wire, &large, 1) == acknowledged[1]);
        remedy(&mut wire, &large);
        eventually("the space is freed", || {
            (free_bytes(&disk) > 24 << 20).then_some(())
        });
        produce_with_retries(&mut wire, &small);
    }
}

/// Starts on a disk without a free block, and frees it with each remedy. `leave` ends the broker
/// that wrote the records.
fn recovers_after(leave: fn(BrokerProcess, &Path)) {
    for (remedy, settings) in REMEDIES.into_iter().zip([&[][..], &[LARGE_SEGMENTS], &[]]) {
        let Some(disk) = SmallDisk::mount(48 << 20) else {
            return;
        };
        let data = disk.path().join("data");
        let broker = BrokerProcess::start(&data, settings);
        let mut wire = broker.connect();
        let [large, small] = ["large", "small"].map(|name| create(&mut wire, name, 2, &[]));
        let acknowledged = produce_until_full(&mut wire, &large);
        leave(broker, &data);
        fill_completely(&disk);
        let broker = BrokerProcess::start(&data, settings);
        let mut wire = broker.connect();
        rejects_writes_and_serves_reads(&mut wire, &large, &acknowledged);
        remedy(&mut wire, &large);
        produce_with_retries(&mut wire, &small);
        assert_eq!(values(&mut wire, &small, 0), ["resumed"]);
    }
}

#[test]
fn a_full_directory_starts_with_its_reserve_file() {
    recovers_after(|mut broker, _| broker.kill());
}

/// Releases without a reserve leave such a directory.
#[test]
fn a_full_directory_starts_without_a_reserve_file_after_a_kill() {
    recovers_after(|mut broker, data| {
        broker.kill();
        std::fs::remove_file(data.join(RESERVE_FILE)).unwrap();
    });
}

/// No zeros are left ahead of any segment.
#[test]
fn a_full_directory_starts_without_a_reserve_file_after_a_clean_stop() {
    recovers_after(|mut broker, data| {
        broker.signal(Signal::SIGTERM);
        assert_eq!(broker.wait().code(), Some(0));
        std::fs::remove_file(data.join(RESERVE_FILE)).unwrap();
    });
}

#[test]
fn each_remedy_works_after_another_program_filled_the_disk() {
    for remedy in REMEDIES {
        let Some(disk) = SmallDisk::mount(64 << 20) else {
            return;
        };
        let broker = BrokerProcess::start(&disk.path().join("data"), &[LARGE_SEGMENTS]);
        let mut wire = broker.connect();
        let [large, small] = ["large", "small"].map(|name| create(&mut wire, name, 2, &[]));
        produce_until_full(&mut wire, &large);
        fill(&disk.path().join("ballast"));
        remedy(&mut wire, &large);
        produce_with_retries(&mut wire, &small);
    }
}

fn rejects_writes_and_serves_reads(
    wire: &mut Wire,
    topic: &Topic,
    acknowledged: &[Vec<String>; 2],
) {
    let storage_error = code(ErrorCode::KafkaStorageError);
    for (partition, expected) in (0..).zip(acknowledged) {
        assert!(values(wire, topic, partition) == *expected, "{partition}");
        let ends =
            [EARLIEST, LATEST].map(|at| list_offset_in(wire, 10, topic, partition, at).offset);
        assert_eq!(ends, [0, expected.len() as i64]);
        let response = produce_in(wire, 13, ACKS_ALL, topic, partition, &batch(&["refused"]));
        assert_eq!(response.error_code, storage_error, "{partition}");
    }
    for _ in 0..3 {
        let request = CreateTopicsRequest::default()
            .with_topics(vec![new_topic("new", 1, &[])])
            .with_timeout_ms(30_000);
        assert_eq!(wire.call(7, &request).topics[0].error_code, storage_error);
    }
}

#[test]
fn a_new_directory_needs_free_space() {
    let Some(disk) = SmallDisk::mount(14 << 20) else {
        return;
    };
    let failed = start_in_vain(&disk.path(), &[], || Ok(()));
    let path = disk.path();
    failed.check(&[path.to_str().unwrap(), "full", "free some space"]);
}

/// A broker that is killed leaves what it was to remove a minute after the deletion.
#[test]
fn a_start_makes_room_of_what_was_deleted() {
    let Some(disk) = SmallDisk::mount(96 << 20) else {
        return;
    };
    let data = disk.path().join("data");
    let mut broker = BrokerProcess::start(&data, &[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    for _ in 0..60 {
        produce(&mut wire, &topic, 0, &batch(&["x".repeat(500_000)]));
    }
    assert_eq!(delete(&mut wire, 6, &topic), 0);
    broker.kill();
    fill(&disk.path().join("ballast"));
    let broker = BrokerProcess::start(&data, &[]);
    works(&mut broker.connect(), "new");
}

#[test]
fn writes_resume_when_another_program_frees_the_disk() {
    let Some(disk) = SmallDisk::mount(96 << 20) else {
        return;
    };
    let pages = free_address();
    let listener = format!("metrics.listener={pages}");
    let data = disk.path().join("data");
    let mut broker = BrokerProcess::start(&data, &[&listener]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 2, &[]);
    produce(&mut wire, &topic, 0, &batch(&["before"]));
    fill(&disk.path().join("ballast"));
    let mut acknowledged = produce_until_full(&mut wire, &topic);
    acknowledged[0].insert(0, "before".to_owned());
    rejects_writes_and_serves_reads(&mut wire, &topic, &acknowledged);
    assert_eq!(page(pages).sum("ringlog_log_directory_full", &[]), 1.0);
    assert!(get(pages, "/status").contains("\"full\": true"));
    std::fs::remove_file(disk.path().join("ballast")).unwrap();
    produce_with_retries(&mut wire, &topic);
    acknowledged[0].push("resumed".to_owned());
    assert!(data.join(RESERVE_FILE).exists());
    broker.kill();
    let broker = BrokerProcess::start(&data, &[]);
    for (partition, expected) in (0..).zip(&acknowledged) {
        assert!(values(&mut broker.connect(), &topic, partition) == *expected);
    }
}

/// `ulimit -f`: the system sends a signal besides, which ends whoever does not expect it.
#[test]
fn a_limit_on_the_size_of_files_is_as_a_full_disk() {
    let directory = directory();
    let broker = BrokerProcess::start(directory.path(), &[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 2, &[]);
    let kept = ["a", "b"].map(|value| {
        produce(&mut wire, &topic, 0, &batch(&[value]));
        value.to_owned()
    });
    broker.limit_file_size(64 << 10);
    let large = batch(&["x".repeat(500_000)]);
    let response = produce_in(&mut wire, 13, ACKS_ALL, &topic, 0, &large);
    assert_eq!(response.error_code, code(ErrorCode::KafkaStorageError));
    rejects_writes_and_serves_reads(&mut wire, &topic, &[kept.to_vec(), Vec::new()]);
}
