//! Tests of the share coordinator, with a clock and a log in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use ringlog_config::{BrokerConfig, ShareSettings};
use ringlog_protocol::types::{
    DirectoryId, KafkaErrorCode, Monotonic, Offset, TopicId, TopicIdPartition,
};

use super::coordinator::BATCHES_MAX;
use super::record::{self, Change, Snapshot};
use super::state::merge;
use super::*;
use crate::coordinator::MemoryBudget;
use crate::coordinator::machine::{Loader, Now, Output, Record, StateMachine, StoredRecord};
use crate::metadata::{
    MetadataDelta, MetadataImage, MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};

const T: TopicId = TopicId([1; 16]);

/// Written by Kafka 4.1.1's classes.
const SNAPSHOT_KEY: &str = "00000001670101010101010101010101010101010100000002";
const SNAPSHOT: &str = "\
    000000000001000000020000000300000000000000040000000000000005000000000000000602000000000000\
    000700000000000000080200090000";
const UPDATE_KEY: &str = "00010001670101010101010101010101010101010100000002";
const UPDATE: &str = "0000000000010000000300000000000000040200000000000000070000000000000008020009\
     0000";

fn key(partition: i32) -> SharePartitionKey {
    SharePartitionKey {
        group_id: "g".into(),
        partition: TopicIdPartition {
            topic_id: T,
            partition,
        },
    }
}

fn batch(first_offset: Offset, last_offset: Offset, state: i8, count: i16) -> StateBatch {
    StateBatch {
        first_offset,
        last_offset,
        delivery_state: state,
        delivery_count: count,
    }
}

fn state(epochs: (i32, i32), start_offset: Offset, batches: &[StateBatch]) -> ShareState {
    ShareState {
        state_epoch: epochs.0,
        leader_epoch: epochs.1,
        start_offset,
        batches: batches.to_vec(),
        finished_count: -1,
    }
}

fn summary(epochs: (i32, i32), start_offset: Offset, finished_count: i32) -> ShareState {
    ShareState {
        finished_count,
        ..state(epochs, start_offset, &[])
    }
}

fn initialize(state_epoch: i32, start_offset: Offset) -> ShareStateCall {
    ShareStateCall::Initialize {
        state_epoch,
        start_offset,
    }
}

fn write(epochs: (i32, i32), start_offset: Offset, batches: &[StateBatch]) -> ShareStateCall {
    ShareStateCall::Write(state(epochs, start_offset, batches))
}

struct Harness {
    coordinator: ShareCoordinator,
    log: Vec<Record>,
    log_start: usize,
    image: MetadataImage,
    settings: Arc<ShareSettings>,
    now: Now,
}

impl Harness {
    /// Topic `T` has four partitions.
    fn new(options: &[&str]) -> Harness {
        let options: Vec<_> = options.iter().map(|option| (*option).to_owned()).collect();
        let settings = Arc::new(BrokerConfig::load(None, &options).unwrap().share_settings());
        let now = Now {
            monotonic: Monotonic(0),
            wall: 1_000_000,
            may_expire: true,
        };
        let memory = MemoryBudget::new(settings.memory_bytes);
        let loader = ShareLoader::new(settings.clone(), memory, 0);
        let mut harness = Harness {
            coordinator: loader.finish(now, Arc::default(), &mut Output::default()),
            log: Vec::new(),
            log_start: 0,
            image: MetadataImage::default(),
            settings,
            now,
        };
        harness.apply(MetadataRecord::Topic(TopicRecord {
            topic_id: T,
            name: "t".into(),
        }));
        for partition in 0..4 {
            harness.apply(MetadataRecord::Partition(PartitionRecord {
                topic_id: T,
                partition,
                replicas: vec![1],
                isr: vec![1],
                leader: 1,
                leader_epoch: 0,
                partition_epoch: 0,
                directories: vec![DirectoryId::UNASSIGNED],
            }));
        }
        harness
    }

    fn apply(&mut self, record: MetadataRecord) {
        let (mut delta, mut output) = (MetadataDelta::default(), Output::default());
        self.image.apply(&record, &mut delta).unwrap();
        let image = Arc::new(self.image.clone());
        self.coordinator
            .on_metadata(self.now, image, &delta, &mut output);
        self.log.extend(output.records);
    }

    fn load(&self) -> (ShareCoordinator, Vec<Record>) {
        let memory = MemoryBudget::new(self.settings.memory_bytes);
        let mut loader = ShareLoader::new(self.settings.clone(), memory, self.log.len() as i64);
        for (record, offset) in self.log.iter().zip(0..).skip(self.log_start) {
            let (key, value) = (&record.key[..], record.value.as_deref());
            loader
                .replay(StoredRecord {
                    offset,
                    transaction: None,
                    key,
                    value,
                })
                .unwrap();
        }
        let mut output = Output::default();
        let loaded = loader.finish(self.now, Arc::new(self.image.clone()), &mut output);
        (loaded, output.records)
    }

    fn restart(&mut self) {
        let (loaded, records) = self.load();
        self.coordinator = loaded;
        self.log.extend(records);
    }

    fn pass(&mut self, minutes: u64) {
        self.now.monotonic = self.now.monotonic + Duration::from_secs(60 * minutes);
        self.now.wall += 60_000 * minutes as i64;
        let mut output = Output::default();
        self.coordinator.on_timer(self.now, &mut output);
        self.log.extend(output.records);
        if let Some(ShareStateResponse::Prune(offset)) = output.effects.pop() {
            assert!((self.log_start..=self.log.len()).contains(&(offset as usize)));
            self.log_start = offset as usize;
        }
    }

    fn ask(
        &mut self,
        key: SharePartitionKey,
        call: ShareStateCall,
    ) -> Result<ShareState, KafkaErrorCode> {
        let mut output = Output::default();
        self.coordinator
            .handle(self.now, 0, ShareStateRequest { key, call }, &mut output);
        let (_, outcome) = output.responses.pop().unwrap();
        assert!(
            outcome.is_ok() || !output.has_records(),
            "a rejected call wrote"
        );
        self.log.extend(output.records);
        match outcome.map_err(|failure| failure.error)? {
            ShareStateResponse::State(state) => Ok(state),
            other => panic!("{other:?}"),
        }
    }

    fn call(&mut self, call: ShareStateCall) -> Result<ShareState, KafkaErrorCode> {
        self.ask(key(0), call)
    }
}

#[test]
fn records_match_kafka() {
    let bytes = |hex: &str| -> Vec<u8> {
        let digits = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(digits).collect()
    };
    let batches = [batch(7, 8, 2, 9)];
    let snapshot = Snapshot {
        snapshot_epoch: 1,
        created_at: 5,
        written_at: 6,
        state: state((2, 3), 4, &batches),
    };
    let records = [
        record::snapshot(&key(2), &snapshot),
        record::update(&key(2), &snapshot, &batches),
    ];
    let expected = [
        (SNAPSHOT_KEY, SNAPSHOT, Change::Snapshot(snapshot)),
        (
            UPDATE_KEY,
            UPDATE,
            Change::Update(state((-1, 3), 4, &batches)),
        ),
    ];
    for (written, (key_hex, value_hex, change)) in records.into_iter().zip(expected) {
        let value = bytes(value_hex);
        assert_eq!(
            (&written.key, written.value.as_ref()),
            (&bytes(key_hex), Some(&value))
        );
        assert_eq!(
            record::decode(&written.key, Some(&value)),
            Ok((key(2), change))
        );
        // Kafka 4.4 adds DeliveryCompleteCount as tagged field 0.
        let tagged = [&value[..value.len() - 1], &[1, 0, 4, 0, 0, 0, 2]].concat();
        assert_eq!(
            record::decode(&written.key, Some(&tagged)),
            record::decode(&written.key, Some(&value))
        );
        // The last byte counts the tagged fields, which are not read.
        for size in 0..value.len() - 1 {
            assert!(record::decode(&written.key, Some(&value[..size])).is_err());
        }
    }
    assert_eq!(record::tombstone(&key(2)).key, bytes(SNAPSHOT_KEY));
}

#[test]
fn coordinator_keys_have_kafkas_form() {
    assert_eq!(key(2).to_string(), "g:AQEBAQEBAQEBAQEBAQEBAQ:2");
    let parsed = SharePartitionKey::parse("a:b:AQEBAQEBAQEBAQEBAQEBAQ:2").unwrap();
    assert_eq!(
        (&*parsed.group_id, parsed.partition),
        ("a:b", key(2).partition)
    );
    for text in [
        "",
        "g",
        "g:x:2",
        ":AQEBAQEBAQEBAQEBAQEBAQ:2",
        "g:AQEBAQEBAQEBAQEBAQEBAQ:x",
    ] {
        assert_eq!(SharePartitionKey::parse(text), None, "{text}");
    }
}

fn random_batches(random: &mut Rng, from: Offset) -> Vec<StateBatch> {
    let batches = (0..random.usize(..6)).map(|_| {
        let first = from + random.i64(0..40);
        batch(
            first,
            first + random.i64(0..8),
            [0, 2, 3, 4][random.usize(..4)],
            random.i16(1..3),
        )
    });
    batches.collect()
}

#[test]
fn merging_gives_each_record_its_latest_state_in_any_order() {
    for seed in 0..2000 {
        let random = &mut Rng::with_seed(seed);
        let (one, other) = (random_batches(random, 0), random_batches(random, 0));
        let start = random.i64(-1..20);
        let merged = merge(&merge(&[], &one, -1), &other, start);
        assert_eq!(
            merged,
            merge(&merge(&[], &other, -1), &one, start),
            "seed {seed}"
        );
        assert_eq!(merged, merge(&merged, &one, start), "seed {seed}");
        let latest = |batches: &[StateBatch], offset| {
            let covers = |it: &&StateBatch| (it.first_offset..=it.last_offset).contains(&offset);
            batches
                .iter()
                .filter(covers)
                .map(StateBatch::progress)
                .max()
        };
        for offset in 0..50 {
            let expected = latest(&one, offset).max(latest(&other, offset));
            let expected = expected.filter(|_| offset >= start);
            assert_eq!(
                latest(&merged, offset),
                expected,
                "seed {seed}, offset {offset}"
            );
        }
        for pair in merged.windows(2) {
            let gap = pair[1].first_offset - pair[0].last_offset - 1;
            assert!(gap > 0 || (gap == 0 && pair[0].progress() != pair[1].progress()));
        }
    }
}

#[test]
fn epochs_fence_earlier_leaders_and_states_also_after_a_load() {
    let mut it = Harness::new(&[]);
    assert_eq!(
        it.call(ShareStateCall::Read(0)),
        Err(KafkaErrorCode::INVALID_REQUEST)
    );
    assert_eq!(
        it.call(write((1, 0), 0, &[])),
        Err(KafkaErrorCode::INVALID_REQUEST)
    );
    assert_eq!(
        it.call(ShareStateCall::Summarize),
        Ok(state((0, 0), -1, &[]))
    );
    assert_eq!(
        it.ask(key(4), initialize(1, 0)),
        Err(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    );
    assert_eq!(
        it.ask(key(-1), initialize(1, 0)),
        Err(KafkaErrorCode::INVALID_REQUEST)
    );
    it.call(initialize(2, -1)).unwrap();
    assert_eq!(it.call(ShareStateCall::Read(5)), Ok(state((2, 5), -1, &[])));
    for _ in 0..2 {
        assert_eq!(
            it.call(ShareStateCall::Read(4)),
            Err(KafkaErrorCode::FENCED_LEADER_EPOCH)
        );
        assert_eq!(
            it.call(write((2, 4), 9, &[])),
            Err(KafkaErrorCode::FENCED_LEADER_EPOCH)
        );
        assert_eq!(
            it.call(write((1, 5), 9, &[])),
            Err(KafkaErrorCode::FENCED_STATE_EPOCH)
        );
        assert_eq!(
            it.call(write((3, 5), 9, &[])),
            Err(KafkaErrorCode::FENCED_STATE_EPOCH)
        );
        assert_eq!(
            it.call(initialize(1, 9)),
            Err(KafkaErrorCode::FENCED_STATE_EPOCH)
        );
        it.restart();
    }
    it.call(write((-1, -1), 9, &[batch(9, 9, 0, 1)])).unwrap();
    assert_eq!(
        it.call(ShareStateCall::Summarize),
        Ok(summary((2, 5), 9, 0))
    );
    it.call(initialize(3, 1)).unwrap();
    assert_eq!(
        it.call(write((2, 5), 10, &[])),
        Err(KafkaErrorCode::FENCED_STATE_EPOCH)
    );
    assert_eq!(it.call(ShareStateCall::Read(5)), Ok(state((3, 5), 1, &[])));
}

#[test]
fn late_retries_do_not_undo_progress() {
    for start_offset in [-1, 3] {
        let mut it = Harness::new(&[]);
        let released = write((1, 0), 3, &[batch(3, 7, StateBatch::AVAILABLE, 2)]);
        let accepted = [batch(5, 7, StateBatch::ACKNOWLEDGED, 1)];
        it.call(initialize(1, start_offset)).unwrap();
        it.call(write((1, 0), 5, &accepted)).unwrap();
        it.call(released).unwrap();
        it.call(initialize(1, start_offset)).unwrap();
        assert_eq!(
            it.call(ShareStateCall::Read(0)),
            Ok(state((1, 0), 5, &accepted))
        );
    }
}

#[test]
fn a_late_retry_for_an_added_partition_does_not_undo_progress_after_a_load() {
    let mut it = Harness::new(&[]);
    it.call(initialize(1, 0)).unwrap();
    it.call(write((1, 0), 5, &[])).unwrap();
    it.restart();
    it.call(initialize(1, 0)).unwrap();
    assert_eq!(it.call(ShareStateCall::Read(0)), Ok(state((1, 0), 5, &[])));
}

#[test]
fn batches_and_memory_are_limited() {
    let mut it = Harness::new(&["share.coordinator.memory.bytes=1048576"]);
    it.call(initialize(1, 0)).unwrap();
    for invalid in [
        batch(2, 1, 0, 1),
        batch(-1, 1, 0, 1),
        batch(0, i64::MAX, 0, 1),
    ] {
        assert_eq!(
            it.call(write((1, 0), 0, &[invalid])),
            Err(KafkaErrorCode::INVALID_REQUEST)
        );
    }
    let all: Vec<_> = (0..=BATCHES_MAX as i64)
        .map(|n| batch(2 * n, 2 * n, 2, 1))
        .collect();
    assert_eq!(
        it.call(write((1, 0), 0, &all)),
        Err(KafkaErrorCode::MESSAGE_TOO_LARGE)
    );
    it.call(write((1, 0), 1, &all)).unwrap();
    let named = |n: usize| SharePartitionKey {
        group_id: format!("{n:0>1000}").into(),
        ..key(0)
    };
    let rejected = (0..1000).find_map(|n| it.ask(named(n), initialize(1, 0)).err());
    assert_eq!(rejected, Some(KafkaErrorCode::POLICY_VIOLATION));
    it.call(write((1, 0), 100_000, &[])).unwrap();
    it.ask(named(1000), initialize(1, 0)).unwrap();
}

#[test]
fn deleting_a_topic_deletes_its_state_also_while_unloaded() {
    for is_loaded in [true, false] {
        let mut it = Harness::new(&[]);
        it.call(initialize(1, 0)).unwrap();
        it.apply(MetadataRecord::RemoveTopic(RemoveTopicRecord {
            topic_id: T,
        }));
        if !is_loaded {
            it.log.truncate(1);
            it.restart();
        }
        assert_eq!(it.log[1..], [record::tombstone(&key(0))]);
        assert_eq!(it.coordinator.memory_size(), 0);
        it.pass(5);
        assert_eq!(it.log_start, 2);
    }
}

#[test]
fn idle_partitions_neither_prevent_pruning_nor_keep_writing() {
    let mut it = Harness::new(&[]);
    it.ask(key(1), initialize(1, 77)).unwrap();
    it.call(initialize(1, 0)).unwrap();
    for offset in 1..=3000 {
        it.call(write((1, 0), offset, &[])).unwrap();
        if offset % 100 == 0 {
            it.pass(1);
        }
        assert!(it.log.len() - it.log_start < 1100, "at offset {offset}");
    }
    (0..2).for_each(|_| it.pass(5));
    let end = it.log.len();
    assert!(end - it.log_start <= 4);
    (0..10).for_each(|_| it.pass(5));
    it.restart();
    it.pass(5);
    assert_eq!(it.log.len(), end);
    assert_eq!(
        it.ask(key(1), ShareStateCall::Summarize),
        Ok(summary((1, 0), 77, 0))
    );
    assert_eq!(
        it.call(ShareStateCall::Summarize),
        Ok(summary((1, 0), 3000, 0))
    );
}

fn stored(it: &ShareCoordinator) -> BTreeMap<&SharePartitionKey, (&Snapshot, Offset, usize)> {
    let entries = it.entries.iter();
    entries
        .map(|(key, it)| (key, (&it.current, it.snapshot_offset, it.update_count)))
        .collect()
}

#[test]
fn replaying_the_pruned_log_gives_the_same_state() {
    let mut pruned = 0;
    for seed in 0..40 {
        let random = &mut Rng::with_seed(seed);
        let option = format!(
            "share.coordinator.snapshot.update.records.per.snapshot={}",
            seed % 8
        );
        let mut it = Harness::new(&[&option]);
        for step in 0..300 {
            let key = key(random.i32(0..4));
            let known = it.ask(key.clone(), ShareStateCall::Summarize).unwrap();
            let mut near = |epoch: i32| epoch + [0, 0, 0, 0, 0, 1, -1][random.usize(..7)];
            let epochs = (near(known.state_epoch), near(known.leader_epoch));
            let start = known.start_offset + random.i64(-2..6);
            let call = match random.u8(..20) {
                0..=2 => initialize(epochs.0, start),
                3 => ShareStateCall::Delete,
                4..=5 => ShareStateCall::Read(epochs.1),
                _ => write(epochs, start, &random_batches(random, start.max(0))),
            };
            drop(it.ask(key, call));
            match random.u8(..30) {
                0 => it.restart(),
                1..=3 => it.pass(random.u64(..7)),
                _ => {}
            }
            let (loaded, _) = it.load();
            assert_eq!(
                stored(&loaded),
                stored(&it.coordinator),
                "seed {seed}, step {step}"
            );
            assert_eq!(
                loaded.memory_size(),
                it.coordinator.memory_size(),
                "seed {seed}"
            );
        }
        pruned += it.log_start;
    }
    assert!(pruned > 2000, "only {pruned} records were pruned");
}

#[test]
fn an_archiving_record_counts_as_lag_until_it_is_archived() {
    let mut it = Harness::new(&[]);
    it.call(initialize(1, 0)).unwrap();
    for (written, delivery_count, stored, lag) in
        [(3, 1, 3, 10), (0, 2, 3, 10), (4, 1, 4, 7), (3, 2, 4, 7)]
    {
        it.call(write((1, 0), 0, &[batch(2, 4, written, delivery_count)]))
            .unwrap();
        let read = it.call(ShareStateCall::Read(0)).unwrap();
        assert_eq!(read.batches, [batch(2, 4, stored, 1)]);
        assert_eq!(
            it.call(ShareStateCall::Summarize).unwrap().lag(10),
            Some(lag)
        );
    }
}
