//! The metadata that needs `ringlog.version=2`, as release 0.5.0 wrote it on a single node and in a
//! quorum. Most of it belongs to mirrors. `tests/data/README.md` describes the sample.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use kafka_protocol::messages::GetTelemetrySubscriptionsRequest;
use ringlog_protocol::batch::{BatchIter, CrcCheck};
use serde_json::json;

use super::fixture::{SETTINGS, column, find_topic, wait_for_view};
use crate::cluster::upgrades::{FINALIZED, RELEASE_0_5, levels};
use crate::cluster_harness::{Roles, TestCluster, reserve_host, wait_for};
use crate::config::apis::{BROKER, value};
use crate::process::BrokerProcess;
use crate::program::{Ran, ringlog};
use crate::records::sequenced;
use crate::storage::formats::{copy, copy_of};
use crate::topics::{produce, text};
use crate::transactor::{Protocol, Transactor, committed_values, describe};
use crate::wire::Wire;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/level-2");

/// The host of the source and the quorum in the sample's metadata.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 4, 3);

/// The port that the source advertised. Nothing listens on the port in the mirrors' options.
const SOURCE_PORT: u16 = 19_010;

/// The values of each mirrored topic once the mirrors have caught up.
const COPIES: [(&str, &str); 6] = [
    ("late", "c"),
    ("skipped", "c"),
    ("skipping", "c"),
    ("waived", "c"),
    ("trusted", "c"),
    ("untrusted", "a"),
];

/// Runs the source while `test` runs a destination with the settings that it is given.
fn with_source(test: impl FnOnce(&[&str])) {
    let _reservation = reserve_host(HOST);
    let directory = copy_of(&Path::new(SAMPLE).join("source"));
    let listeners = format!("listeners=PLAINTEXT://{HOST}:{SOURCE_PORT}");
    let settings = [&SETTINGS[..], &[listeners.as_str()]].concat();
    let _source = BrokerProcess::start(directory.path(), &settings);
    let own = [
        "metrics.client.telemetry.enable=true",
        "transaction.state.log.replication.factor=1",
        "transaction.state.log.min.isr=1",
    ];
    test(&[&SETTINGS[..], &own[..]].concat());
}

fn run(address: SocketAddr, line: &str) -> Ran {
    let line = format!("{line} -b {address}");
    ringlog().args(line.split(' ')).output().unwrap().into()
}

fn check_settings(wire: &mut Wire) {
    let subscription = wire.call(0, &GetTelemetrySubscriptionsRequest::default());
    assert_eq!(subscription.requested_metrics, [text("org.apache.kafka.")]);
    assert_eq!(subscription.push_interval_ms, 7000);
    let (sharing, _) = value(wire, (BROKER, ""), "cluster.balance.rack.sharing.enable");
    assert_eq!(sharing.as_deref(), Some("true"));
}

fn check_mirrors(address: SocketAddr) {
    for (topic, expected) in COPIES {
        find_topic(address, topic);
        wait_for(&format!("`{expected}` in {topic}"), || {
            let ran = run(address, &format!("consume -t {topic} -o beginning -e"));
            (ran.stdout.trim_end() == expected).then_some(())
        });
    }
    let view = wait_for_view(address, "a round without problems", |it| {
        it["offsets_age_ms"].is_u64() && it["problems"] == json!([])
    });
    // The pattern also matches `excluded` and `promoted`.
    assert_eq!(
        column(&view, "topic"),
        ["late", "skipped", "skipping", "waived"]
    );
}

/// The source's commit can be repeated, and its producer ID is free for a producer of this cluster.
fn check_promotion(address: SocketAddr) {
    let wire = &mut Wire::connect(address);
    let segment = Path::new(SAMPLE).join("source/promoted-0/00000000000000000000.log");
    let segment = std::fs::read(segment).unwrap();
    let first = BatchIter::new(&segment, CrcCheck::Verify).next().unwrap();
    let mut job = Transactor {
        id: "job".into(),
        protocol: Protocol::Old,
        producer_id: first.header().producer_id,
        epoch: 0,
        sequences: [0; 2],
    };
    describe(wire, &job.id);
    assert_eq!(job.end(wire, true), 0);
    let topic = find_topic(address, "promoted");
    let batch = sequenced((job.producer_id, job.epoch), 0, &["b"]);
    assert_eq!(produce(wire, &topic, 0, &batch), 2);
    assert_eq!(committed_values(wire, &topic, 0), ["a", "b"]);
}

fn check(address: SocketAddr, expected_levels: [i16; 4]) {
    let wire = &mut Wire::connect(address);
    assert_eq!(levels(wire), expected_levels);
    check_settings(wire);
    check_mirrors(address);
    check_promotion(address);
}

#[test]
fn a_single_node_of_release_0_5_opens_and_can_be_finalized() {
    with_source(|settings| {
        let directory = copy_of(&Path::new(SAMPLE).join("single"));
        let mut broker = BrokerProcess::start(directory.path(), settings);
        check(broker.address(), RELEASE_0_5);
        run(broker.address(), "cluster finalize --yes").done();
        broker.kill();
        let broker = BrokerProcess::start(directory.path(), settings);
        check(broker.address(), FINALIZED);
    });
}

#[test]
fn a_quorum_of_release_0_5_opens_and_can_be_finalized() {
    with_source(|settings| {
        let mut cluster = TestCluster::on_host(HOST, &[(1, Roles::Combined)], settings);
        copy(&Path::new(SAMPLE).join("voter"), &cluster.data(1));
        cluster.start_nodes(&[1]);
        check(cluster.address(1), RELEASE_0_5);
        run(cluster.address(1), "cluster finalize --yes").done();
        cluster.restart(1);
        check(cluster.address(1), FINALIZED);
    });
}
