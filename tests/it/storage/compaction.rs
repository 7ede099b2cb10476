//! Log compaction as clients and operators see it.
//!
//! The samples `tests/data/format-2-*` were written by [`fill_sample`], and are never regenerated.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, OffsetCommitRequest, OffsetFetchRequest,
};
use nix::sys::signal::Signal;
use ringlog_protocol::batch::{
    BatchBuilder, BatchIter, BatchOptions, Codec, CrcCheck, Decompressor, Producer, RecordIter,
};
use ringlog_protocol::metrics::{Counter, Gauge};

use crate::broker::{TestBroker, directory};
use crate::commands::log_files::log;
use crate::config::apis::set;
use crate::eventually;
use crate::fetch::zero_copy::FETCH_PATHS;
use crate::process::BrokerProcess;
use crate::program::ringlog;
use crate::records::now;
use crate::storage::formats::{FORMAT_1, SETTINGS, TIME, copy, copy_of, topic};
use crate::storage::kafkas_directories::SAMPLE as KAFKAS_SAMPLE;
use crate::topics::{
    FETCH_VERSION, FetchOptions, Topic, create, end_offset, fetch_in, fetch_request,
    list_offset_in, partitions_of, produce, start_offset, text, topic_name, works,
};
use crate::wire::Wire;

const FORMAT_2: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-2");

const EAGER: &str = "log.cleaner.backoff.ms=10";
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;

/// Every batch of [`write`] gets a segment of its own.
const COMPACTED: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
    ("segment.ms", "500"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
];

const PRODUCER_ID: i64 = 1_000_001;
const BATCH_COUNT: i64 = 15;
const BATCH_RECORDS: i64 = 4;

#[derive(Clone, PartialEq, Eq, Debug)]
struct Stored {
    offset: i64,
    timestamp: i64,
    key: String,
    value: Option<String>,
}

/// Returns the record that [`write`] puts at an offset. Each batch has one key of its own.
fn record(offset: i64) -> Stored {
    let key = match offset % BATCH_RECORDS {
        1 => format!("single {offset}"),
        _ => format!("shared {}", offset % 7),
    };
    Stored {
        offset,
        timestamp: TIME + offset * 1000,
        key,
        value: (offset % 7 != 5).then(|| format!("value {offset} ").repeat(5)),
    }
}

fn batch(index: i64) -> Bytes {
    let options = BatchOptions {
        compression: Codec::ALL[index as usize % Codec::ALL.len()].into(),
        producer: Some(Producer {
            id: PRODUCER_ID,
            epoch: 0,
            base_sequence: (index * BATCH_RECORDS) as i32,
        }),
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options, 0);
    for record in (index * BATCH_RECORDS..(index + 1) * BATCH_RECORDS).map(record) {
        let value = record.value.as_ref().map(String::as_bytes);
        builder.append(record.timestamp, Some(record.key.as_bytes()), value, &[]);
    }
    builder.close()
}

fn write(wire: &mut Wire, topic: &Topic, partition: i32) {
    for index in 0..BATCH_COUNT {
        produce(wire, topic, partition, &batch(index));
    }
}

/// Returns what remains once every segment below `active` is cleaned.
fn compacted(records: &[Stored], active: i64) -> Vec<Stored> {
    let sealed = records.iter().filter(|record| record.offset < active);
    let latest: BTreeMap<_, _> = sealed.map(|it| (&it.key, it.offset)).collect();
    let stays = |it: &&Stored| it.offset >= active || latest[&it.key] == it.offset;
    records.iter().filter(stays).cloned().collect()
}

fn written() -> Vec<Stored> {
    (0..BATCH_COUNT * BATCH_RECORDS).map(record).collect()
}

fn expected() -> Vec<Stored> {
    compacted(&written(), (BATCH_COUNT - 1) * BATCH_RECORDS)
}

/// Reads a batch at a time from `start` to the end. Returns `None` if the broker refuses.
fn try_read(wire: &mut Wire, topic: &Topic, partition: i32, start: i64) -> Option<Vec<Stored>> {
    let (mut offset, mut stored, mut decompressor) = (start, Vec::new(), Decompressor::new());
    let options = FetchOptions {
        partition_max_bytes: 1,
        ..FetchOptions::default()
    };
    loop {
        let data = fetch_in(wire, FETCH_VERSION, topic, (partition, offset), options);
        if data.error_code != 0 || offset == data.high_watermark {
            return (data.error_code == 0).then_some(stored);
        }
        let bytes = data.records.unwrap_or_default();
        let batch = BatchIter::new(&bytes, CrcCheck::Verify)
            .next()
            .expect("a batch");
        assert!(batch.last_offset() >= offset, "no progress at {offset}");
        let records = decompressor.records(&batch, usize::MAX).unwrap();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let records = RecordIter::new(&batch, &records).map(Result::unwrap);
        stored.extend(records.filter(|it| it.offset >= offset).map(|it| Stored {
            offset: it.offset,
            timestamp: it.timestamp,
            key: text(it.key.unwrap_or_default()),
            value: it.value.map(text),
        }));
        offset = batch.next_offset();
    }
}

fn read(wire: &mut Wire, topic: &Topic, start: i64) -> Vec<Stored> {
    try_read(wire, topic, 0, start).expect("the partition can be read")
}

fn wait_for(wire: &mut Wire, topic: &Topic, expected: &[Stored]) {
    eventually("the log is compacted", || {
        (read(wire, topic, 0) == expected).then_some(())
    });
}

fn format_of(directory: &Path) -> String {
    let text = std::fs::read_to_string(directory.join("meta.properties")).unwrap();
    let value = |key| text.lines().find_map(|line| line.strip_prefix(key));
    // The first key is there while the directory may have a journal.
    let version = value("ringlog.format.data=").or(value("ringlog.format="));
    version.unwrap().to_owned()
}

fn assert_verifies(directory: &Path) {
    let ran = log("verify", &["--deep"], directory);
    assert_eq!(ran.code, Some(0), "{}", ran.stdout);
}

/// Checks reads and lookups from every offset, removed or not, and the producer's state.
fn check(wire: &mut Wire, topic: &Topic) {
    let expected = expected();
    assert_eq!(start_offset(wire, topic, 0), 0);
    for offset in 0..BATCH_COUNT * BATCH_RECORDS {
        let rest = &expected[expected.partition_point(|it| it.offset < offset)..];
        assert_eq!(read(wire, topic, offset), rest, "from {offset}");
        let listed = list_offset_in(wire, 7, topic, 0, record(offset).timestamp);
        assert_eq!(
            (listed.offset, listed.timestamp),
            (rest[0].offset, rest[0].timestamp)
        );
    }
    for index in BATCH_COUNT - 5..BATCH_COUNT {
        assert_eq!(
            produce(wire, topic, 0, &batch(index)),
            index * BATCH_RECORDS,
            "a retry"
        );
    }
}

#[test]
fn every_codec_is_compacted_and_read_on_every_path_across_restarts() {
    let mut broker = TestBroker::start(&[EAGER, "log.cleaner.dedupe.buffer.size=300"]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &COMPACTED);
    assert_eq!(format_of(broker.directory()), "1");
    write(&mut wire, &topic, 0);
    wait_for(&mut wire, &topic, &expected());
    assert_eq!(format_of(broker.directory()), "2");
    let snapshot = eventually("nothing is dirty", || {
        Some(broker.snapshot()).filter(|it| it.gauge(Gauge::CleanerDirtyBytes) == 0)
    });
    let removed_count = snapshot.counter(Counter::CleanerRemovedRecords);
    assert_eq!(removed_count as usize, written().len() - expected().len());
    assert!(snapshot.counter(Counter::CleanerPasses) > 1);
    check(&mut wire, &topic);
    for path in FETCH_PATHS {
        broker.restart(&[EAGER, path]);
        check(&mut broker.connect(), &topic);
        assert_eq!(broker.snapshot().counter(Counter::CleanerPasses), 0);
    }
    broker.stop();
    assert_verifies(broker.directory());
    let dumped = log("dump", &["--json"], &broker.directory().join("t-0"));
    assert_eq!(dumped.code, Some(0));
    assert!(dumped.stdout.contains("\"cleanEnd\""), "{}", dumped.stdout);
}

#[test]
fn tombstones_expire_and_the_command_line_reads_to_the_end_of_an_emptied_log() {
    let broker = TestBroker::start(&[EAGER]);
    let mut wire = broker.connect();
    let settings = [
        ("cleanup.policy", "compact,delete"),
        ("max.compaction.lag.ms", "1"),
        ("delete.retention.ms", "0"),
    ];
    let topic = create(&mut wire, "t", 1, &settings);
    for (key, value) in [
        ("a", Some("old")),
        ("a", Some("new")),
        ("b", Some("x")),
        ("b", None),
    ] {
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        builder.append(now(), Some(key.as_bytes()), value.map(str::as_bytes), &[]);
        produce(&mut wire, &topic, 0, &builder.close());
    }
    eventually("one record is left", || {
        (read(&mut wire, &topic, 0).len() == 1).then_some(())
    });
    assert_eq!(end_offset(&mut wire, &topic, 0), 4);
    for (start, printed) in [("0", "new\n"), ("2", "")] {
        let output = ringlog()
            .args(["consume", "-t", "t", "-b", &broker.address().to_string()])
            .args(["--partition", "0", "--offset", start, "--exit-at-end"])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout), printed);
    }
}

/// Each response is larger than the socket buffers, so most of it is sent after the swap.
#[test]
fn a_response_in_progress_outlives_the_compaction_of_its_records() {
    const PARTITION_COUNT: i32 = 16;
    let batch = |index: i64| {
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        let value = vec![index as u8; 450_000];
        builder.append(TIME + index * 1000, Some(b"key"), Some(&value), &[]);
        builder.close()
    };
    for path in ["fetch.path=auto", "shard.tail.cache.bytes=0"] {
        let broker = TestBroker::start(&[EAGER, path]);
        let mut wire = broker.connect();
        let topic = create(&mut wire, "t", PARTITION_COUNT, &COMPACTED[1..]);
        let partitions: Vec<_> = (0..PARTITION_COUNT).map(|it| (it, 0)).collect();
        for (partition, index) in partitions
            .iter()
            .flat_map(|it| [0, 1, 2].map(|n| (it.0, n)))
        {
            produce(&mut wire, &topic, partition, &batch(index));
        }
        let options = FetchOptions {
            max_bytes: i32::MAX,
            ..FetchOptions::default()
        };
        let mut slow = broker.connect();
        let request = fetch_request(FETCH_VERSION, &topic, &partitions, options);
        let sent = slow.send(FETCH_VERSION, &request);
        eventually("the response begins", || slow.has_response().then_some(()));
        set(
            &mut wire,
            (TOPIC_RESOURCE, "t"),
            "cleanup.policy",
            "compact",
        );
        eventually("each first record is removed", || {
            let removed = broker.snapshot().counter(Counter::CleanerRemovedRecords);
            (removed == PARTITION_COUNT as u64).then_some(())
        });
        for data in partitions_of(slow.receive(sent)) {
            let records = data.records.unwrap_or_default();
            let first = BatchIter::new(&records, CrcCheck::Verify).next().unwrap();
            assert!(first.bytes()[16..] == batch(0)[16..], "{path}");
        }
    }
}

#[test]
fn a_corrupt_partition_is_reported_and_the_others_are_cleaned() {
    let mut broker = TestBroker::start(&["log.cleaner.enable=false", EAGER]);
    let mut wire = broker.connect();
    let [bad, good] = ["bad", "good"].map(|name| create(&mut wire, name, 1, &COMPACTED));
    write(&mut wire, &bad, 0);
    write(&mut wire, &good, 0);
    assert_eq!(read(&mut wire, &good, 0), written());
    broker.stop();
    assert_eq!(format_of(broker.directory()), "1");
    let path = broker.directory().join("bad-0/00000000000000000020.log");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[70] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    broker.start_again(&[EAGER, "shards=1"]);
    let mut wire = broker.connect();
    wait_for(&mut wire, &good, &expected());
    let uncleanable = || broker.snapshot().gauge(Gauge::UncleanablePartitions);
    eventually("it is reported", || (uncleanable() == 1).then_some(()));
    assert_eq!(read(&mut wire, &bad, 24), written()[24..]);
    assert_eq!(std::fs::read(&path).unwrap(), bytes);
    bytes[70] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    eventually("it is retried", || (uncleanable() == 0).then_some(()));
    assert_eq!(read(&mut wire, &bad, 0), expected());
}

#[test]
fn settings_take_effect_while_the_broker_runs() {
    let broker = TestBroker::start(&["log.cleaner.backoff.ms=9223372036854775807"]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &COMPACTED[1..]);
    write(&mut wire, &topic, 0);
    set(
        &mut wire,
        (TOPIC_RESOURCE, "t"),
        "cleanup.policy",
        "compact",
    );
    assert_eq!(read(&mut wire, &topic, 0), written());
    set(
        &mut wire,
        (BROKER_RESOURCE, ""),
        "log.cleaner.backoff.ms",
        "10",
    );
    wait_for(&mut wire, &topic, &expected());
}

#[test]
fn a_released_directory_keeps_its_format_until_the_first_cleaning() {
    let directory = copy_of(Path::new(&format!("{FORMAT_1}-killed")));
    let mut broker = BrokerProcess::start(directory.path(), &[SETTINGS[0], EAGER]);
    let mut wire = broker.connect();
    works(&mut wire, "plain");
    let topic = create(&mut wire, "t", 1, &COMPACTED);
    produce(&mut wire, &topic, 0, &batch(0));
    assert_eq!(format_of(directory.path()), "1");
    write(&mut wire, &topic, 0);
    wait_for(&mut wire, &topic, &expected());
    broker.kill();
    assert_eq!(format_of(directory.path()), "2");
    assert_verifies(directory.path());
    crate::storage::formats::check(directory.path());
}

#[test]
fn a_topic_that_kafka_compacted_is_cleaned_further() {
    let directory = copy_of(Path::new(KAFKAS_SAMPLE));
    let logged = crate::broker::directory();
    let logged = logged.path().join("log");
    let settings = [SETTINGS[0], "log.cleaner.backoff.ms=3600000"];
    let stderr = std::fs::File::create(&logged).unwrap().into();
    let mut broker = BrokerProcess::start_with(directory.path(), &settings, "info", stderr);
    let mut wire = broker.connect();
    let topic = topic(&mut wire, "compacted", 1);
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(TIME + 3_600_000, Some(b"roll"), Some(b""), &[]);
    let active = produce(&mut wire, &topic, 0, &builder.close());
    let before = read(&mut wire, &topic, 0);
    let expected = compacted(&before, active);
    assert!(expected.len() < before.len());
    set(
        &mut wire,
        (BROKER_RESOURCE, ""),
        "log.cleaner.backoff.ms",
        "10",
    );
    wait_for(&mut wire, &topic, &expected);
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
    assert_verifies(directory.path());
    let logged = std::fs::read_to_string(logged).unwrap();
    assert!(
        logged.contains("these topics are now compacted"),
        "{logged}"
    );
}

fn fill_sample(directory: &Path, last_signal: Signal) {
    // Without a delay, replaced files wait only briefly for a zero-copy response.
    let (no_delay, direct) = ("log.segment.delete.delay.ms=0", "fetch.path=direct");
    let settings = [SETTINGS[0], EAGER, no_delay, direct];
    let mut broker = BrokerProcess::start(directory, &settings);
    let mut wire = broker.connect();
    let forever = [("delete.retention.ms", "3153600000000")];
    let topic = create(
        &mut wire,
        "compacted",
        1,
        &[&COMPACTED[..], &forever].concat(),
    );
    write(&mut wire, &topic, 0);
    wait_for(&mut wire, &topic, &expected());
    broker.signal(last_signal);
    broker.wait();
}

fn check_sample(sample: &Path) {
    assert_eq!(format_of(sample), "2");
    assert_verifies(sample);
    let directory = copy_of(sample);
    let broker = BrokerProcess::start(directory.path(), &SETTINGS);
    let mut wire = broker.connect();
    let topic = topic(&mut wire, "compacted", 1);
    check(&mut wire, &topic);
}

/// `RINGLOG_SAMPLE` keeps copies of the samples that this release writes.
#[test]
fn format_2_opens_after_a_kill_and_after_a_clean_stop() {
    for (last_signal, suffix) in [(Signal::SIGKILL, "-killed"), (Signal::SIGTERM, "-clean")] {
        let directory = directory();
        fill_sample(directory.path(), last_signal);
        if let Some(mut to) = std::env::var_os("RINGLOG_SAMPLE") {
            to.push(suffix);
            copy(directory.path(), Path::new(&to));
        }
        check_sample(directory.path());
        check_sample(&PathBuf::from(format!("{FORMAT_2}{suffix}")));
    }
}

#[test]
fn verify_finds_a_missing_batch_and_understands_an_interrupted_swap() {
    let directory = copy_of(Path::new(&format!("{FORMAT_2}-clean")));
    let file = |extension: &str| {
        let name = format!("compacted-0/00000000000000000000.{extension}");
        directory.path().join(name)
    };
    std::fs::rename(file("manifest"), file("manifest.swap")).unwrap();
    std::fs::rename(file("log"), file("log.cleaned")).unwrap();
    std::fs::write(file("log"), batch(0)).unwrap();
    let ran = log("verify", &["--deep"], directory.path());
    assert_eq!(ran.code, Some(0), "{}", ran.stdout);
    assert!(
        ran.stdout.contains("interrupted compaction"),
        "{}",
        ran.stdout
    );
    check_sample(directory.path());

    let mut bytes = std::fs::read(file("log.cleaned")).unwrap();
    let first_size = BatchIter::new(&bytes, CrcCheck::Skip)
        .next()
        .unwrap()
        .size_in_bytes();
    bytes.drain(..first_size);
    std::fs::write(file("log.cleaned"), bytes).unwrap();
    let ran = log("verify", &[], directory.path());
    assert_eq!(ran.code, Some(1));
    assert!(ran.stdout.contains("its manifest lists"), "{}", ran.stdout);
}

#[test]
fn the_originals_of_a_corrupt_swap_are_put_back() {
    for suffix in ["-killed", "-clean"] {
        let directory = copy_of(Path::new(&format!("{FORMAT_2}{suffix}")));
        let file = |extension: &str| {
            let name = format!("compacted-0/00000000000000000000.{extension}");
            directory.path().join(name)
        };
        let original = file("log.0123456789abcdef.deleted");
        std::fs::rename(file("log"), &original).unwrap();
        std::fs::write(file("log.cleaned"), "").unwrap();
        std::fs::copy(file("manifest"), file("manifest.swap")).unwrap();
        let mut broker = BrokerProcess::start(directory.path(), &SETTINGS);
        broker.signal(Signal::SIGTERM);
        assert!(broker.wait().success());
        std::fs::rename(&original, file("log")).unwrap();
        std::fs::remove_file(file("manifest.swap")).unwrap();
        check_sample(directory.path());
    }
}

#[test]
fn committed_offsets_are_compacted_and_loaded_again() {
    let settings = [
        EAGER,
        "log.cleaner.max.compaction.lag.ms=1",
        "offsets.topic.num.partitions=1",
    ];
    let mut broker = TestBroker::start(&settings);
    let mut wire = broker.connect();
    create(&mut wire, "t", 3, &[]);
    let group = || GroupId(text("g"));
    let find = FindCoordinatorRequest::default().with_key(text("g"));
    eventually("a coordinator", || {
        (wire.call(3, &find).error_code == 0).then_some(())
    });
    for offset in 0..30 {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(offset % 3)
            .with_committed_offset(offset.into());
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![partition]);
        let commit = OffsetCommitRequest::default()
            .with_group_id(group())
            .with_topics(vec![topic]);
        eventually("a commit", || {
            (wire.call(8, &commit).topics[0].partitions[0].error_code == 0).then_some(())
        });
    }
    eventually("the old commits are removed", || {
        (broker.snapshot().counter(Counter::CleanerRemovedRecords) >= 27).then_some(())
    });
    broker.restart(&settings);
    let mut wire = broker.connect();
    let fetch = OffsetFetchRequest::default()
        .with_group_id(group())
        .with_topics(None);
    let fetched = eventually("the group is loaded", || {
        Some(wire.call(7, &fetch)).filter(|response| response.error_code == 0)
    });
    let offsets = fetched.topics[0]
        .partitions
        .iter()
        .map(|it| it.committed_offset);
    assert_eq!(offsets.collect::<Vec<_>>(), [27, 28, 29]);
}
