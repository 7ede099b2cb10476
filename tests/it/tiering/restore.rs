//! `ringlog topic restore` with a directory store.

use std::fs;
use std::path::{Path, PathBuf};

use ringlog_protocol::batch::{BatchIter, Codec, CrcCheck};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::TopicId;
use ringlog_protocol::{from_uuid, to_uuid};
use serde_json::{Value, json};

use crate::admin::create_topics::delete;
use crate::broker::{TestBroker, directory};
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::commands::config::{done, outcome_of};
use crate::config::apis::{TOPIC, set, value};
use crate::produce::transactions::FEW_PARTITIONS;
use crate::program::ringlog;
use crate::records::{Fetched, batch, fetched, timed};
use crate::storage::formats::copy;
use crate::tiering::single_node::{EARLIEST_LOCAL, TestStore, fill, wait_for_local_start};
use crate::topics::{
    FETCH_VERSION, FetchOptions, LIST_OFFSETS_VERSION, Topic, create, delete_records_in,
    end_offset, fetch_request, list_offset_in, partitions_of, produce, start_offset,
};
use crate::transactor::{LONG_TIMEOUT_MS, Protocol, Transactor};
use crate::wire::Wire;

const LOCAL_RETENTION: &str = "local.retention.ms";

/// Records leave the disk at once, and never expire.
const TIERED: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    (LOCAL_RETENTION, "1"),
    ("retention.ms", "-1"),
];

/// A store, and the brokers and commands that use it.
struct Store(TestStore);

impl Store {
    fn new() -> Store {
        Store(TestStore::new())
    }

    fn objects(&self, part: &str) -> Vec<PathBuf> {
        self.0.objects(part)
    }

    fn url(&self) -> String {
        format!("file://{}", self.0.path().display())
    }

    fn broker(&self, more: &[&str]) -> TestBroker {
        TestBroker::start(&self.0.settings(&[&FEW_PARTITIONS, more].concat()))
    }

    /// Runs `topic restore` on this store, and returns the exit code and both outputs.
    fn restore(&self, broker: &TestBroker, arguments: &str) -> (i32, String, String) {
        let command = ["topic", "restore", "--url", &self.url()];
        let arguments = command.into_iter().chain(arguments.split_whitespace());
        outcome_of(broker, &Vec::from_iter(arguments))
    }

    fn restored(&self, broker: &TestBroker, arguments: &str) -> String {
        let (code, out, err) = self.restore(broker, arguments);
        assert_eq!((code, err.as_str()), (0, ""), "{arguments}");
        out
    }

    #[track_caller]
    fn assert_rejected(&self, broker: &TestBroker, arguments: &str, reason: &str) {
        let (code, out, err) = self.restore(broker, arguments);
        assert_eq!((code, out.as_str()), (1, ""), "{err}");
        assert!(err.contains(reason) && err.lines().count() == 1, "{err}");
    }

    /// Leaves the topic `t` in the store, with one partition and the records `values`.
    fn fill(&self, configs: &[(&str, &str)], values: &[i64]) -> Topic {
        let broker = self.broker(&[]);
        let wire = &mut broker.connect();
        let topic = create(wire, "t", 1, configs);
        produce(wire, &topic, 0, &timed(values, Codec::None));
        wait_until_remote(wire, &topic, 0);
        topic
    }
}

fn wait_until_remote(wire: &mut Wire, topic: &Topic, partition: i32) {
    let end = end_offset(wire, topic, partition);
    wait_for("the records to leave the disk", || {
        let local = list_offset_in(wire, LIST_OFFSETS_VERSION, topic, partition, EARLIEST_LOCAL);
        (local.offset == end).then_some(())
    });
}

fn find(broker: &TestBroker, name: &str) -> Topic {
    let described = done(broker, &["topic", "describe", "--json", name]);
    let described: Value = serde_json::from_str(&described).unwrap();
    let id = TopicId::parse(described["topic_id"].as_str().unwrap()).unwrap();
    Topic {
        name: name.to_owned(),
        id: to_uuid(id),
    }
}

/// Reads a partition from `offset` to its end, as a `read_committed` consumer does.
fn read(wire: &mut Wire, topic: &Topic, partition: i32, mut offset: i64) -> Vec<Fetched> {
    let (end, mut all) = (end_offset(wire, topic, partition), Vec::new());
    let options = FetchOptions {
        max_wait_ms: 1000,
        ..FetchOptions::default()
    };
    wait_for("all records", || {
        let request = fetch_request(FETCH_VERSION, topic, &[(partition, offset)], options);
        let response = wire.call(FETCH_VERSION, &request.with_isolation_level(1));
        let data = partitions_of(response).remove(0);
        assert_eq!(data.error_code, 0, "at {offset}");
        let records = data.records.unwrap_or_default();
        let mut aborted = data.aborted_transactions.unwrap_or_default();
        for batch in BatchIter::new(&records, CrcCheck::Verify) {
            let header = batch.header();
            offset = header.next_offset();
            let transaction = (aborted.iter())
                .position(|it| it.producer_id.0 == header.producer_id && it.first_offset < offset);
            match transaction {
                Some(index) if header.is_control() => drop(aborted.remove(index)),
                None if !header.is_control() => {
                    all.extend(fetched(&records.slice_ref(batch.bytes())));
                }
                _ => {}
            }
        }
        (offset >= end).then_some(())
    });
    all
}

fn read_values(wire: &mut Wire, topic: &Topic, partition: i32) -> Vec<String> {
    let records = read(wire, topic, partition, 0).into_iter();
    records.map(|record| record.value).collect()
}

/// Writes an aborted and a committed transaction to partition 0: four offsets.
fn transact(wire: &mut Wire, topic: &Topic, committed: &str) {
    let mut producer = Transactor::init(wire, "x", Protocol::New, LONG_TIMEOUT_MS);
    for (value, is_commit) in [("aborted", false), (committed, true)] {
        producer.write(wire, (topic, 0), value);
        producer.complete(wire, is_commit);
    }
}

/// Restores a store that [`a_store_of_this_release_is_restored`] wrote.
fn check_sample(store: &Store) {
    let broker = store.broker(&[]);
    store.restored(&broker, "t");
    let (topic, wire) = (find(&broker, "t"), &mut broker.connect());
    assert_eq!(read_values(wire, &topic, 0), ["committed"]);
    assert_eq!(start_offset(wire, &topic, 1), 1);
    let values = read(wire, &topic, 1, 1).into_iter().map(|it| it.value);
    assert_eq!(Vec::from_iter(values), ["2000", "3000"]);
    let found = list_offset_in(wire, LIST_OFFSETS_VERSION, &topic, 1, 2500);
    assert_eq!((found.offset, found.timestamp), (2, 3000));
}

/// `RINGLOG_SAMPLE` keeps a copy.
#[test]
fn a_store_of_this_release_is_restored() {
    let store = Store::new();
    let mut broker = store.broker(&[]);
    let wire = &mut broker.connect();
    let topic = create(wire, "t", 2, &TIERED);
    transact(wire, &topic, "committed");
    wait_until_remote(wire, &topic, 0);
    for timestamp in [1000, 2000, 3000] {
        produce(wire, &topic, 1, &timed(&[timestamp], Codec::Zstd));
        wait_until_remote(wire, &topic, 1);
    }
    assert_eq!(delete_records_in(wire, 2, "t", 1, 1), (0, 1));
    broker.stop();
    if let Some(to) = std::env::var_os("RINGLOG_SAMPLE") {
        copy(&store.0.path(), Path::new(&to));
    }
    check_sample(&store);
}

#[test]
fn a_store_of_format_1_is_restored() {
    let store = Store::new();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store-1");
    copy(Path::new(sample), &store.0.path());
    check_sample(&store);
}

#[test]
fn a_restored_topic_has_the_same_records_and_continues_after_them() {
    let store = Store::new();
    let mut old = store.broker(&[]);
    let wire = &mut old.connect();
    let topic = create(wire, "t", 3, &TIERED);
    transact(wire, &topic, "old");
    for timestamps in [[1000, 2000], [3000, 4000]] {
        produce(wire, &topic, 1, &timed(&timestamps, Codec::None));
        wait_until_remote(wire, &topic, 1);
    }
    wait_until_remote(wire, &topic, 0);
    assert_eq!(delete_records_in(wire, 2, "t", 1, 1), (0, 1));
    let before = [read(wire, &topic, 0, 0), read(wire, &topic, 1, 1)];
    set(wire, (TOPIC, "t"), LOCAL_RETENTION, "-2");
    produce(wire, &topic, 1, &batch(&["never uploaded"]));
    let same_id = format!("cluster.id={}", old.cluster_id());
    old.stop();

    let mut new = store.broker(&[&same_id]);
    let out = store.restored(&new, "t -c local.retention.ms=1ms");
    let lines = Vec::from_iter(out.lines().map(|it| Vec::from_iter(it.split_whitespace())));
    assert_eq!(
        lines[3..6],
        [["0", "0", "4"], ["1", "1", "4"], ["2", "0", "0"]]
    );
    assert!(out.contains("only reads the stored objects"));
    let (topic, wire) = (find(&new, "t"), &mut new.connect());
    assert_eq!(value(wire, (TOPIC, "t"), "retention.ms").0.unwrap(), "-1");
    assert_eq!(start_offset(wire, &topic, 1), 1);
    assert_eq!([read(wire, &topic, 0, 0), read(wire, &topic, 1, 1)], before);
    for (time, expected) in [(0, (1, 2000)), (2500, (2, 3000)), (4001, (-1, -1))] {
        let found = list_offset_in(wire, LIST_OFFSETS_VERSION, &topic, 1, time);
        assert_eq!((found.offset, found.timestamp), expected);
    }

    // The new cluster hands out the old producer's ID again.
    transact(wire, &topic, "new");
    assert_eq!(produce(wire, &topic, 1, &batch(&["next"])), 4);
    done(&new, &["topic", "add-partitions", "t", "-p", "4"]);
    assert_eq!(produce(wire, &topic, 3, &batch(&["added"])), 0);
    wait_until_remote(wire, &topic, 0);
    new.restart(&store.0.settings(&FEW_PARTITIONS));
    let wire = &mut new.connect();
    assert_eq!(read_values(wire, &topic, 0), ["old", "new"]);
    assert_eq!(read(wire, &topic, 1, 1).last().unwrap().offset, 4);
    assert_eq!(read_values(wire, &topic, 3), ["added"]);
    assert_eq!(produce(wire, &topic, 2, &batch(&["first"])), 0);
}

#[test]
fn the_objects_pass_from_the_old_cluster_to_the_restored_topic() {
    let store = Store::new();
    let (old, new) = (store.broker(&[]), store.broker(&[]));
    let (old_wire, wire) = (&mut old.connect(), &mut new.connect());
    let original = create(old_wire, "t", 1, &TIERED);
    produce(old_wire, &original, 0, &batch(&["a"]));
    wait_until_remote(old_wire, &original, 0);
    store.assert_rejected(&old, "t --as copy --take-over", "belongs to the topic 't'");
    store.restored(&new, "t --as copy --take-over");
    let (copy, segments) = (find(&new, "copy"), store.objects("/segments/"));
    assert!(!segments.is_empty());

    let errors = || old.snapshot().counter(Counter::RemoteErrors);
    let error_count = errors();
    produce(old_wire, &original, 0, &batch(&["fenced"]));
    wait_for("the upload to fail", || {
        (errors() > error_count).then_some(())
    });
    let local = list_offset_in(old_wire, LIST_OFFSETS_VERSION, &original, 0, EARLIEST_LOCAL);
    assert_eq!(local.offset, 1);
    assert_eq!(delete(old_wire, 6, &original), 0);
    let descriptor = format!("t.{}/topic.json", from_uuid(original.id));
    wait_for("the old cluster's deletion", || {
        store.objects(&descriptor).is_empty().then_some(())
    });
    assert!(segments.iter().all(|path| path.exists()));
    produce(wire, &copy, 0, &batch(&["b"]));
    wait_until_remote(wire, &copy, 0);
    assert_eq!(read_values(wire, &copy, 0), ["a", "b"]);

    assert_eq!(delete(wire, 6, &copy), 0);
    wait_for("an empty store", || {
        store.objects("").is_empty().then_some(())
    });
}

#[test]
fn a_restored_topic_can_be_restored_again() {
    for (first, second) in [("--take-over", ""), ("", "--take-over"), ("", "")] {
        restore_twice(first, second);
    }
}

fn restore_twice(first_flag: &str, second_flag: &str) {
    let store = Store::new();
    store.fill(&TIERED, &[1]);
    let mut second = store.broker(&[]);
    store.restored(&second, &format!("t --as u {first_flag}"));
    let (topic, wire) = (find(&second, "u"), &mut second.connect());
    produce(wire, &topic, 0, &batch(&["2"]));
    wait_until_remote(wire, &topic, 0);
    second.stop();
    if let (Some(to), "", "") = (std::env::var_os("RINGLOG_SAMPLE"), first_flag, second_flag) {
        copy(&store.0.path(), Path::new(&to));
    }
    restore_again(&store, first_flag, second_flag);
}

#[test]
fn a_stored_topic_of_release_0_4_that_borrows_is_restored() {
    let store = Store::new();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store-1-borrowed");
    copy(Path::new(sample), &store.0.path());
    restore_again(&store, "", "");
}

fn restore_again(store: &Store, first_flag: &str, second_flag: &str) {
    let third = store.broker(&[]);
    let listed = store.restored(&third, "--json");
    assert_eq!(
        listed.lines().count(),
        1 + usize::from(first_flag.is_empty())
    );
    let listed: Value = serde_json::from_str(listed.lines().last().unwrap()).unwrap();
    assert_eq!(listed["topic"], "u");
    store.restored(&third, &format!("u {second_flag}"));
    assert_eq!(
        read_values(&mut third.connect(), &find(&third, "u"), 0),
        ["1", "2"]
    );
}

#[test]
fn topics_of_one_name_are_listed_and_chosen_by_id() {
    let store = Store::new();
    let stored = [&[1][..], &[2, 3]].map(|values| store.fill(&TIERED, values));
    let ids = stored.map(|topic| from_uuid(topic.id).to_string());
    let broker = store.broker(&[]);
    let table = store.restored(&broker, "");
    assert!(
        table.starts_with("TOPIC  TOPIC-ID") && table.lines().count() == 3,
        "{table}"
    );
    let row = table.lines().find(|line| line.contains(&ids[1])).unwrap();
    let size = timed(&[2, 3], Codec::None).len().to_string();
    assert_eq!(
        Vec::from_iter(row.split_whitespace()),
        ["t", &ids[1], "1", "2", &size]
    );

    store.assert_rejected(&broker, "u", "has no topic `u`");
    store.assert_rejected(&broker, "t", "2 stored topics are called `t`");
    store.assert_rejected(&broker, "t --topic-id AQEBAQEBAQEBAQEBAQEBAQ", &ids[0]);
    let objects = store.objects("");
    let out = store.restored(
        &broker,
        &format!("t --topic-id {} --dry-run --json", ids[1]),
    );
    let planned: Value = serde_json::from_str(&out).unwrap();
    let range = json!({ "partition": 0, "start_offset": 0, "end_offset": 2 });
    assert_eq!(planned["partitions"], json!([range]));
    assert_eq!(done(&broker, &["topic", "list"]), "");
    assert_eq!(store.objects(""), objects);
    store.restored(&broker, &format!("t --topic-id {}", ids[1]));
    assert_eq!(
        read_values(&mut broker.connect(), &find(&broker, "t"), 0),
        ["2", "3"]
    );
    store.assert_rejected(&broker, &format!("t --topic-id {}", ids[0]), "--as");
}

#[test]
fn a_restore_that_would_lose_records_or_durability_needs_a_decision() {
    let store = Store::new();
    // The old cluster's default keeps records from 1970, and the new one's does not.
    let mut old = store.broker(&["log.retention.ms=-1"]);
    let wire = &mut old.connect();
    let configs = [TIERED[0], TIERED[1], ("min.insync.replicas", "2")];
    let topic = create(wire, "t", 1, &configs);
    produce(wire, &topic, 0, &timed(&[1, 2], Codec::None));
    wait_until_remote(wire, &topic, 0);
    old.stop();

    store.assert_rejected(&TestBroker::start(&[]), "t", "broker 1 has no object store");
    let elsewhere = Store::new();
    store.assert_rejected(&elsewhere.broker(&[]), "t", &elsewhere.url());
    let broker = store.broker(&[]);
    store.assert_rejected(&broker, "t", "exceeds the replication factor 1");
    store.assert_rejected(&broker, "t -r 2", "only 1 broker");
    let restore = "t -c min.insync.replicas=1";
    store.assert_rejected(&broker, restore, "would at once delete 2 stored offsets");
    store.restored(&broker, &format!("{restore} -c retention.ms=-1 --dry-run"));
    store.restored(&broker, &format!("{restore} --allow-expiry --take-over"));
    wait_for("the expiry", || {
        store.objects("/segments/").is_empty().then_some(())
    });
}

#[test]
fn a_listing_needs_only_the_store() {
    let store = Store::new();
    store.fill(&TIERED, &[1]);
    let parent = directory();
    let file = parent.path().join("server.properties");
    fs::write(&file, format!("remote.log.storage.url={}", store.url())).unwrap();
    let missing = format!("{}/missing", store.url());
    for (arguments, code, text) in [
        (&["--broker-config", file.to_str().unwrap()][..], 0, "\nt "),
        (&[], 1, "pass --url"),
        (&["--url", &missing], 1, "cannot read the store"),
        (
            &["--url", "s3://id:hunter2@bucket"],
            1,
            "must not contain credentials",
        ),
    ] {
        let mut command = ringlog();
        let output = command
            .args(["topic", "restore"])
            .args(arguments)
            .output()
            .unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{printed}");
        assert!(
            printed.contains(text) && !printed.contains("hunter2"),
            "{printed}"
        );
    }
}

#[test]
fn a_transaction_that_was_uploaded_in_part_is_restored_as_aborted() {
    let store = Store::new();
    let mut old = store.broker(&[]);
    let wire = &mut old.connect();
    let topic = create(wire, "t", 1, &super::single_node::TIERED);
    transact(wire, &topic, "whole");
    let mut producer = Transactor::init(wire, "x", Protocol::New, LONG_TIMEOUT_MS);
    producer.write(wire, (&topic, 0), "first half");
    fill(wire, &topic, 0, 5..12);
    producer.write(wire, (&topic, 0), "second half");
    producer.complete(wire, true);
    wait_for_local_start(wire, &topic, 0, 11);
    old.stop();
    let new = store.broker(&[]);
    store.restored(&new, "t");
    let (topic, wire) = (find(&new, "t"), &mut new.connect());
    transact(wire, &topic, "new");
    let offsets = read(wire, &topic, 0, 0).into_iter().map(|it| it.offset);
    assert_eq!(Vec::from_iter(offsets), [2, 5, 6, 7, 8, 9, 10, 13]);
}

#[test]
fn a_restore_names_missing_and_truncated_objects() {
    let store = Store::new();
    store.fill(&TIERED, &[1]);
    let (broker, objects) = (store.broker(&[]), store.objects("/segments/"));
    assert_eq!(objects.len(), 3);
    for object in &objects {
        let bytes = fs::read(object).unwrap();
        fs::write(object, &bytes[..bytes.len() - 1]).unwrap();
        store.assert_rejected(&broker, "t", object.to_str().unwrap());
        fs::remove_file(object).unwrap();
        store.assert_rejected(&broker, "t", "partition 0 lacks offsets 0..1");
        store.restored(&broker, "t --skip-object-check --dry-run");
        fs::write(object, bytes).unwrap();
    }
}

#[test]
fn a_corrupt_manifest_hides_no_other_topic() {
    let store = Store::new();
    let [bad, good] = [1, 2].map(|it| from_uuid(store.fill(&TIERED, &[it]).id).to_string());
    let manifests = store.objects(".manifest");
    let newest = manifests
        .iter()
        .rfind(|it| it.to_str().unwrap().contains(&bad));
    fs::write(newest.unwrap(), "x").unwrap();
    let broker = store.broker(&[]);
    let (code, out, err) = store.restore(&broker, "");
    assert!(
        code == 1 && out.contains(&good) && err.contains(&bad),
        "{out}{err}"
    );
    store.assert_rejected(&broker, "t", "is corrupt");
    store.restored(&broker, &format!("t --topic-id {good}"));
}

#[test]
fn a_topic_is_restored_before_the_upgrade_is_finalized() {
    let store = Store::new();
    store.fill(&TIERED, &[1]);
    let mut cluster = TestCluster::new(&[(1, Roles::Combined)], &store.0.settings(&[]));
    let output = cluster.try_format(1, &["-t", CLUSTER_ID, "--feature", "ringlog.version=0"]);
    assert!(output.status.success(), "{output:?}");
    cluster.start_nodes(&[1]);
    let mut command = ringlog();
    command.args(["topic", "restore", "t", "-r", "1", "--url", &store.url()]);
    command.args(["-b", &cluster.address(1).to_string()]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("only reads the stored objects"));
}
