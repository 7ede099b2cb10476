//! Newly formatted nodes, in the original cluster and in copies of it.

use std::fs;
use std::path::PathBuf;

use crate::broker::directory;
use crate::cluster::procedures::ENDINGS;
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::storage::formats::copy;
use crate::tiering::copies::{self, Node, all_exist, delete_when_claimed};
use crate::tiering::deletions::wait_for_deletion;
use crate::tiering::failures::tiered_cluster;
use crate::tiering::single_node::{
    TIERED, TestStore, assert_filled, delete_topic, files_below, fill, wait_for_local_start,
};
use crate::topics::Topic;

pub(super) const NOT_ADMITTED: &str = "may have joined a copy of the cluster";

/// The active broker with the lowest ID deletes the objects of deleted topics.
const NEW: i32 = 0;

const COMBINED: [(i32, Roles); 1] = [(1, Roles::Combined)];

/// Returns a cluster whose broker 1 has uploaded offsets 0 to 2.
fn original(store: &TestStore, nodes: &[(i32, Roles)]) -> (TestCluster, Topic) {
    let mut cluster = TestCluster::new(nodes, &store.settings(&[]));
    cluster.format_and_start(&Vec::from_iter(nodes.iter().map(|it| it.0)));
    let topic = cluster.create_topic("t", &[&[1]], &TIERED);
    let wire = &mut cluster.leader(&topic, 0);
    fill(wire, &topic, 0, 0..4);
    wait_for_local_start(wire, &topic, 0, 3);
    (cluster, topic)
}

fn copy_node(store: &TestStore, from: &TestCluster, node: (i32, Roles)) -> TestCluster {
    let cluster = TestCluster::new(&[node, (NEW, Roles::Broker)], &store.settings(&[]));
    copy(&from.data(node.0), &cluster.data(node.0));
    cluster.format(NEW, CLUSTER_ID);
    cluster
}

/// Deletes the topic, and waits until the new broker logs `reason` for keeping its objects.
fn assert_deletion_waits(store: &TestStore, trial: &TestCluster, reason: &str) {
    let segments = store.objects("/segments/");
    delete_topic(&mut trial.connect(NEW), "t");
    wait_for(reason, || {
        let is_logged = trial.log(NEW).contains(reason);
        assert!(all_exist(&segments), "the copy has deleted objects");
        is_logged.then_some(())
    });
}

/// Returns the object that a log says to create.
fn admission_in(log: &str) -> PathBuf {
    let (_, rest) = log.split_once("create the empty object file://").unwrap();
    rest.split_whitespace().next().unwrap().into()
}

#[test]
fn a_new_broker_of_a_copy_deletes_nothing_beside_the_running_original() {
    for end in ENDINGS {
        let store = TestStore::new();
        let (mut cluster, topic) = original(&store, &COMBINED);
        end(&mut cluster, 1);
        let mut trial = copy_node(&store, &cluster, COMBINED[0]);
        cluster.start_nodes(&[1]);
        let wire = &mut cluster.leader(&topic, 0);
        // The original has its lease again.
        assert_eq!(delete_when_claimed(wire, 1), 0);
        trial.start_nodes(&[1, NEW]);
        assert_deletion_waits(&store, &trial, NOT_ADMITTED);
        assert_filled(wire, &topic, 0, 1..4);
    }
}

#[test]
fn a_copied_broker_admits_a_new_one_only_under_the_hold() {
    let store = TestStore::new();
    let (mut cluster, _) = original(&store, &COMBINED);
    cluster.kill(1);
    let mut trial = copy_node(&store, &cluster, COMBINED[0]);
    trial.start_nodes(&[1, NEW]);
    let held = "of a deleted topic: the log directories were copied";
    assert_deletion_waits(&store, &trial, held);
}

#[test]
fn a_new_broker_of_a_copied_controller_deletes_only_with_consent() {
    let (store, controller) = (TestStore::new(), (9, Roles::Controller));
    let (mut cluster, _) = original(&store, &[controller, (1, Roles::Broker)]);
    cluster.stop(1);
    cluster.kill(9);
    let mut trial = copy_node(&store, &cluster, controller);
    trial.start_nodes(&[9, NEW]);
    assert_deletion_waits(&store, &trial, NOT_ADMITTED);
    // Its metadata now has only the ID of the deleted topic.
    trial.restart(NEW);
    trial.wait_for_log(NEW, NOT_ADMITTED);
    fs::write(admission_in(&trial.log(NEW)), "").unwrap();
    wait_for_deletion(&store, "");
    wait_for("the topic to leave the roster", || {
        let roster = files_below(&store.path().join("ringlog-leases/roster"));
        let is_node = |it: &PathBuf| it.file_stem().unwrap() == "node";
        roster.iter().all(is_node).then_some(())
    });
}

#[test]
fn a_single_node_that_was_copied_into_a_new_directory_deletes_nothing() {
    for signal in copies::ENDINGS {
        let store = TestStore::new();
        let mut node = Node::new(&store);
        node.end(signal);
        let mut trial = node.beside(directory(), &store);
        trial.end(signal);
        let identity = trial.data.path().join("meta.properties");
        let formatted = fs::read(&identity).unwrap();
        copies::put_back(node.data.path(), trial.data.path());
        fs::write(identity, formatted).unwrap();
        let objects = store.objects("");
        trial.start(&store, &[]);
        trial.set("retention.bytes", "1");
        trial.wait_for_log(NOT_ADMITTED);
        assert_eq!(store.objects(""), objects);
    }
}

#[test]
fn a_broker_with_a_new_disk_uploads_and_deletes_without_an_operator() {
    for end in ENDINGS {
        let store = TestStore::new();
        let (mut cluster, topic) = tiered_cluster(&store, &[1, 2]);
        let wire = &mut cluster.leader(&topic, 0);
        fill(wire, &topic, 0, 0..4);
        wait_for_local_start(wire, &topic, 0, 3);
        end(&mut cluster, 2);
        cluster.wipe(2);
        cluster.format_and_start(&[2]);
        cluster.wait_for_isr(&topic, 0, &[1, 2]);
        cluster.stop(1);
        let wire = &mut cluster.leader(&topic, 0);
        fill(wire, &topic, 0, 4..7);
        wait_for_local_start(wire, &topic, 0, 6);
        assert_filled(wire, &topic, 0, 0..7);
        assert_eq!(delete_when_claimed(wire, 4), 0);
    }
}

#[test]
fn a_rebuilt_cluster_with_the_same_cluster_id_needs_no_admission() {
    let store = TestStore::new();
    drop(original(&store, &COMBINED));
    let (rebuilt, _) = original(&store, &COMBINED);
    assert_eq!(delete_when_claimed(&mut rebuilt.connect(1), 3), 0);
}
