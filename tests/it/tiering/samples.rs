//! The lease file and the uploaded producer snapshots of release 0.4.0.

use std::fs;
use std::path::Path;

use nix::sys::signal::Signal::SIGTERM;
use ringlog::log_state::ProducerState;

use crate::broker::directory;
use crate::config::apis::{TOPIC, set};
use crate::eventually;
use crate::process::BrokerProcess;
use crate::records::sequenced;
use crate::storage::formats::{copy, copy_of, topic};
use crate::tiering::single_node::{TestStore, read, wait_for_local_start};
use crate::topics::{create, new_producer, produce};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-1-tiered");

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

#[test]
fn a_tiered_node_of_release_0_4_opens() {
    let (data, store) = (copy_of(&Path::new(SAMPLE).join("data")), TestStore::new());
    copy(&Path::new(SAMPLE).join("store"), &store.path());
    check(data.path(), &store);
}
