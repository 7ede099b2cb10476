//! Fetches of records that are not in the tail cache, on every value of `fetch.path`.

use std::fs::File;
use std::path::Path;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use ringlog_protocol::metrics::Counter;

use crate::admin::create_topics::delete;
use crate::broker::TestBroker;
use crate::eventually;
use crate::records::batch;
use crate::topics::{
    FETCH_VERSION, FetchOptions, Topic, create, delete_records_in, fetch_in, fetch_request,
    partitions_of, produce, records_of, values, works,
};
use crate::wire::{Outcome, Wire};

/// The settings of every path that reads from disk.
pub(crate) const FETCH_PATHS: [&str; 4] = [
    "fetch.path=auto",
    "fetch.path=sendfile",
    "fetch.path=splice",
    "fetch.path=direct",
];

const ZERO_COPY_PATHS: [&str; 2] = ["fetch.path=sendfile", "fetch.path=splice"];

/// Only clients read from disk, and they read everything from there.
pub(super) const FROM_DISK: [&str; 3] = [
    "shard.tail.cache.bytes=0",
    "log.verify.bytes.per.second=0",
    "shard.journal.route=small",
];

const PAGE_SIZE_MAX: u64 = 64 << 10;

fn start(more: &[&str]) -> TestBroker {
    TestBroker::start(&[&FROM_DISK, more].concat())
}

fn value(index: usize, size: usize) -> String {
    let word = format!("{index} ");
    word.repeat(size / word.len() + 1)
}

/// Produces one batch per size; returns the values and the bytes stored.
pub(super) fn fill(
    wire: &mut Wire,
    topic: &Topic,
    partition: i32,
    sizes: &[usize],
) -> (Vec<String>, u64) {
    let values: Vec<String> = (0..).zip(sizes).map(|(i, &size)| value(i, size)).collect();
    let stored = values.iter().map(|value| {
        let batch = batch(&[value]);
        produce(wire, topic, partition, &batch);
        batch.len() as u64
    });
    let stored = stored.sum();
    (values, stored)
}

/// Waits until `total` bytes are counted; returns those of sendfile, splice and direct reads.
fn bytes_by_path(broker: &TestBroker, total: u64) -> [u64; 3] {
    eventually("all bytes are counted", || {
        let snapshot = broker.snapshot();
        let bytes = [
            snapshot.counter(Counter::FetchedBytesSendfile),
            snapshot.counter(Counter::FetchedBytesSplice),
            snapshot.counter(Counter::FetchedBytesDirect),
        ];
        (bytes.iter().sum::<u64>() == total).then_some(bytes)
    })
}

pub(super) fn evict(segment: &Path) {
    let file = File::open(segment).unwrap();
    posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
}

pub(super) fn first_segment(broker: &TestBroker, partition: i32) -> std::path::PathBuf {
    let name = format!("t-{partition}/00000000000000000000.log");
    broker.directory().join(name)
}

#[test]
fn every_path_returns_the_same_records_and_counts_its_bytes() {
    let sizes: Vec<usize> = (0..60).map(|index| 7 + index * index * index * 3).collect();
    for (path, counted_in) in FETCH_PATHS.into_iter().zip([0, 0, 1, 2]) {
        let broker = start(&[path]);
        let mut wire = broker.connect();
        let topic = create(&mut wire, "t", 1, &[]);
        let (written, stored) = fill(&mut wire, &topic, 0, &sizes);
        assert_eq!(values(&mut wire, &topic, 0), written, "{path}");
        // All but the page in which the next write begins.
        let bytes = bytes_by_path(&broker, stored);
        assert!(
            bytes[counted_in] > stored - PAGE_SIZE_MAX,
            "{path}: {bytes:?}"
        );
        for offset in 0..60 {
            let options = FetchOptions {
                partition_max_bytes: 5_000 * offset,
                ..FetchOptions::default()
            };
            let data = fetch_in(
                &mut wire,
                FETCH_VERSION,
                &topic,
                (0, offset.into()),
                options,
            );
            let read: Vec<String> = records_of(&data).into_iter().map(|it| it.value).collect();
            assert!(!read.is_empty() && written[offset as usize..].starts_with(&read));
            let size = data.records.unwrap().len();
            assert!(read.len() == 1 || size <= 5_000 * offset as usize, "{path}");
        }
    }
}

#[test]
fn single_batch_in_the_active_segment_goes_by_sendfile_after_a_restart() {
    let mut broker = TestBroker::start(&[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let (mut written, stored) = fill(&mut wire, &topic, 0, &[300_000]);
    broker.restart(&[]);
    let mut wire = broker.connect();
    assert_eq!(values(&mut wire, &topic, 0), written);
    assert!(bytes_by_path(&broker, stored)[0] > stored - PAGE_SIZE_MAX);
    // The next write changes the page in which that batch ends.
    written.extend(fill(&mut wire, &topic, 0, &[10, 200_000]).0);
    broker.restart(&[]);
    assert_eq!(values(&mut broker.connect(), &topic, 0), written);
}

#[test]
fn reads_stay_correct_while_the_active_segment_grows() {
    for path in ZERO_COPY_PATHS {
        let broker = start(&[path]);
        let mut wire = broker.connect();
        let topic = create(&mut wire, "t", 1, &[]);
        let mut written = Vec::new();
        for round in 0..60 {
            written.extend(fill(&mut wire, &topic, 0, &[100 + round * 777]).0);
            assert_eq!(values(&mut wire, &topic, 0), written, "{path}");
        }
    }
}

#[test]
fn resident_batches_are_verified_once_and_again_after_an_eviction() {
    let broker = start(&[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    fill(&mut wire, &topic, 0, &[100_000; 11]);
    let mut bytes_read_for_a_fetch = || {
        let before = broker.snapshot().counter(Counter::DiskReadBytes);
        let data = fetch_in(
            &mut wire,
            FETCH_VERSION,
            &topic,
            (0, 0),
            FetchOptions::default(),
        );
        let read_size = broker.snapshot().counter(Counter::DiskReadBytes) - before;
        (records_of(&data).len() == 10).then_some(read_size)
    };
    eventually("a full fetch reads nothing", || {
        (bytes_read_for_a_fetch()? == 0).then_some(())
    });
    if broker
        .info()
        .disk
        .iter()
        .any(|line| line.to_lowercase().contains("tmpfs"))
    {
        // The pages of a tmpfs cannot be evicted.
        return;
    }
    eventually("a full fetch reads the segment again", || {
        evict(&first_segment(&broker, 0));
        (bytes_read_for_a_fetch()? > 1_000_000).then_some(())
    });
}

#[test]
fn auto_reads_directly_when_the_page_cache_cannot_hold_the_backlog() {
    // The budgets take more than any machine has, which leaves nothing to the page cache.
    let no_page_cache = "shard.response.memory.bytes=1125899906842624";
    for (path, is_direct) in [("fetch.path=auto", true), ("fetch.path=sendfile", false)] {
        let broker = start(&[path, no_page_cache]);
        let mut wire = broker.connect();
        let topic = create(&mut wire, "t", 1, &[]);
        let (written, stored) = fill(&mut wire, &topic, 0, &[200_000; 8]);
        assert_eq!(values(&mut wire, &topic, 0), written);
        assert_eq!(bytes_by_path(&broker, stored)[2] == stored, is_direct);
    }
}

/// The response is in the socket, and the client has not read it, when its segment is removed or
/// recycled and the log is written on.
#[test]
fn removal_does_not_change_bytes_that_a_socket_holds() {
    let eager = "log.retention.check.interval.ms=20";
    // A removal shrinks a file of 1.2 MB to a size that lies inside the first batch.
    for (path, is_power_safe) in ZERO_COPY_PATHS.into_iter().zip(["false", "true"]) {
        let broker = start(&[path, eager]);
        let mut wire = broker.connect();
        let configs = [
            ("segment.bytes", "1300000"),
            ("file.delete.delay.ms", "0"),
            ("flush.before.ack", is_power_safe),
        ];
        let topic = create(&mut wire, "t", 1, &configs);
        let (written, _) = fill(&mut wire, &topic, 0, &[200_000, 1_000_000, 500_000]);
        let options = FetchOptions {
            partition_max_bytes: 1,
            ..FetchOptions::default()
        };
        let mut slow = broker.connect();
        let request = fetch_request(FETCH_VERSION, &topic, &[(0, 0)], options);
        let sent = slow.send(FETCH_VERSION, &request);
        let by_path = bytes_by_path(&broker, batch(&written[..1]).len() as u64);
        assert_eq!(by_path[2], 0, "nothing was copied");
        assert_eq!(delete_records_in(&mut wire, 2, "t", 0, 2), (0, 2));
        let segment = first_segment(&broker, 0);
        eventually("the segment is gone", || {
            fill(&mut wire, &topic, 0, &[100_000]);
            let is_gone = !segment.exists() && !segment.with_extension("log.deleted").exists();
            is_gone.then_some(())
        });
        fill(&mut wire, &topic, 0, &[500_000; 3]);
        let records = records_of(&partitions_of(slow.receive(sent))[0]);
        assert!(
            records.len() == 1 && records[0].value == written[0],
            "{path}"
        );
    }
}

/// Starts a response of 16 MB that the client does not read yet.
fn stalled_fetch(broker: &TestBroker) -> (Topic, Wire, impl FnOnce(&mut Wire) + use<>) {
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 16, &[]);
    for partition in 0..16 {
        fill(&mut wire, &topic, partition, &[1_000_000]);
    }
    let partitions: Vec<(i32, i64)> = (0..16).map(|partition| (partition, 0)).collect();
    let options = FetchOptions {
        max_bytes: i32::MAX,
        ..FetchOptions::default()
    };
    let request = fetch_request(FETCH_VERSION, &topic, &partitions, options);
    // A busy machine may shorten any response.
    let (slow, sent) = eventually("a full response begins", || {
        let mut slow = broker.connect();
        let sent = slow.send(FETCH_VERSION, &request);
        (slow.peek_size().unwrap() > 16_000_000).then_some((slow, sent))
    });
    let check = move |slow: &mut Wire| {
        let partitions = partitions_of(slow.receive(sent));
        assert_eq!(partitions.len(), 16);
        for data in partitions {
            assert!(records_of(&data)[0].value == value(0, 1_000_000));
        }
    };
    (topic, slow, check)
}

#[test]
fn slow_reader_blocks_no_other_client_and_survives_an_eviction() {
    for path in ZERO_COPY_PATHS {
        let broker = start(&[path, "shards=1"]);
        let (_, mut slow, check) = stalled_fetch(&broker);
        (0..16).for_each(|partition| evict(&first_segment(&broker, partition)));
        works(&mut broker.connect(), "other");
        check(&mut slow);
    }
}

#[test]
fn slow_reader_does_not_keep_a_deleted_topic_on_disk() {
    for path in ZERO_COPY_PATHS {
        let broker = start(&[path, "log.segment.delete.delay.ms=0"]);
        let (topic, mut slow, _) = stalled_fetch(&broker);
        assert_eq!(delete(&mut broker.connect(), 6, &topic), 0);
        eventually("the partitions are removed", || {
            let mut entries = std::fs::read_dir(broker.directory()).unwrap().flatten();
            let is_left = entries.any(|it| it.file_name().to_string_lossy().starts_with("t-"));
            (!is_left).then_some(())
        });
        assert_eq!(slow.read(), Outcome::Closed, "{path}");
        works(&mut broker.connect(), "other");
    }
}
