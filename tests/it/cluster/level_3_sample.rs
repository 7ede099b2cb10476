//! What release 0.6.0 stored for the first time: the settings that need `ringlog.version=3`, and
//! the states in `ringlog-partitions`. `tests/data/README.md` describes the sample.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use super::upgrades::{FINALIZED, RELEASE_0_6, levels};
use crate::cluster_harness::{Roles, TestCluster, reserve_host};
use crate::commands::cluster::{finish, spawn};
use crate::config::apis::{BROKER, NODE, value};
use crate::process::BrokerProcess;
use crate::records::batch;
use crate::storage::formats::{copy, copy_of, topic};
use crate::topics::values;
use crate::wire::Wire;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/level-3");

/// The host of the quorum in the sample's metadata.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 4, 4);

const GROUP: i8 = 32;

/// None of the values is a default.
const BROKER_SETTINGS: [&str; 14] = [
    "group.assignment.inline.max.size=900",
    "group.consumer.assignment.interval.ms=100",
    "group.coordinator.memory.bytes=4000000",
    "group.share.assignment.interval.ms=200",
    "group.streams.assignment.interval.ms=300",
    "offsets.retention.check.interval.ms=500000",
    "offsets.retention.minutes=20000",
    "producer.state.eviction.idle.ms=1000000",
    "producer.state.max.bytes=3000000",
    "shard.balance.fold.enable=false",
    "share.coordinator.memory.bytes=5000000",
    "transaction.coordinator.memory.bytes=6000000",
    "transaction.remove.expired.transaction.cleanup.interval.ms=700000",
    "transactional.id.expiration.ms=800000000",
];
const GROUP_SETTINGS: [&str; 2] = [
    "consumer.assignment.interval.ms=400",
    "share.assignment.interval.ms=500",
];

pub(super) fn check_settings(wire: &mut Wire, resource: (i8, &str), settings: &[&str]) {
    for setting in settings {
        let (key, expected) = setting.split_once('=').unwrap();
        let (found, _) = value(wire, resource, key);
        assert_eq!(found.as_deref(), Some(expected), "{key}");
    }
}

fn check(address: SocketAddr, expected_levels: [i16; 4]) {
    let wire = &mut Wire::connect(address);
    assert_eq!(levels(wire), expected_levels);
    check_settings(wire, (BROKER, NODE), &BROKER_SETTINGS);
    check_settings(wire, (GROUP, "g"), &GROUP_SETTINGS);
    let topic = topic(wire, "t", 1);
    assert_eq!(values(wire, &topic, 0), ["a", "b"]);
}

pub(super) fn finalize(address: SocketAddr) {
    finish(spawn(address, "finalize --yes", ""), 0);
}

/// Runs `test` on a stopped cluster whose only node has a copy of the directory `name`.
fn with_cluster(name: &str, test: impl FnOnce(&mut TestCluster)) {
    let _reservation = reserve_host(HOST);
    let mut cluster = TestCluster::on_host(HOST, &[(1, Roles::Combined)], &[]);
    copy(&Path::new(SAMPLE).join(name), &cluster.data(1));
    test(&mut cluster);
}

fn check_voter(cluster: &TestCluster, expected_levels: [i16; 4]) {
    cluster.wait_for_leader(&topic(&mut cluster.connect(1), "t", 1), 0);
    check(cluster.address(1), expected_levels);
}

#[test]
fn a_killed_single_node_of_release_0_6_opens_and_can_be_finalized() {
    let directory = copy_of(&Path::new(SAMPLE).join("single"));
    let mut broker = BrokerProcess::start(directory.path(), &[]);
    check(broker.address(), RELEASE_0_6);
    finalize(broker.address());
    broker.kill();
    let broker = BrokerProcess::start(directory.path(), &[]);
    check(broker.address(), FINALIZED);
}

#[test]
fn a_quorum_of_release_0_6_opens_and_can_be_finalized() {
    with_cluster("voter", |cluster| {
        cluster.start_nodes(&[1]);
        check_voter(cluster, RELEASE_0_6);
        finalize(cluster.address(1));
        cluster.restart(1);
        check_voter(cluster, FINALIZED);
    });
}

#[test]
fn only_replicas_that_release_0_6_had_not_created_start_empty() {
    with_cluster("voter", |cluster| {
        std::fs::remove_dir_all(cluster.data(1).join("t-0")).unwrap();
        cluster.start_nodes(&[1]);
        for name in ["pending", "unknown"] {
            let topic = topic(&mut cluster.connect(1), name, 1);
            assert_eq!(cluster.produce(&topic, 0, &batch(&["a"])), 0, "{name}");
        }
        let absent = std::fs::read_to_string(cluster.data(1).join("ringlog-absent"));
        assert_eq!(absent.unwrap(), "t-0");
        assert!(!cluster.data(1).join("t-0").exists());
    });
}

#[test]
fn a_voter_that_release_0_6_formatted_starts_at_its_levels() {
    with_cluster("formatted", |cluster| {
        cluster.start_nodes(&[1]);
        assert_eq!(levels(&mut cluster.connect(1)), RELEASE_0_6);
    });
}
