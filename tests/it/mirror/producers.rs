//! A promotion forgets the source's producers on every replica.

use std::fs;

use serde_json::json;

use super::control::{create_mirror, promote};
use super::fixture::{Pair, SETTINGS, find_topic, wait_for_view};
use crate::broker::TestBroker;
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::program::ringlog;
use crate::records::sequenced;
use crate::topics::{Topic, create, produce};

/// Writes the first batches of producers 0 to 3 to `t`.
fn fill(source: &TestBroker) {
    let wire = &mut source.connect();
    let topic = create(wire, "t", 1, &[]);
    for id in 0..4 {
        produce(wire, &topic, 0, &sequenced((id, 0), 0, &["theirs"]));
    }
}

fn promote_into(cluster: &TestCluster, replication_factor: i32) -> Topic {
    let (source, wire) = (TestBroker::start(&SETTINGS), &mut cluster.connect(1));
    fill(&source);
    let spec = json!({"topics": "t", "replication_factor": replication_factor});
    create_mirror(wire, &source, spec).unwrap();
    wait_for("the promotion", || promote(wire, false).ok());
    wait_for_view(cluster.address(1), "its end", |it| {
        it["phase"] == "promoted"
    });
    find_topic(cluster.address(1), "t")
}

/// Sends the first batches of `count` producers, and returns their offsets.
fn first_batches(cluster: &TestCluster, topic: &Topic, count: i64) -> Vec<i64> {
    Vec::from_iter(
        (0..count).map(|id| cluster.produce(topic, 0, &sequenced((id, 0), 0, &["ours"]))),
    )
}

#[test]
fn the_reset_takes_no_offset_and_outlasts_the_mirror_and_the_checkpoint() {
    let mut pair = Pair::start();
    fill(&pair.source);
    pair.create("t").done();
    pair.mirror("promote m --quiet-ms 0").done();
    pair.mirror("delete m").done();
    let topic = pair.copy_of("t");
    for count in 1..=3 {
        for id in 0..count {
            let batch = sequenced((id, 0), 0, &["ours"]);
            assert_eq!(
                produce(&mut pair.destination.connect(), &topic, 0, &batch),
                4 + id
            );
        }
        pair.destination.stop();
        fs::remove_file(pair.destination.directory().join("t-0/ringlog-checkpoint")).unwrap();
        pair.destination.start_again(&SETTINGS);
    }
}

#[test]
fn each_new_leader_has_forgotten_only_the_producers_of_the_source() {
    let mut cluster = TestCluster::start(3, &SETTINGS);
    cluster.wait_for_brokers(1, &[1, 2, 3]);
    let topic = promote_into(&cluster, 3);
    for count in 1..=2 {
        let leader = cluster.wait_for_leader(&topic, 0);
        cluster.restart(leader);
        cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
        assert_eq!(
            first_batches(&cluster, &topic, count),
            [4, 5][..count as usize]
        );
    }
}

#[test]
fn the_reset_is_a_record_until_the_upgrade_is_finalized() {
    let mut cluster = TestCluster::new(&[(1, Roles::Combined)], &SETTINGS);
    let output = cluster.try_format(1, &["-t", CLUSTER_ID, "-f", "ringlog.version=1"]);
    assert!(output.status.success(), "{output:?}");
    cluster.start_nodes(&[1]);
    let topic = promote_into(&cluster, 1);
    assert_eq!(first_batches(&cluster, &topic, 1), [5]);

    let address = cluster.address(1).to_string();
    let output = ringlog()
        .args(["cluster", "finalize", "--yes", "-b", &address])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    cluster.kill(1);
    cluster.start_nodes(&[1]);
    assert_eq!(first_batches(&cluster, &topic, 2), [5, 6]);
}
