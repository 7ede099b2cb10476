//! What a Fetch response holds when its records are on disk, and what may happen while it is sent.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use ringlog_io::sim::{DiskFault, DiskLimits, Link, MachineId};
use ringlog_protocol::batch::{BatchBuilder, BatchIter, BatchOptions, CrcCheck};
use ringlog_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use ringlog_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::messages::*;

use super::rig::{PRODUCE_VERSION, Rig, SECOND, connect, production};
use crate::wire::{text, topic_name};

const MIB: usize = 1 << 20;
const BATCH_SIZE: usize = 250_000;
const FETCH_VERSION: i16 = 12;

const PATHS: [&str; 2] = ["fetch.path=direct", "fetch.path=sendfile"];
const UNCACHED: &str = "shard.tail.cache.bytes=0";
const SMALL_SEGMENTS: &str = "log.segment.bytes=1048576";

const SLOW_LINK: Link = Link {
    round_trip: Duration::from_millis(10),
    bytes_per_second: 1_000_000,
    window_size: 256 << 10,
};

/// Starts a single node whose partitions have this many batches.
fn filled(settings: &[&str], batch_counts: &[usize]) -> Rig {
    let rig = Rig::start(0, 1, settings);
    rig.create("t", batch_counts.len() as i32, &[1]);
    fill(&rig, batch_counts);
    rig
}

fn fill(rig: &Rig, batch_counts: &[usize]) {
    for (partition, &count) in (0..).zip(batch_counts) {
        let request = production("t", partition, BATCH_SIZE);
        for _ in 0..count {
            produce(rig, request.clone());
        }
    }
}

fn produce(rig: &Rig, request: ProduceRequest) {
    let response = rig.call(1, PRODUCE_VERSION, request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// Asks for the first partitions from these offsets on, with the usual limit for the response.
fn request(offsets: &[i64], partition_size_max: usize) -> FetchRequest {
    let partitions = (0..).zip(offsets).map(|(partition, &offset)| {
        FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(partition_size_max as i32)
    });
    let topic = FetchTopic::default()
        .with_topic(topic_name("t"))
        .with_partitions(partitions.collect());
    FetchRequest::default()
        .with_max_bytes(50 << 20)
        .with_topics(vec![topic])
}

/// Returns the number of records for each partition.
fn record_counts(response: &FetchResponse) -> Vec<usize> {
    let counts = response.responses[0].partitions.iter().map(|data| {
        assert_eq!(data.error_code, 0);
        let batches = BatchIter::new(data.records.as_deref().unwrap_or(&[]), CrcCheck::Verify);
        batches.map(|it| it.record_count as usize).sum()
    });
    counts.collect()
}

/// Fetches `count` times in a row. Returns each response's time and number of records.
fn consume(
    rig: &Rig,
    partition_count: usize,
    limit: usize,
    count: usize,
) -> Vec<(Duration, usize)> {
    let address = rig.address(1);
    rig.sim.run(MachineId::FIRST, move |reactor| async move {
        let mut wire = connect(&reactor, address).await;
        let (mut offsets, mut responses) = (vec![0; partition_count], Vec::new());
        for _ in 0..count {
            let began = reactor.now();
            let response = wire.call(FETCH_VERSION, &request(&offsets, limit)).await;
            let counts = record_counts(&response.unwrap().unwrap());
            responses.push((reactor.now().since(began), counts.iter().sum()));
            for (offset, count) in offsets.iter_mut().zip(counts) {
                *offset += count as i64;
            }
        }
        responses
    })
}

fn limit_disk(rig: &Rig, bytes_per_second: u64) {
    let limits = DiskLimits {
        latency: Duration::from_millis(1),
        operations_per_second: 10_000,
        bytes_per_second,
        flush_time: Duration::ZERO,
        burst: Duration::ZERO,
    };
    rig.sim.run_for(10 * SECOND);
    (rig.sim).limit_disk(rig.node(1).machine, Path::new("/"), limits);
}

#[test]
fn a_slow_disk_shortens_responses_instead_of_delaying_them() {
    for path in PATHS {
        for batch_counts in [&[160][..], &[4; 40]] {
            let rig = filled(&[UNCACHED, path, "shards=1"], batch_counts);
            limit_disk(&rig, 3_000_000);
            let responses = consume(&rig, batch_counts.len(), 50 * MIB, 3);
            let is_in_time = |&(time, count): &(Duration, usize)| time < 8 * SECOND && count > 0;
            assert!(responses.iter().all(is_in_time), "{path}: {responses:?}");
        }
    }
}

#[test]
fn records_that_the_page_cache_cannot_serve_do_not_prolong_a_late_response() {
    let settings = [UNCACHED, "fetch.path=sendfile", "shards=1"];
    let mut rig = filled(&settings, &[&[0][..], &[4; 40]].concat());
    // It stays in the last page of the active segment.
    produce(&rig, production("t", 0, 100));
    rig.sim.kill(rig.node(1).process);
    rig.restart(&settings);
    limit_disk(&rig, 3_000_000);
    let began = rig.sim.now();
    let counts = record_counts(&rig.call(1, FETCH_VERSION, request(&[0; 41], MIB)));
    let time = rig.sim.now().since(began);
    assert!(counts[0] == 1 && time < 8 * SECOND, "{counts:?}, {time:?}");
}

#[test]
fn a_slow_connection_gets_what_it_receives_in_time() {
    // A first response that needs no memory is as large as in Kafka.
    for (path, first) in PATHS.into_iter().zip([0, 1]) {
        let rig = filled(&[UNCACHED, path, "log.segment.bytes=20000000"], &[160]);
        (rig.sim).set_link(MachineId::FIRST, rig.node(1).machine, SLOW_LINK);
        let responses = consume(&rig, 1, 50 * MIB, 4);
        let is_in_time = |&(time, count): &(Duration, usize)| time < 6 * SECOND && count > 0;
        let is_met = responses[first..].iter().all(is_in_time);
        assert!(is_met, "{path}: {responses:?}");
    }
}

#[test]
fn the_disk_reads_the_next_full_response_while_the_link_carries_one() {
    let link = Link {
        round_trip: Duration::from_millis(1),
        bytes_per_second: 100_000_000,
        window_size: MIB,
    };
    let rig = filled(&[UNCACHED, "fetch.path=direct"], &[160]);
    limit_disk(&rig, 125_000_000);
    (rig.sim).set_link(MachineId::FIRST, rig.node(1).machine, link);
    let responses = consume(&rig, 1, 6 * MIB, 5);
    // In simulated time, the link needs 63 ms, and the disk 50 ms.
    let is_met = |&(time, count): &(Duration, usize)| time.as_millis() < 80 && count == 25;
    assert!(responses[2..].iter().all(is_met), "{responses:?}");
}

#[test]
fn a_large_backlog_leaves_space_to_the_partitions_after_it() {
    for path in PATHS {
        let rig = filled(&[UNCACHED, path, "shards=1"], &[60, 2, 2]);
        limit_disk(&rig, 3_000_000);
        let request = request(&[0; 3], 50 * MIB).with_max_bytes(10 << 20);
        let counts = record_counts(&rig.call(1, FETCH_VERSION, request));
        assert!(counts.iter().all(|&it| it > 0), "{path}: {counts:?}");
    }
}

#[test]
fn a_higher_partition_limit_does_not_shrink_a_response() {
    let rig = filled(&[UNCACHED, SMALL_SEGMENTS, "shards=1"], &[20; 6]);
    let request = request(&[0; 6], 50 * MIB).with_max_bytes(8 << 20);
    assert_eq!(record_counts(&rig.call(1, FETCH_VERSION, request)), [4; 6]);
}

#[test]
fn an_owner_gets_the_space_that_the_others_leave() {
    let settings = ["shards=4", "shard.balance.enable=false"];
    let rig = filled(&settings, &[40, 1, 1, 1]);
    let request = request(&[0; 4], 50 * MIB).with_max_bytes(8 << 20);
    let counts = record_counts(&rig.call(1, FETCH_VERSION, request));
    assert_eq!(counts, [30, 1, 1, 1]);
    let fetched_size = rig.metric("fetched_memory_bytes_total") as usize;
    assert_eq!(fetched_size / BATCH_SIZE, 33, "each byte counts once");
}

#[test]
fn a_response_never_has_only_the_empty_batch_that_ends_a_cleaned_segment() {
    for path in PATHS {
        let compacted = ["log.cleanup.policy=compact", "log.cleaner.backoff.ms=100"];
        let settings = [&[UNCACHED, SMALL_SEGMENTS, path][..], &compacted].concat();
        let rig = filled(&settings, &[0]);
        for offset in 0..13_u8 {
            // The last record of each segment is replaced.
            let key = if offset % 4 == 3 { u8::MAX } else { offset };
            let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
            builder.append(0, Some(&[key]), Some(&vec![7; BATCH_SIZE]), &[]);
            let mut request = production("t", 0, 0);
            request.topic_data[0].partition_data[0].records = Some(builder.close());
            produce(&rig, request);
        }
        rig.within(60 * SECOND, || {
            rig.metric("cleaner_removed_records_total") == 2.0
        });
        for offset in 0..13 {
            let response = rig.call(1, FETCH_VERSION, request(&[offset], MIB));
            assert_ne!(record_counts(&response), [0], "{path}, offset {offset}");
        }
        // The client's limit still holds.
        let response = rig.call(1, FETCH_VERSION, request(&[3], 1_000));
        let records = &response.responses[0].partitions[0].records;
        assert!(records.as_ref().map_or(0, Bytes::len) < 1_000);
    }
}

/// So little memory defers most records of a response from the tail cache.
const DEFERRING: [&str; 3] = [
    "shard.response.memory.bytes=1048576",
    "log.retention.check.interval.ms=100",
    SMALL_SEGMENTS,
];

/// Calls `meanwhile` while a slow client receives partition 0, which must have `count` records.
fn check_response_survives(rig: &Rig, count: usize, link: Link, meanwhile: impl FnOnce()) {
    let (address, client) = (rig.address(1), rig.sim.add_machine());
    rig.sim.set_link(client, rig.node(1).machine, link);
    let process = rig.sim.start(client, 1, move |reactor| async move {
        let mut wire = connect(&reactor, address).await;
        let response = wire.call(FETCH_VERSION, &request(&[0], 50 * MIB)).await;
        let response = response.expect("the connection stays open").unwrap();
        assert_eq!(record_counts(&response), [count]);
    });
    rig.sim.run_for(SECOND);
    meanwhile();
    assert!(rig.sim.is_running(process), "the response ended too early");
    rig.sim.run_until(|it| !it.is_running(process));
}

#[test]
fn a_response_survives_the_deletion_of_its_records() {
    let small_tail = ["shards=1", "shard.tail.cache.bytes=16777216"];
    let rig = filled(&[&DEFERRING[..], &small_tail].concat(), &[40, 0]);
    check_response_survives(&rig, 40, SLOW_LINK, || {
        let partition = DeleteRecordsPartition::default().with_offset(39);
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
        let response = rig.call(1, 2, request.with_timeout_ms(1_000));
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        // Only the deleted files then have the records.
        fill(&rig, &[0, 80]);
        let (machine, path) = (rig.node(1).machine, "/data/t-0/00000000000000000032.log");
        let is_deleted = || rig.sim.file_contents(machine, Path::new(path)).is_none();
        rig.within(5 * SECOND, is_deleted);
    });
}

#[test]
fn a_response_survives_a_move_between_log_directories() {
    let rig = filled(&[DEFERRING[0], "log.dirs=/data/a,/data/b"], &[80]);
    let has_log = |directory: &str| {
        let path = Path::new(directory).join("t-0/partition.metadata");
        rig.sim.file_contents(rig.node(1).machine, &path).is_some()
    };
    let target = if has_log("/data/a") {
        "/data/b"
    } else {
        "/data/a"
    };
    check_response_survives(&rig, 80, SLOW_LINK, || {
        // The replica stays closed for longer than the link needs for a window.
        (rig.sim).delay_disk(rig.node(1).machine, DiskFault::Name, SECOND / 2);
        let topic = AlterReplicaLogDirTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![0]);
        let directory = AlterReplicaLogDir::default()
            .with_path(text(target))
            .with_topics(vec![topic]);
        let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![directory]);
        let response = rig.call(1, 2, request);
        assert_eq!(response.results[0].partitions[0].error_code, 0);
        rig.within(15 * SECOND, || has_log(target));
    });
}

#[test]
fn a_response_survives_the_isolation_of_its_leader() {
    let rig = Rig::start(0, 3, &DEFERRING);
    rig.create("t", 1, &[1, 2, 3]);
    fill(&rig, &[40]);
    let link = Link {
        bytes_per_second: 200_000,
        ..SLOW_LINK
    };
    check_response_survives(&rig, 40, link, || {
        for other in [2, 3] {
            (rig.sim).partition(rig.node(1).machine, rig.node(other).machine);
        }
        rig.produce(1, "t", 0);
        rig.within(30 * SECOND, || rig.metric("node_isolated") > 0.0);
    });
}
