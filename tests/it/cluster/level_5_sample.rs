//! What release 0.8.0 stored for the first time: degradations, `ringlog-ring-ends`, and the
//! settings that need `ringlog.version=5`. `tests/data/README.md` describes the sample.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use serde_json::Value;

use super::level_3_sample::{check_settings, finalize};
use super::upgrades::{FINALIZED, RELEASE_0_8, levels};
use crate::cluster_harness::{Roles, TestCluster, reserve_host, wait_for};
use crate::commands::cluster::{finish, spawn};
use crate::config::apis::{BROKER, NODE};
use crate::process::{BrokerProcess, start_in_vain};
use crate::storage::formats::{copy, copy_of, topic};
use crate::topics::values;
use crate::wire::Wire;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/level-5");

/// The host of the quorum in the sample's metadata.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 4, 6);
const IDS: [i32; 3] = [1, 2, 3];

/// None of the values is a default.
const STORED_SETTINGS: [&str; 2] = [
    "cluster.degradation.enable=false",
    "cluster.degradation.probation.ms=60000",
];

fn check_metadata(address: SocketAddr, expected_levels: [i16; 4]) {
    let wire = &mut Wire::connect(address);
    assert_eq!(levels(wire), expected_levels);
    check_settings(wire, (BROKER, NODE), &STORED_SETTINGS);
}

#[test]
fn a_killed_single_node_of_release_0_8_opens_and_can_be_finalized() {
    let directory = copy_of(&Path::new(SAMPLE).join("single"));
    for expected_levels in [RELEASE_0_8, FINALIZED] {
        let mut broker = BrokerProcess::start(directory.path(), &[]);
        check_metadata(broker.address(), expected_levels);
        let wire = &mut broker.connect();
        let topic = topic(wire, "t", 1);
        assert_eq!(values(wire, &topic, 0), ["a", "b"]);
        finalize(broker.address());
        broker.kill();
    }
}

#[test]
fn the_ring_ends_of_release_0_8_expose_a_shortened_journal() {
    let directory = copy_of(&Path::new(SAMPLE).join("single"));
    let path = directory.path().join("ringlog-journal-0.direct");
    let ring = File::options().write(true).open(path).unwrap();
    ring.set_len(16 << 10).unwrap();
    start_in_vain(directory.path(), &[], || Ok(())).check(&["is shortened", "ringlog-ring-ends"]);
}

fn degraded_brokers(address: SocketAddr) -> Vec<bool> {
    let status = finish(spawn(address, "status --json", ""), 0);
    let status: Value = serde_json::from_str(&status).unwrap();
    let brokers = status["brokers"].as_array().unwrap().iter();
    brokers.map(|it| it["is_degraded"] == true).collect()
}

fn check_cluster(cluster: &TestCluster, expected_levels: [i16; 4]) {
    let address = cluster.address(1);
    wait_for("node 1 to apply the levels", || {
        (levels(&mut Wire::connect(address)) == expected_levels).then_some(())
    });
    check_metadata(address, expected_levels);
    assert_eq!(degraded_brokers(address), [false, false, true]);
    let topic = topic(&mut cluster.connect(1), "t", 1);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    wait_for("both records to be committed", || {
        (values(&mut cluster.leader(&topic, 0), &topic, 0) == ["a", "b"]).then_some(())
    });
}

#[test]
fn a_broker_that_release_0_8_degraded_stays_degraded_until_that_is_cancelled() {
    let _reservation = reserve_host(HOST);
    // The harness's own value would hide the stored one.
    let settings = ["cluster.degradation.enable=true"];
    let journals = copy_of(&Path::new(SAMPLE).join("journals"));
    let mut cluster = TestCluster::on_host(HOST, &IDS.map(|id| (id, Roles::Combined)), &settings);
    for id in IDS {
        let sample = Path::new(SAMPLE).join(format!("node-{id}"));
        copy(&sample, &cluster.data(id));
    }
    let journals_key = format!("shard.journal.dir={}", journals.path().display());
    cluster.configure(3, &journals_key);
    cluster.start_nodes(&IDS);
    check_cluster(&cluster, RELEASE_0_8);

    finalize(cluster.address(1));
    cluster.restart(3);
    check_cluster(&cluster, FINALIZED);

    finish(spawn(cluster.address(1), "degrade 3 --cancel", ""), 0);
    let topic = topic(&mut cluster.connect(1), "t", 1);
    cluster.wait_for_isr(&topic, 0, &IDS);
}

#[test]
fn a_voter_that_release_0_8_formatted_starts_at_its_levels() {
    let _reservation = reserve_host(HOST);
    let mut cluster = TestCluster::on_host(HOST, &[(1, Roles::Combined)], &[]);
    copy(&Path::new(SAMPLE).join("formatted"), &cluster.data(1));
    cluster.start_nodes(&[1]);
    assert_eq!(levels(&mut cluster.connect(1)), RELEASE_0_8);
}
