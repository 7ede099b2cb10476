//! The leases, the roster and the uploaded producer snapshots of releases 0.4.0 to 0.6.0.

use std::fs;
use std::path::Path;

use nix::sys::signal::Signal::SIGTERM;
use ringlog_log_state::ProducerState;

use crate::broker::directory;
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster};
use crate::config::apis::{TOPIC, set};
use crate::eventually;
use crate::process::BrokerProcess;
use crate::records::{batch, sequenced};
use crate::storage::formats::{copy, copy_of, topic};
use crate::tiering::copies::delete_when_claimed;
use crate::tiering::copy_hold::POLICY_VIOLATION;
use crate::tiering::deletions::wait_for_deletion;
use crate::tiering::new_nodes::NOT_ADMITTED;
use crate::tiering::single_node::{TIERED, TestStore, delete_topic, read, wait_for_local_start};
use crate::topics::{create, new_producer, produce};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-1-tiered");
const SAMPLE_0_5: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/data/format-1-tiered-0.5"
);
const SAMPLE_0_6: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/data/format-1-tiered-0.6"
);
const MOVED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-3-moved");
const NODES: [(i32, Roles); 3] = [
    (9, Roles::Controller),
    (1, Roles::Broker),
    (2, Roles::Broker),
];

/// Runs a broker until it has claimed the partition and served it. Returns its lease file.
fn run(data: &Path, store: &TestStore) -> String {
    let manifests = store.objects(".manifest");
    let mut broker = BrokerProcess::start(data, &store.settings(&[]));
    eventually("a new manifest", || {
        (store.objects(".manifest") != manifests).then_some(())
    });
    let wire = &mut broker.connect();
    let topic = topic(wire, "t", 1);
    assert_eq!(read(wire, &topic, 0, 0..7).len(), 7);
    broker.signal(SIGTERM);
    assert!(broker.wait().success());
    fs::read_to_string(data.join("ringlog-lease")).unwrap()
}

fn check(data: &Path, store: &TestStore) {
    // A lease that the file did not identify would change the time in the first line.
    let before = fs::read_to_string(data.join("ringlog-lease")).unwrap();
    assert!(before.starts_with("mismatch "), "{before}");
    assert_eq!(run(data, store).lines().next(), before.lines().next());
    let snapshot = fs::read(&store.objects("/snapshot")[0]).unwrap();
    let producers = ProducerState::decode_snapshot(&snapshot).unwrap();
    let batches = producers.iter().flat_map(|it| it.batches());
    let found = Vec::from_iter(batches.map(|it| (it.last_sequence, it.last_offset)));
    assert_eq!(found, [(2, 2), (3, 3), (4, 4), (5, 5), (6, 6)]);
}

/// `RINGLOG_SAMPLE` keeps a copy.
#[test]
fn a_tiered_node_of_this_release_opens() {
    let (data, store) = (directory(), TestStore::new());
    let mut broker = BrokerProcess::start(data.path(), &store.settings(&[]));
    let wire = &mut broker.connect();
    let configs = [
        ("remote.storage.enable", "true"),
        ("remote.log.delete.on.disable", "true"),
        ("retention.ms", "-1"),
    ];
    let (topic, producer) = (create(wire, "t", 1, &configs), new_producer(wire));
    for sequence in 0..7 {
        produce(wire, &topic, 0, &sequenced(producer, sequence, &["x"]));
    }
    for value in ["false", "true"] {
        set(wire, (TOPIC, "t"), "remote.storage.enable", value);
    }
    set(wire, (TOPIC, "t"), "local.retention.ms", "1");
    wait_for_local_start(wire, &topic, 0, 7);
    broker.kill();
    fs::remove_dir_all(store.path().join("ringlog-leases")).unwrap();
    run(data.path(), &store);
    if let Some(to) = std::env::var_os("RINGLOG_SAMPLE") {
        copy(data.path(), &Path::new(&to).join("data"));
        copy(&store.path(), &Path::new(&to).join("store"));
    }
    check(data.path(), &store);
}

fn check_tiered_node(sample: &Path) {
    let (data, store) = (copy_of(&sample.join("data")), TestStore::new());
    copy(&sample.join("store"), &store.path());
    check(data.path(), &store);
}

#[test]
fn a_tiered_node_of_release_0_4_opens() {
    check_tiered_node(Path::new(SAMPLE));
}

#[test]
fn a_tiered_node_of_release_0_5_opens() {
    check_tiered_node(Path::new(SAMPLE_0_5));
}

#[test]
fn a_tiered_node_of_release_0_6_without_a_boot_id_opens() {
    check_tiered_node(Path::new(SAMPLE_0_6));
}

/// Writes a controller and a broker that was moved. The broker has won an unclean election in `t`,
/// uploaded it, and deleted the objects of another topic.
fn write_moved_cluster(to: &Path) {
    let store = TestStore::new();
    let mut cluster = TestCluster::new(&NODES, &store.settings(&[]));
    cluster.format_and_start(&[9, 1, 2]);
    let configs = [
        ("remote.storage.enable", "true"),
        ("retention.ms", "-1"),
        ("unclean.leader.election.enable", "true"),
    ];
    cluster.create_topic("gone", &[&[1]], &configs);
    eventually("a manifest", || store.objects(".manifest").pop());
    delete_topic(&mut cluster.connect(1), "gone");
    wait_for_deletion(&store, "");
    let topic = cluster.create_topic("t", &[&[2, 1]], &configs);
    cluster.stop(1);
    cluster.stop(2);
    let original = cluster.data(1).with_extension("original");
    fs::rename(cluster.data(1), &original).unwrap();
    copy(&original, &cluster.data(1));
    cluster.start_nodes(&[1]);
    cluster.produce(&topic, 0, &batch(&["x"]));
    let wire = &mut cluster.leader(&topic, 0);
    set(wire, (TOPIC, "t"), "local.retention.ms", "1");
    wait_for_local_start(wire, &topic, 0, 1);
    for id in [1, 9] {
        cluster.stop(id);
        copy(&cluster.data(id), &to.join(format!("node-{id}")));
    }
    copy(&store.path(), &to.join("store"));
}

fn check_moved_cluster(sample: &Path) {
    let store = TestStore::new();
    copy(&sample.join("store"), &store.path());
    let mut cluster = TestCluster::new(&NODES, &store.settings(&[]));
    for id in [1, 9] {
        copy(&sample.join(format!("node-{id}")), &cluster.data(id));
    }
    // The roster stops a new broker.
    cluster.add_node(3, Roles::Broker);
    cluster.format(3, CLUSTER_ID);
    cluster.start_nodes(&[9, 3]);
    cluster.create_topic("new", &[&[3]], &TIERED);
    cluster.wait_for_log(3, NOT_ADMITTED);
    // The listed broker finds the hold, and waits for the lease of its former location.
    cluster.start_nodes(&[1]);
    cluster.wait_for_log(1, "deletions in the store are on hold");
    let topic = topic(&mut cluster.connect(1), "t", 1);
    let wire = &mut cluster.leader(&topic, 0);
    assert_eq!(read(wire, &topic, 0, 0..1).len(), 1);
    assert_eq!(delete_when_claimed(wire, 1), POLICY_VIOLATION);
}

/// `RINGLOG_SAMPLE` keeps a copy.
#[test]
fn a_moved_cluster_of_this_release_opens() {
    let written = directory();
    write_moved_cluster(written.path());
    if let Some(to) = std::env::var_os("RINGLOG_SAMPLE") {
        copy(written.path(), Path::new(&to));
    }
    check_moved_cluster(written.path());
}

#[test]
fn a_moved_cluster_of_release_0_4_opens() {
    check_moved_cluster(Path::new(MOVED));
}
