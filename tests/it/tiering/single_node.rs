//! Tiered storage on one node with a directory store, and the functions that its tests share.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{DeleteTopicsRequest, ListOffsetsRequest};
use ringlog_protocol::batch::{BatchBuilder, BatchIter, BatchOptions, CrcCheck};
use ringlog_protocol::types::ErrorCode;
use tempfile::TempDir;

use crate::broker::{TestBroker, directory};
use crate::config::apis::{BROKER, TOPIC, set};
use crate::eventually;
use crate::monitoring::metrics::page;
use crate::records::{Fetched, now};
use crate::share_worker::{self, Worker};
use crate::topics::{
    EARLIEST, FETCH_VERSION, FetchOptions, LIST_OFFSETS_VERSION, Topic, code, create,
    delete_records_in, fetch_in, fetch_request, list_offset_in, partitions_of, produce, records_of,
    topic_name,
};
use crate::transactor::{LONG_TIMEOUT_MS, Protocol, Transactor, committed_values};
use crate::wire::Wire;

pub(crate) const MAX_TIMESTAMP: i64 = -3;
pub(crate) const EARLIEST_LOCAL: i64 = -4;
pub(crate) const LATEST_TIERED: i64 = -5;
const PENDING_UPLOAD: i64 = -6;

/// A topic that keeps only its active segment on the disk.
pub(crate) const TIERED: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "0"),
    ("file.delete.delay.ms", "0"),
];

/// Batches of [`large`] in a segment of the tests' brokers.
pub(crate) const PER_SEGMENT: i64 = 3;

/// A store in a temporary directory.
pub(crate) struct TestStore {
    parent: TempDir,
    settings: Vec<String>,
}

impl TestStore {
    pub(crate) fn new() -> TestStore {
        let parent = directory();
        let url = format!("file://{}/store", parent.path().display());
        let settings = [
            "remote.log.storage.system.enable=true",
            &format!("remote.log.storage.url={url}"),
            "remote.log.manager.task.interval.ms=10",
            "remote.log.manager.task.retry.backoff.ms=10",
            "remote.log.manager.task.retry.backoff.max.ms=50",
            "log.retention.check.interval.ms=20",
        ];
        let settings = settings.map(str::to_owned).into();
        TestStore { parent, settings }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.parent.path().join("store")
    }

    /// Returns the settings of a broker that uses this store, followed by `more`.
    pub(crate) fn settings<'a>(&'a self, more: &[&'a str]) -> Vec<&'a str> {
        let own = self.settings.iter().map(String::as_str);
        own.chain(more.iter().copied()).collect()
    }

    /// Returns the objects of topics whose path contains `part`, in order.
    pub(crate) fn objects(&self, part: &str) -> Vec<PathBuf> {
        let mut found = files_below(&self.path());
        found.retain(|path| path.to_string_lossy().contains(part));
        for other in ["ringlog-leases", "ringlog-deleted"] {
            found.retain(|path| !path.starts_with(self.path().join(other)));
        }
        found
    }

    /// Makes every request fail, until [`TestStore::repair`].
    pub(crate) fn fail(&self) {
        let (path, aside) = (self.path(), self.parent.path().join("aside"));
        fs::write(&aside, "").unwrap();
        exchange(&path, &aside);
    }

    pub(crate) fn repair(&self) {
        let aside = self.parent.path().join("aside");
        exchange(&self.path(), &aside);
        fs::remove_file(aside).unwrap();
    }
}

/// Atomically, because the store would create a directory that is missing.
pub(crate) fn exchange(one: &Path, other: &Path) {
    use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
    renameat2(AT_FDCWD, one, AT_FDCWD, other, RenameFlags::RENAME_EXCHANGE).unwrap();
}

/// Hidden files are uploads under way. Directories may vanish during the walk.
pub(crate) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let visible = entries.filter(|it| !it.file_name().to_string_lossy().starts_with('.'));
    let mut found = Vec::new();
    for entry in visible {
        if entry.file_type().is_ok_and(|it| it.is_dir()) {
            found.extend(files_below(&entry.path()))
        } else {
            found.push(entry.path())
        }
    }
    found.sort();
    found
}

/// One record of 300 kB, whose value begins with its offset.
pub(crate) fn large(offset: i64, timestamp: i64) -> Bytes {
    let value = format!("{offset} {}", "x".repeat(300_000));
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(timestamp, None, Some(value.as_bytes()), &[]);
    builder.close()
}

pub(crate) fn fill(wire: &mut Wire, topic: &Topic, partition: i32, offsets: Range<i64>) {
    for offset in offsets {
        assert_eq!(
            produce(wire, topic, partition, &large(offset, now())),
            offset
        );
    }
}

/// Looks up an offset of partition 0, once the leader has read its manifest.
pub(crate) fn lookup(wire: &mut Wire, topic: &Topic, timestamp: i64) -> i64 {
    eventually("an offset", || {
        let listed = list_offset_in(wire, LIST_OFFSETS_VERSION, topic, 0, timestamp);
        let is_loading = listed.error_code == code(ErrorCode::OffsetNotAvailable);
        assert!(is_loading || listed.error_code == 0, "{listed:?}");
        (!is_loading).then_some(listed.offset)
    })
}

/// This lookup needs version 11, which these types do not encode.
fn pending_upload(wire: &mut Wire, topic: &Topic) -> i64 {
    let partition = ListOffsetsPartition::default().with_timestamp(PENDING_UPLOAD);
    let of_topic = ListOffsetsTopic::default()
        .with_name(topic_name(&topic.name))
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![of_topic]);
    // Versions 10 and 11 have the same fields.
    let (frame, sent) = wire.frame(10, &request);
    wire.write(&[&frame[..6], &11_i16.to_be_bytes(), &frame[8..]].concat());
    wire.receive(sent).topics[0].partitions[0].offset
}

pub(crate) fn wait_for_local_start(wire: &mut Wire, topic: &Topic, partition: i32, offset: i64) {
    eventually("the local log starts later", || {
        let listed = list_offset_in(wire, LIST_OFFSETS_VERSION, topic, partition, EARLIEST_LOCAL);
        (listed.offset == offset).then_some(())
    });
}

/// Fetches until there are records or an error.
pub(crate) fn fetch_some(wire: &mut Wire, topic: &Topic, at: (i32, i64)) -> PartitionData {
    let options = FetchOptions {
        max_wait_ms: 500,
        ..FetchOptions::default()
    };
    eventually("records or an error", || {
        let data = fetch_in(wire, FETCH_VERSION, topic, at, options);
        let has_records = data.records.as_ref().is_some_and(|it| !it.is_empty());
        (has_records || data.error_code != 0).then_some(data)
    })
}

/// Reads `offsets`, wherever they are.
pub(crate) fn read(
    wire: &mut Wire,
    topic: &Topic,
    partition: i32,
    offsets: Range<i64>,
) -> Vec<Fetched> {
    let (mut all, mut offset) = (Vec::new(), offsets.start);
    while offset < offsets.end {
        let data = fetch_some(wire, topic, (partition, offset));
        assert_eq!(data.error_code, 0, "at offset {offset}");
        let batches = BatchIter::new(data.records.as_deref().unwrap(), CrcCheck::Skip);
        offset = batches.last().unwrap().next_offset();
        all.extend(records_of(&data));
    }
    all.retain(|it| offsets.contains(&it.offset));
    all
}

/// Asserts that `offsets` hold the records of [`fill`], once and in order.
#[track_caller]
pub(crate) fn assert_filled(wire: &mut Wire, topic: &Topic, partition: i32, offsets: Range<i64>) {
    let records = read(wire, topic, partition, offsets.clone());
    let read: Vec<_> = (records.iter())
        .map(|it| {
            (
                it.offset,
                it.value.split(' ').next().unwrap().parse().unwrap(),
            )
        })
        .collect();
    assert_eq!(read, offsets.map(|it| (it, it)).collect::<Vec<_>>());
}

pub(crate) fn metric(broker: &TestBroker, name: &str) -> f64 {
    page(broker.info().metrics_address.unwrap()).sum(&format!("ringlog_{name}"), &[])
}

/// Starts a broker with the topic `t`, whose offsets 0 to 8 are only in the store and 9 is local.
pub(crate) fn with_history(store: &TestStore, more: &[&str]) -> (TestBroker, Wire, Topic) {
    let broker = TestBroker::start(&store.settings(more));
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &TIERED);
    fill(&mut wire, &topic, 0, 0..10);
    wait_for_local_start(&mut wire, &topic, 0, 9);
    (broker, wire, topic)
}

pub(crate) fn delete_topic(wire: &mut Wire, name: &str) {
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name(name)])
        .with_timeout_ms(60_000);
    assert_eq!(wire.call(5, &request).responses[0].error_code, 0);
}

fn wait_for_segments(store: &TestStore, count: usize) {
    eventually("the store has so many segments", || {
        let objects = store.objects("/segments/");
        let segments: std::collections::BTreeSet<_> =
            objects.iter().map(|it| it.parent()).collect();
        (segments.len() == count).then_some(())
    });
}

#[test]
fn old_segments_leave_the_disk_and_stay_readable_after_a_restart() {
    let store = TestStore::new();
    let (mut broker, mut wire, topic) = with_history(&store, &[]);
    eventually("the local files go", || {
        let files = files_below(&broker.directory().join("t-0"));
        let logs = files
            .iter()
            .filter(|it| it.extension() == Some("log".as_ref()));
        (logs.count() == 1).then_some(())
    });
    for _ in 0..2 {
        let special = [EARLIEST, EARLIEST_LOCAL, LATEST_TIERED];
        assert_eq!(special.map(|it| lookup(&mut wire, &topic, it)), [0, 9, 8]);
        assert_eq!(pending_upload(&mut wire, &topic), 9);
        assert_filled(&mut wire, &topic, 0, 0..10);
        assert_filled(&mut wire, &topic, 0, 4..6);
        for offset in [2, 9] {
            assert_eq!(
                fetch_some(&mut wire, &topic, (0, offset)).log_start_offset,
                0
            );
        }
        assert!(metric(&broker, "fetched_remote_bytes_total") > 2_700_000.0);
        assert_eq!(metric(&broker, "remote_segments"), 3.0);
        broker.restart(&store.settings(&[]));
        wire = broker.connect();
    }
    fill(&mut wire, &topic, 0, 10..13);
    wait_for_local_start(&mut wire, &topic, 0, 12);
    assert_filled(&mut wire, &topic, 0, 0..13);
}

#[test]
fn a_segment_of_several_objects_is_read_ahead_in_bounded_memory() {
    let store = TestStore::new();
    let broker = TestBroker::start(&store.settings(&["remote.log.read.memory.bytes=8388608"]));
    let mut wire = broker.connect();
    let configs = [&TIERED[..], &[("segment.bytes", "10000000")]].concat();
    let topic = create(&mut wire, "t", 3, &configs);
    for partition in 0..3 {
        fill(&mut wire, &topic, partition, 0..34);
        wait_for_local_start(&mut wire, &topic, partition, 33);
    }
    assert_eq!(store.objects("/00001.log").len(), 3);
    let mut offsets = [0; 3];
    eventually("all partitions are read by one consumer", || {
        let options = FetchOptions {
            max_wait_ms: 100,
            ..FetchOptions::default()
        };
        let wanted: Vec<_> = (0..).zip(offsets).collect();
        let request = fetch_request(FETCH_VERSION, &topic, &wanted, options);
        for data in partitions_of(wire.call(FETCH_VERSION, &request)) {
            let next = &mut offsets[data.partition_index as usize];
            for record in records_of(&data) {
                assert!(record.value.starts_with(&format!("{next} ")));
                *next += 1;
            }
        }
        assert!(metric(&broker, "remote_read_memory_bytes") <= 8_388_608.0);
        (offsets == [34; 3]).then_some(())
    });
}

#[test]
fn lookups_by_time_search_the_store_and_the_disk() {
    let store = TestStore::new();
    let broker = TestBroker::start(&store.settings(&[]));
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &TIERED);
    let base = now() - 1000;
    let times = [10, 30, 20, 40, 90, 50, 60, 90, 70, 80];
    for (offset, time) in (0..).zip(times) {
        produce(&mut wire, &topic, 0, &large(offset, base + time));
    }
    wait_for_local_start(&mut wire, &topic, 0, 9);
    for start in [0, 2, 5, 8] {
        assert_eq!(delete_records_in(&mut wire, 2, "t", 0, start), (0, start));
        let kept = || (0..).zip(times).skip(start as usize);
        for time in (5..100).step_by(5) {
            let expected = kept().find(|it| it.1 >= time).map_or(-1, |it| it.0);
            let found = lookup(&mut wire, &topic, base + time);
            assert_eq!(found, expected, "{time} from {start}");
        }
        let latest = kept().max_by_key(|&(offset, time)| (time, -offset));
        assert_eq!(lookup(&mut wire, &topic, MAX_TIMESTAMP), latest.unwrap().0);
    }
}

#[test]
fn delete_records_and_retention_reach_the_store() {
    let store = TestStore::new();
    let (mut broker, mut wire, topic) = with_history(&store, &[]);
    assert_eq!(delete_records_in(&mut wire, 2, "t", 0, 4), (0, 4));
    broker.restart(&store.settings(&[]));
    let mut wire = broker.connect();
    assert_eq!(lookup(&mut wire, &topic, EARLIEST), 4);
    let below = fetch_some(&mut wire, &topic, (0, 3));
    assert_eq!(below.error_code, code(ErrorCode::OffsetOutOfRange));
    assert_filled(&mut wire, &topic, 0, 4..10);
    wait_for_segments(&store, 2);

    // Without its first segment the partition still has 1.2 MB.
    set(&mut wire, (TOPIC, "t"), "retention.bytes", "1000000");
    wait_for_segments(&store, 1);
    assert_eq!(lookup(&mut wire, &topic, EARLIEST), 6);

    set(&mut wire, (TOPIC, "t"), "retention.ms", "1");
    wait_for_local_start(&mut wire, &topic, 0, 10);
    wait_for_segments(&store, 0);
    assert_eq!(lookup(&mut wire, &topic, EARLIEST), 10);
    assert_eq!(lookup(&mut wire, &topic, LATEST_TIERED), -1);
}

#[test]
fn read_committed_skips_a_transaction_whose_marker_is_in_a_later_segment() {
    let store = TestStore::new();
    let broker = TestBroker::start(&store.settings(&["transaction.state.log.num.partitions=1"]));
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &TIERED);
    let [mut aborting, mut committing] =
        ["a", "c"].map(|id| Transactor::init(&mut wire, id, Protocol::New, LONG_TIMEOUT_MS));
    aborting.write(&mut wire, (&topic, 0), "aborted");
    committing.write(&mut wire, (&topic, 0), "committed");
    committing.complete(&mut wire, true);
    for _ in 0..2 * PER_SEGMENT + 1 {
        produce(&mut wire, &topic, 0, &large(0, now()));
    }
    // Another topic shows that rounds have run while the transaction was open.
    let other = create(&mut wire, "other", 1, &TIERED);
    fill(&mut wire, &other, 0, 0..4);
    wait_for_local_start(&mut wire, &other, 0, 3);
    assert_eq!(lookup(&mut wire, &topic, LATEST_TIERED), -1);
    aborting.complete(&mut wire, false);
    wait_for_local_start(&mut wire, &topic, 0, 9);
    let values = eventually("the whole partition in one pass", || {
        Some(committed_values(&mut wire, &topic, 0)).filter(|it| it.len() >= 8)
    });
    assert_eq!((values.len(), values[0].as_str()), (8, "committed"));
}

#[test]
fn a_queue_delivers_remote_records() {
    let store = TestStore::new();
    let (broker, mut wire, topic) = share_worker::start(&store.settings(&[]), &TIERED);
    fill(&mut wire, &topic, 0, 0..10);
    wait_for_local_start(&mut wire, &topic, 0, 9);
    let (mut worker, mut values) = (Worker::new(broker.connect(), "w", &topic), Vec::new());
    while values.len() < 10 {
        values.extend(share_worker::values(&worker.poll(10)));
    }
    let offsets = values.iter().map(|it| it.split(' ').next().unwrap());
    assert_eq!(offsets.collect::<String>(), "0123456789");
}

#[test]
fn an_idle_partition_is_uploaded_when_its_local_retention_has_passed() {
    let store = TestStore::new();
    let broker = TestBroker::start(&store.settings(&[]));
    let mut wire = broker.connect();
    let topic = create(
        &mut wire,
        "t",
        1,
        &[TIERED[0], ("local.retention.ms", "50")],
    );
    fill(&mut wire, &topic, 0, 0..2);
    wait_for_local_start(&mut wire, &topic, 0, 2);
    assert_filled(&mut wire, &topic, 0, 0..2);
}

#[test]
fn an_existing_topic_is_tiered_paused_and_untiered() {
    let store = TestStore::new();
    let broker = TestBroker::start(&store.settings(&[]));
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    fill(&mut wire, &topic, 0, 0..7);
    assert_eq!(delete_records_in(&mut wire, 2, "t", 0, 1), (0, 1));
    let change = |key, value| set(&mut broker.connect(), (TOPIC, "t"), key, value);
    change("local.retention.bytes", "0");
    change("remote.storage.enable", "true");
    wait_for_local_start(&mut wire, &topic, 0, 6);
    assert_eq!(lookup(&mut wire, &topic, EARLIEST), 1);

    change("local.retention.bytes", "-2");
    change("remote.log.copy.disable", "true");
    fill(&mut wire, &topic, 0, 7..13);
    change("retention.bytes", "3000000");
    wait_for_segments(&store, 1);
    assert_eq!(lookup(&mut wire, &topic, LATEST_TIERED), 5);
    assert_filled(&mut wire, &topic, 0, 3..13);

    change("remote.log.delete.on.disable", "true");
    change("remote.storage.enable", "false");
    wait_for_segments(&store, 0);
    assert_eq!(lookup(&mut wire, &topic, EARLIEST), 6);

    change("remote.log.copy.disable", "false");
    change("local.retention.bytes", "0");
    change("remote.storage.enable", "true");
    wait_for_local_start(&mut wire, &topic, 0, 12);
    assert_eq!(lookup(&mut wire, &topic, EARLIEST), 6);
    assert_filled(&mut wire, &topic, 0, 6..13);
}

#[test]
fn a_rate_limit_holds_transfers_back_until_it_is_raised() {
    let store = TestStore::new();
    let (broker, mut wire, topic) = with_history(&store, &[]);
    let limit = |key, value| set(&mut broker.connect(), (BROKER, ""), key, value);
    let keys = ["copy", "fetch"].map(|it| format!("remote.log.manager.{it}.max.bytes.per.second"));
    for key in &keys {
        limit(key, "1");
    }
    // The first transfer overdraws each limit for days.
    assert_filled(&mut wire, &topic, 0, 0..1);
    fill(&mut wire, &topic, 0, 10..16);
    eventually("one segment is copied", || {
        (metric(&broker, "remote_copied_bytes_total") > 3_600_000.0).then_some(())
    });
    let options = FetchOptions {
        max_wait_ms: 200,
        ..FetchOptions::default()
    };
    let held = fetch_in(&mut wire, FETCH_VERSION, &topic, (0, 6), options);
    assert_eq!((held.error_code, records_of(&held).len()), (0, 0));
    assert!(metric(&broker, "remote_copied_bytes_total") < 3_700_000.0);
    for key in &keys {
        limit(key, "1000000000");
    }
    wait_for_local_start(&mut wire, &topic, 0, 15);
    assert_filled(&mut wire, &topic, 0, 0..16);
}
