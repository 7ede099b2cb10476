//! Deleting a topic or stopping its tiering, while others may need its objects.

use std::fs;
use std::os::unix::fs::MetadataExt;

use nix::sys::signal::Signal::SIGKILL;

use crate::broker::directory;
use crate::eventually;
use crate::storage::formats::{copy, copy_of};
use crate::tiering::copies::{ENDINGS, Node, all_exist, put_back};
use crate::tiering::single_node::{TestStore, files_below};
use crate::topics::EARLIEST;

const ENABLE: &str = "remote.storage.enable";
const FREQUENT_SCANS: &str = "remote.log.manager.orphan.scan.interval.ms=1000";

/// Also resets the flag that permits it, as scripts do.
pub(super) fn stop_tiering(node: &Node) {
    node.set("remote.log.delete.on.disable", "true");
    node.set(ENABLE, "false");
    node.set("remote.log.delete.on.disable", "false");
}

pub(super) fn wait_for_deletion(store: &TestStore, part: &str) {
    eventually("the objects are deleted", || {
        store.objects(part).is_empty().then_some(())
    });
}

#[test]
fn a_snapshot_from_after_the_last_periodic_renewal_keeps_later_uploads() {
    let store = TestStore::new();
    let mut node = Node::new(&store);
    node.end(SIGKILL);
    let (snapshot, manifests) = (copy_of(node.data.path()), store.objects(".manifest"));
    // Periodic renewals are eight intervals apart.
    node.start(&store, &["remote.log.manager.task.interval.ms=500"]);
    eventually("a new manifest", || {
        (store.objects(".manifest") != manifests).then_some(())
    });
    let [from, to] = [&node.data, &snapshot].map(|it| it.path().join("ringlog-lease"));
    fs::copy(from, to).unwrap();
    node.upload(4..7);
    node.end(SIGKILL);
    put_back(snapshot.path(), node.data.path());
    let segments = store.objects("/segments/");
    store.fail();
    node.start(&store, &[]);
    node.delete_topic();
    store.repair();
    node.wait_for_log("may have been a backup");
    assert!(all_exist(&segments));
}

fn delete_on_an_equally_old_store(arrives_first: bool) {
    for signal in ENDINGS {
        let (store, old) = (TestStore::new(), TestStore::new());
        let mut node = Node::new(&store);
        node.end(signal);
        let backup = copy_of(node.data.path());
        copy(&store.path(), &old.path());
        node.start(&store, &[]);
        node.upload(4..7);
        node.end(signal);
        put_back(backup.path(), node.data.path());
        node.start(&old, &[]);
        node.upload(4..7);
        if arrives_first {
            old.fail();
        }
        node.delete_topic();
        wait_for_deletion(&old, "");
        node.end(signal);
        if arrives_first {
            old.repair();
        }
        // The original's lease has yet to be copied.
        fs::remove_dir_all(store.path().join("ringlog-leases")).unwrap();
        copy(&store.path(), &old.path());
        let segments = old.objects("/segments/");
        node.start(&old, &[FREQUENT_SCANS]);
        node.wait_for_log("may have been a backup");
        assert!(all_exist(&segments));
        fs::remove_file(&old.objects("/unverified")[0]).unwrap();
        wait_for_deletion(&old, "");
    }
}

#[test]
fn a_backup_on_an_equally_old_store_keeps_what_arrives_before_its_deletion() {
    delete_on_an_equally_old_store(true);
}

#[test]
fn a_backup_on_an_equally_old_store_keeps_what_arrives_after_its_deletion() {
    delete_on_an_equally_old_store(false);
}

#[test]
fn a_copy_of_a_stopped_node_deletes_no_history_without_consent() {
    for signal in ENDINGS {
        let store = TestStore::new();
        let mut node = Node::new(&store);
        node.end(signal);
        let mut twin = node.beside(copy_of(node.data.path()), &store);
        twin.upload(4..7);
        let segments = store.objects("/segments/");
        stop_tiering(&twin);
        twin.wait_for_log("although tiering is off: the log directories were copied");
        twin.delete_topic();
        twin.wait_for_log("of a deleted topic: the log directories were copied");
        assert!(all_exist(&segments));
        twin.end(signal);
        let leases = files_below(&store.path().join("ringlog-leases"));
        fs::remove_file(leases.iter().find(|it| it.ends_with("copied")).unwrap()).unwrap();
        twin.start(&store, &[]);
        wait_for_deletion(&store, "");
    }
}

#[test]
fn stopping_tiering_keeps_borrowed_objects_until_their_borrower_is_deleted() {
    for signal in ENDINGS {
        let store = TestStore::new();
        let mut node = Node::new(&store);
        let (mut drill, segments) = (
            node.beside(directory(), &store),
            store.objects("/segments/"),
        );
        drill.restore(&store, "t", &[]);
        stop_tiering(&node);
        node.wait_for_log("although tiering is off: a restored topic reads them");
        node.end(signal);
        node.start(&store, &[]);
        node.set(ENABLE, "true");
        // The search for orphans precedes the first upload.
        node.upload(4..7);
        assert_eq!(node.offset(EARLIEST), 3);
        assert!(all_exist(&segments));
        drill.assert_serves(0..3);

        drill.delete_topic();
        eventually("the borrower is gone", || {
            (store.objects("/topic.json").len() == 1).then_some(())
        });
        stop_tiering(&node);
        wait_for_deletion(&store, "/segments/");
    }
}

#[test]
fn a_history_that_was_given_up_during_an_outage_does_not_return() {
    for ending in ENDINGS.map(Some).into_iter().chain([None]) {
        for is_enabled_again in [false, true] {
            let store = TestStore::new();
            let mut node = Node::new(&store);
            store.fail();
            stop_tiering(&node);
            if is_enabled_again {
                node.set(ENABLE, "true");
            }
            let mark = node.data.path().join("t-0/ringlog-tiered");
            eventually("the mark is removed", || (!mark.exists()).then_some(()));
            if let Some(signal) = ending {
                node.end(signal);
                node.start(&store, &[]);
            }
            store.repair();
            wait_for_deletion(&store, "/segments/");
            assert_eq!(node.offset(EARLIEST), 3);
        }
    }
}

#[test]
fn a_store_from_before_tiering_was_stopped_does_not_end_the_later_history() {
    let (store, old) = (TestStore::new(), TestStore::new());
    let mut node = Node::new(&store);
    node.end(SIGKILL);
    copy(&store.path(), &old.path());
    node.start(&store, &[]);
    stop_tiering(&node);
    node.set(ENABLE, "true");
    node.upload(4..7);
    node.end(SIGKILL);
    node.start(&old, &[]);
    node.wait_for_log("is behind this partition");
    node.end(SIGKILL);
    copy(&store.path(), &old.path());
    node.start(&old, &[]);
    node.assert_serves(3..7);
    node.restore(&old, "u", &[]);
    node.assert_serves(3..6);
}

#[test]
fn a_descriptor_is_written_again_only_if_it_is_corrupt() {
    let store = TestStore::new();
    let mut node = Node::new(&store);
    let path = store.objects("/topic.json").remove(0);
    let (first, contents) = (fs::File::open(&path).unwrap(), fs::read(&path).unwrap());
    node.command(&["topic", "add-partitions", "t", "-p", "2"]);
    eventually("a claim", || store.objects("/1/manifests/").pop());
    assert_eq!(
        first.metadata().unwrap().ino(),
        path.metadata().unwrap().ino()
    );
    node.end(SIGKILL);
    fs::write(&path, "x").unwrap();
    node.start(&store, &[]);
    eventually("the repair", || {
        (fs::read(&path).unwrap() == contents).then_some(())
    });
}
