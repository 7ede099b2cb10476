//! Backups, copies and restores of tiered data, after a clean stop and after `kill -9`.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal::{self, SIGKILL, SIGTERM};
use ringlog_protocol::to_uuid;
use ringlog_protocol::types::{ErrorCode, TopicId};
use tempfile::{NamedTempFile, TempDir};

use crate::broker::directory;
use crate::config::apis::{TOPIC, set};
use crate::eventually;
use crate::process::{BrokerProcess, command};
use crate::program::ringlog;
use crate::storage::formats::{copy, copy_of};
use crate::tiering::failures::tiered_cluster;
use crate::tiering::single_node::{
    EARLIEST_LOCAL, LATEST_TIERED, TIERED, TestStore, assert_filled, delete_topic, exchange,
    files_below, fill, lookup, read, wait_for_local_start,
};
use crate::topics::{EARLIEST, Topic, code, create, delete_records_in};
use crate::wire::Wire;

pub(super) const ENDINGS: [Signal; 2] = [SIGTERM, SIGKILL];
const LOCAL_BYTES: &str = "local.retention.bytes";

/// A broker process with the topic `t`.
pub(super) struct Node {
    process: BrokerProcess,
    log: NamedTempFile,
    topic: Topic,
    pub(super) data: TempDir,
}

fn spawn(data: &Path, settings: &[&str]) -> (BrokerProcess, NamedTempFile) {
    let log = NamedTempFile::new().unwrap();
    let stderr = log.reopen().unwrap().into();
    (
        BrokerProcess::start_with(data, settings, "warn", stderr),
        log,
    )
}

impl Node {
    /// Offsets 0 to 2 are only in the store, and 3 is local.
    pub(super) fn new(store: &TestStore) -> Node {
        let node = Node::empty(store, &TIERED);
        node.upload(0..4);
        node
    }

    pub(super) fn empty(store: &TestStore, configs: &[(&str, &str)]) -> Node {
        let data = directory();
        let (process, log) = spawn(data.path(), &store.settings(&[]));
        let topic = create(&mut process.connect(), "t", 1, configs);
        Node {
            process,
            log,
            topic,
            data,
        }
    }

    /// Starts another broker on `data`.
    pub(super) fn beside(&self, data: TempDir, store: &TestStore) -> Node {
        let (process, log) = spawn(data.path(), &store.settings(&[]));
        Node {
            process,
            log,
            topic: self.topic.clone(),
            data,
        }
    }

    pub(super) fn end(&mut self, signal: Signal) {
        self.process.signal(signal);
        self.process.wait();
    }

    pub(super) fn start(&mut self, store: &TestStore, more: &[&str]) {
        (self.process, self.log) = spawn(self.data.path(), &store.settings(more));
    }

    /// Starts the broker through a program that runs its last arguments.
    pub(super) fn start_by(&mut self, store: &TestStore, mut wrapper: Command) {
        let start = command(self.data.path(), &store.settings(&[]));
        wrapper.arg(start.get_program()).args(start.get_args());
        self.log = NamedTempFile::new().unwrap();
        self.process = BrokerProcess::spawn(wrapper, "warn", self.log.reopen().unwrap().into());
    }

    /// Returns the error code, once the broker has its lease.
    pub(super) fn delete_records(&self, before: i64) -> i16 {
        delete_when_claimed(&mut self.process.connect(), before)
    }

    pub(super) fn back_up(&mut self, store: &TestStore, signal: Signal) -> TempDir {
        self.end(signal);
        let backup = copy_of(self.data.path());
        self.start(store, &[]);
        backup
    }

    pub(super) fn fill(&self, offsets: Range<i64>) {
        fill(&mut self.process.connect(), &self.topic, 0, offsets);
    }

    /// Writes records, of which all but the last leave the disk.
    pub(super) fn upload(&self, offsets: Range<i64>) {
        self.fill(offsets.clone());
        self.wait_for(EARLIEST_LOCAL, offsets.end - 1);
    }

    pub(super) fn offset(&self, kind: i64) -> i64 {
        lookup(&mut self.process.connect(), &self.topic, kind)
    }

    pub(super) fn wait_for(&self, kind: i64, offset: i64) {
        eventually("the offset moves", || {
            (self.offset(kind) == offset).then_some(())
        });
    }

    pub(super) fn assert_serves(&self, offsets: Range<i64>) {
        assert_filled(&mut self.process.connect(), &self.topic, 0, offsets);
    }

    pub(super) fn set(&self, key: &str, value: &str) {
        set(&mut self.process.connect(), (TOPIC, "t"), key, value);
    }

    pub(super) fn delete_topic(&self) {
        delete_topic(&mut self.process.connect(), "t");
    }

    /// Returns the first line of the log with `text`.
    pub(super) fn wait_for_log(&self, text: &str) -> String {
        eventually(text, || {
            let log = fs::read_to_string(&self.log).unwrap();
            log.lines().find(|it| it.contains(text)).map(str::to_owned)
        })
    }

    /// Copies a manifest into quarantine, as the log says.
    pub(super) fn give_up_manifest(&self) {
        let line = self.wait_for_log("copy file://");
        let paths = line.split_once("copy file://").unwrap().1;
        let (from, to) = paths.split_once(" into file://").unwrap();
        fs::create_dir_all(to).unwrap();
        fs::hard_link(
            from,
            Path::new(to).join(Path::new(from).file_name().unwrap()),
        )
        .unwrap();
    }

    pub(super) fn command(&self, arguments: &[&str]) -> Vec<u8> {
        let mut command = ringlog();
        command
            .args(arguments)
            .args(["-b", &self.process.address().to_string()]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    }

    /// Restores `t` as `name`, and uses that topic from then on.
    pub(super) fn restore(&mut self, store: &TestStore, name: &str, flags: &[&str]) {
        let url = format!("file://{}", store.path().display());
        self.command(
            &[
                &["topic", "restore", "t", "--url", &url, "--as", name],
                flags,
            ]
            .concat(),
        );
        let described = self.command(&["topic", "describe", "--json", name]);
        let described: serde_json::Value = serde_json::from_slice(&described).unwrap();
        let id = TopicId::parse(described["topic_id"].as_str().unwrap()).unwrap();
        self.topic = Topic {
            name: name.to_owned(),
            id: to_uuid(id),
        };
    }
}

/// Repeats DeleteRecords for `t-0` while it times out. Returns the error code.
pub(super) fn delete_when_claimed(wire: &mut Wire, before: i64) -> i16 {
    eventually("the partition is claimed", || {
        let (error, _) = delete_records_in(wire, 2, "t", 0, before);
        (error != code(ErrorCode::RequestTimedOut)).then_some(error)
    })
}

/// Keeps the directory's inode, so that its broker need not wait for the lease.
pub(super) fn put_back(backup: &Path, data: &Path) {
    for entry in fs::read_dir(data).unwrap() {
        let path = entry.unwrap().path();
        fs::remove_file(&path)
            .or_else(|_| fs::remove_dir_all(&path))
            .unwrap();
    }
    copy(backup, data);
}

pub(super) fn all_exist(objects: &[PathBuf]) -> bool {
    !objects.is_empty() && objects.iter().all(|it| it.exists())
}

#[test]
fn a_broker_waits_for_a_copy_of_the_store_that_is_behind() {
    for (signal, is_completed) in [(SIGTERM, true), (SIGKILL, true), (SIGKILL, false)] {
        let (old, new) = (TestStore::new(), TestStore::new());
        let mut node = Node::new(&old);
        node.end(signal);
        copy(&old.path(), &new.path());
        node.start(&old, &[]);
        node.upload(4..7);
        node.end(signal);
        let copied = new.objects("");
        node.start(&new, &[]);
        node.fill(7..10);
        node.wait_for_log("it ends at offset 3, but had confirmed offsets up to 6");
        assert_eq!((node.offset(EARLIEST_LOCAL), new.objects("")), (6, copied));
        if is_completed {
            copy(&old.path(), &new.path());
        } else {
            node.give_up_manifest();
        }
        node.wait_for(EARLIEST_LOCAL, 9);
        node.assert_serves(0..if is_completed { 6 } else { 3 });
        node.assert_serves(6..10);
    }
}

#[test]
fn a_store_that_is_unmounted_under_a_running_broker_gets_no_manifest() {
    let (store, mount_point) = (TestStore::new(), directory());
    let node = Node::new(&store);
    exchange(&store.path(), mount_point.path());
    node.fill(4..7);
    node.wait_for_log("is behind this partition");
    assert_eq!(
        (
            node.offset(EARLIEST_LOCAL),
            store.objects(".manifest").len()
        ),
        (3, 0)
    );
    exchange(&store.path(), mount_point.path());
    node.wait_for(EARLIEST_LOCAL, 6);
    node.assert_serves(0..7);
}

#[test]
fn a_segment_that_the_store_has_lost_is_uploaded_again_before_it_leaves_the_disk() {
    let store = TestStore::new();
    let node = Node::new(&store);
    node.set(LOCAL_BYTES, "-2");
    node.fill(4..10);
    node.wait_for(LATEST_TIERED, 8);
    let parts = store.objects("/00000.log");
    fs::remove_file(&parts[1]).unwrap();
    fs::write(&parts[2], "truncated").unwrap();
    node.set(LOCAL_BYTES, "0");
    node.wait_for(EARLIEST_LOCAL, 9);
    node.assert_serves(0..10);
}

#[test]
fn an_up_to_date_backup_beside_its_original_changes_nothing() {
    for signal in ENDINGS {
        let store = TestStore::new();
        let mut node = Node::new(&store);
        node.end(signal);
        let (backup, segments) = (copy_of(node.data.path()), store.objects("/segments/"));
        let manifests = store.objects(".manifest");
        // Its lease outlasts the test, however slow the machine is.
        node.start(&store, &["remote.log.manager.task.interval.ms=10000"]);
        node.assert_serves(0..4);
        eventually("a new manifest", || {
            (store.objects(".manifest") != manifests).then_some(())
        });
        let trial = node.beside(backup, &store);
        trial.fill(4..7);
        trial.wait_for_log("only reads the store");
        trial.assert_serves(0..7);
        trial.delete_topic();
        trial.wait_for_log("failed to delete a deleted topic's objects");
        assert_eq!(store.objects("/segments/"), segments);
    }
}

#[test]
fn a_backup_with_older_leader_epochs_uploads_again() {
    for signal in ENDINGS {
        let store = TestStore::new();
        let mut node = Node::new(&store);
        let backup = node.back_up(&store, signal);
        node.end(signal);
        node.start(&store, &[]);
        node.assert_serves(0..4);
        node.end(signal);
        let restored = node.beside(backup, &store);
        restored.upload(4..7);
        restored.assert_serves(0..7);
    }
}

/// Returns a stopped node whose log ends at offset 4, while the store ends at 9.
fn outdated(store: &TestStore, signal: Signal) -> Node {
    let mut node = Node::new(store);
    let backup = node.back_up(store, signal);
    node.upload(4..10);
    node.end(signal);
    put_back(backup.path(), node.data.path());
    node
}

#[test]
fn an_older_backup_continues_from_the_store_by_a_restore() {
    for (signal, keeps_name) in ENDINGS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let store = TestStore::new();
        let mut node = outdated(&store, signal);
        node.start(&store, &[]);
        node.wait_for_log("run `ringlog topic restore t --url");
        node.assert_serves(0..4);
        if keeps_name {
            node.delete_topic();
            node.wait_for_log("may have been a backup");
            node.restore(&store, "t", &["--take-over"]);
        } else {
            node.restore(&store, "u", &[]);
        }
        node.upload(9..13);
        node.assert_serves(0..13);
    }
}

/// Returns a stopped node whose log ends at offset 4. Its original went on to offset 7, renewed its
/// lease, and ran `last`.
fn superseded(store: &TestStore, last: impl FnOnce(&Node)) -> Node {
    let leases = || files_below(&store.path().join("ringlog-leases"));
    let mut node = Node::new(store);
    node.end(SIGKILL);
    let (backup, known) = (copy_of(node.data.path()), leases());
    node.start(store, &[]);
    node.upload(4..7);
    last(&node);
    eventually("a renewal", || {
        leases().into_iter().find(|it| !known.contains(it))
    });
    node.end(SIGKILL);
    put_back(backup.path(), node.data.path());
    node
}

#[test]
fn a_backup_keeps_new_records_at_offsets_that_its_original_deleted() {
    let store = TestStore::new();
    let mut node = superseded(&store, |original| {
        let deleted = delete_records_in(&mut original.process.connect(), 2, "t", 0, 7);
        assert_eq!(deleted, (0, 7));
    });
    store.fail();
    node.start(&store, &[]);
    node.fill(4..10);
    store.repair();
    node.wait_for(EARLIEST_LOCAL, 9);
    node.assert_serves(4..10);
}

#[test]
fn a_backup_that_deletes_a_topic_before_it_reaches_the_store_keeps_the_objects() {
    let store = TestStore::new();
    let mut node = superseded(&store, |_| {});
    let objects = store.objects("");
    store.fail();
    node.start(&store, &[]);
    node.delete_topic();
    node.end(SIGKILL);
    store.repair();
    node.start(&store, &[]);
    node.wait_for_log("may have been a backup");
    assert!(all_exist(&objects));
}

#[test]
fn a_backup_keeps_the_objects_that_arrive_after_it_deleted_their_topic() {
    let (old, new) = (TestStore::new(), TestStore::new());
    let mut node = superseded(&old, |_| {});
    let leases = new.path().join("ringlog-leases");
    fs::create_dir_all(&leases).unwrap();
    node.start(&new, &[]);
    eventually("a lease", || files_below(&leases).pop());
    node.delete_topic();
    node.end(SIGKILL);
    // The original's lease has yet to be copied.
    fs::remove_dir_all(old.path().join("ringlog-leases")).unwrap();
    copy(&old.path(), &new.path());
    let segments = new.objects("/segments/");
    node.start(&new, &[]);
    node.wait_for_log("may have been a backup");
    assert!(all_exist(&segments));
}

#[test]
fn a_corrupt_descriptor_does_not_free_borrowed_objects() {
    let store = TestStore::new();
    let mut node = Node::new(&store);
    let segments = store.objects("/segments/");
    node.restore(&store, "u", &[]);
    node.upload(3..7);
    fs::write(&store.objects("/store/u.")[0], "x").unwrap();
    node.delete_topic();
    node.wait_for_log("topic.json is corrupt");
    assert!(all_exist(&segments));
}

#[test]
fn a_backup_with_other_records_in_the_same_epoch_needs_consent_to_upload() {
    for signal in ENDINGS {
        let store = TestStore::new();
        let mut node = outdated(&store, signal);
        let segments = store.objects("/segments/");
        store.fail();
        node.start(&store, &[]);
        node.fill(4..13);
        store.repair();
        node.wait_for_log("the local log lacks records");
        assert_eq!(node.offset(EARLIEST_LOCAL), 3);
        node.give_up_manifest();
        node.wait_for(EARLIEST_LOCAL, 12);
        node.assert_serves(0..13);
        assert!(all_exist(&segments));
    }
}

#[test]
fn objects_that_arrive_after_a_backup_has_reused_their_offsets_are_kept() {
    let (store, copied) = (TestStore::new(), TestStore::new());
    let mut node = Node::new(&store);
    node.end(SIGKILL);
    let backup = copy_of(node.data.path());
    copy(&store.path(), &copied.path());
    node.start(&store, &[]);
    node.upload(4..7);
    node.end(SIGKILL);
    put_back(backup.path(), node.data.path());
    // The second startup passes the original's leader epoch.
    for offsets in [4..4, 4..7] {
        node.start(&copied, &[]);
        node.upload(offsets);
        node.end(SIGKILL);
    }
    let [from, to] = [&store, &copied].map(|it| it.objects("/topic.json")[0].with_file_name("0"));
    copy(&from.join("segments"), &to.join("segments"));
    let segments = copied.objects("/segments/");
    node.start(&copied, &[]);
    // The search for orphans precedes the first upload.
    node.upload(7..10);
    assert!(all_exist(&segments));
    node.wait_for_log("keeping segments that no manifest lists");
    node.end(SIGKILL);
    copy(&store.path(), &copied.path());
    node.start(&copied, &[]);
    node.upload(10..13);
    assert!(all_exist(&segments));
    node.wait_for_log("a manifest arrived late");
}

#[test]
fn a_log_without_its_mark_waits_for_a_store_that_is_behind() {
    let (old, new) = (TestStore::new(), TestStore::new());
    let mut node = Node::new(&old);
    node.end(SIGKILL);
    copy(&old.path(), &new.path());
    node.start(&old, &[]);
    node.upload(4..7);
    node.end(SIGKILL);
    fs::remove_file(node.data.path().join("t-0/ringlog-tiered")).unwrap();
    node.start(&new, &[]);
    node.wait_for_log("it ends at offset 3, but had confirmed offsets up to 6");
    copy(&old.path(), &new.path());
    node.upload(7..10);
    node.assert_serves(0..10);
}

#[test]
fn a_log_without_its_mark_keeps_the_history_that_reaches_an_empty_store() {
    let (old, new) = (TestStore::new(), TestStore::new());
    let mut node = Node::new(&old);
    node.end(SIGKILL);
    fs::remove_file(node.data.path().join("t-0/ringlog-tiered")).unwrap();
    node.start(&new, &[]);
    node.upload(4..7);
    node.end(SIGKILL);
    copy(&old.path(), &new.path());
    let segments = new.objects("/segments/");
    node.start(&new, &[]);
    node.upload(7..10);
    assert!(all_exist(&segments));
    node.wait_for_log("a manifest arrived late");
}

#[test]
fn a_restore_drill_and_its_original_do_not_delete_each_others_records() {
    for signal in ENDINGS {
        let store = TestStore::new();
        let node = Node::new(&store);
        let (mut drill, objects) = (node.beside(directory(), &store), store.objects(""));
        drill.restore(&store, "t", &[]);
        drill.upload(3..7);
        drill.delete_topic();
        eventually("only the original's objects remain", || {
            assert!(all_exist(&objects));
            (store.objects("") == objects).then_some(())
        });
        node.upload(4..7);
        node.assert_serves(0..7);

        drill.restore(&store, "t", &[]);
        drill.end(signal);
        node.delete_topic();
        node.wait_for_log("a restored topic reads them");
        drill.start(&store, &[]);
        drill.assert_serves(0..6);
    }
}

#[test]
fn a_corrupt_segment_stays_on_the_disk_while_later_ones_are_uploaded() {
    for (signal, is_restored) in ENDINGS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let store = TestStore::new();
        let mut node = Node::new(&store);
        store.fail();
        node.fill(4..13);
        node.end(SIGTERM);
        store.repair();
        let file = node.data.path().join("t-0/00000000000000000006.log");
        let mut bytes = fs::read(&file).unwrap();
        bytes[5000] ^= 1;
        fs::write(&file, &bytes).unwrap();
        node.start(&store, &[]);
        node.wait_for(LATEST_TIERED, 11);
        node.wait_for_log("cannot upload offsets 6..9");
        let earlier = file.with_file_name("00000000000000000003.log");
        eventually("it is the oldest", || (!earlier.exists()).then_some(()));
        assert_eq!(node.offset(EARLIEST_LOCAL), 6);
        node.end(signal);
        bytes[5000] ^= 1;
        if is_restored {
            fs::write(&file, &bytes).unwrap();
        } else {
            fs::remove_file(&file).unwrap();
        }
        node.start(&store, &[]);
        node.wait_for(EARLIEST_LOCAL, 12);
        node.assert_serves(0..if is_restored { 9 } else { 6 });
        node.assert_serves(9..13);
        let skipped = read(&mut node.process.connect(), &node.topic, 0, 6..9);
        assert_eq!(skipped.is_empty(), !is_restored);
    }
}

#[test]
fn an_expired_backlog_is_not_uploaded() {
    let store = TestStore::new();
    let mut node = Node::new(&store);
    store.fail();
    node.fill(4..13);
    node.set("retention.bytes", "1000");
    node.end(SIGTERM);
    store.repair();
    // A second upload would take days.
    node.start(&store, &["remote.log.manager.copy.max.bytes.per.second=1"]);
    node.wait_for(EARLIEST, 12);
}

#[test]
fn a_whole_cluster_uploads_again_from_backups_with_older_leader_epochs() {
    let store = TestStore::new();
    let (mut cluster, topic) = tiered_cluster(&store, &[1]);
    let mut wire = cluster.leader(&topic, 0);
    fill(&mut wire, &topic, 0, 0..4);
    wait_for_local_start(&mut wire, &topic, 0, 3);
    // Node 1 is killed, and the others stop cleanly.
    cluster.kill(1);
    for id in [2, 3, 9] {
        cluster.stop(id);
    }
    let backups = [1, 9].map(|id| (id, copy_of(&cluster.data(id))));
    cluster.start_nodes(&[9, 1]);
    cluster.restart(1);
    assert_filled(&mut cluster.leader(&topic, 0), &topic, 0, 0..4);
    for (id, backup) in &backups {
        cluster.kill(*id);
        put_back(backup.path(), &cluster.data(*id));
    }
    cluster.start_nodes(&[9, 1]);
    cluster.wait_for_log(1, "has been claimed in leader epoch");
    let mut wire = cluster.leader(&topic, 0);
    fill(&mut wire, &topic, 0, 4..7);
    wait_for_local_start(&mut wire, &topic, 0, 6);
    assert_filled(&mut wire, &topic, 0, 0..7);
}
