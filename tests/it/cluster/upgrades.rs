//! Feature levels, and what waits until an upgrade is finalized. `tests/compat/upgrade` runs the
//! previous release itself.

use std::net::SocketAddr;
use std::path::Path;

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{ApiVersionsRequest, CreateTopicsRequest, UpdateFeaturesRequest};
use ringlog_broker::server::Resource;
use ringlog_state::metadata::{FeatureRecord, MetadataRecord};
use serde_json::Value;

use crate::broker::TestBroker;
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::commands::cluster::{finish, spawn};
use crate::config::apis::{BROKER, SET, TOPIC, alter, set};
use crate::process::BrokerProcess;
use crate::security::acls;
use crate::storage::formats::{FORMAT_1, copy_of};
use crate::topics::{create, new_topic};
use crate::wire::Wire;

const METADATA: &str = "metadata.version";
const RINGLOG: &str = "ringlog.version";
const INVALID_UPDATE_VERSION: i16 = 95;
const REMEDY: &str = "`ringlog cluster finalize`";

/// The levels of `metadata.version`, `share.version`, `streams.version` and `ringlog.version`.
const RELEASE_0_2: [i16; 4] = [27, 1, 0, 0];
const RELEASE_0_3: [i16; 4] = [33, 2, 1, 0];
const RELEASE_0_4: [i16; 4] = [33, 2, 1, 1];
pub(crate) const RELEASE_0_5: [i16; 4] = [33, 2, 1, 2];
pub(crate) const RELEASE_0_6: [i16; 4] = [33, 2, 1, 3];
pub(crate) const RELEASE_0_7: [i16; 4] = [33, 2, 1, 4];
pub(crate) const RELEASE_0_8: [i16; 4] = [33, 2, 1, 5];
pub(crate) const FINALIZED: [i16; 4] = [33, 2, 1, 6];

pub(crate) fn levels(wire: &mut Wire) -> [i16; 4] {
    let request = ApiVersionsRequest::default()
        .with_client_software_name("test".into())
        .with_client_software_version("1".into());
    let features = wire.call(4, &request).finalized_features;
    [METADATA, "share.version", "streams.version", RINGLOG].map(|name| {
        let feature = features.iter().find(|it| it.name.as_str() == name);
        feature.map_or(0, |it| it.max_version_level)
    })
}

/// Sends features with their levels and upgrade types, and returns the error code.
fn update(wire: &mut Wire, updates: &[(&'static str, i16, i8)]) -> i16 {
    let updates = updates.iter().map(|&(name, level, kind)| {
        FeatureUpdateKey::default()
            .with_feature(name.into())
            .with_max_version_level(level)
            .with_upgrade_type(kind)
    });
    let request = UpdateFeaturesRequest::default().with_feature_updates(updates.collect());
    wire.call(2, &request).error_code
}

fn run(address: SocketAddr, arguments: &str, code: i32) -> String {
    finish(spawn(address, arguments, ""), code)
}

#[test]
fn a_new_node_is_finalized_and_cannot_be_downgraded() {
    let broker = TestBroker::start(&[]);
    let wire = &mut broker.connect();
    for kind in 1..=3 {
        assert_eq!(
            update(wire, &[(METADATA, 27, kind)]),
            INVALID_UPDATE_VERSION
        );
    }
    assert_eq!(update(wire, &[(METADATA, 33, 1); 100]), 0);
    assert_eq!(update(wire, &[(METADATA, 33, 1); 101]), 42);
    assert_eq!(levels(wire), FINALIZED);
    assert!(run(broker.address(), "finalize", 0).contains("already finalized"));
}

#[test]
fn only_a_complete_and_confirmed_request_finalizes_a_single_node() {
    let directory = copy_of(Path::new(FORMAT_1));
    let mut broker = BrokerProcess::start(directory.path(), &["shards=1"]);
    let (address, wire) = (broker.address(), &mut broker.connect());
    for updates in [
        &[(METADATA, 30, 1)][..],
        &[(METADATA, 34, 1)],
        &[(RINGLOG, 7, 1)],
        &[(RINGLOG, -1, 1)],
        &[(RINGLOG, 1, 1), (METADATA, 27, 1)],
        &[(METADATA, 33, 2)],
        &[("streams.version", 1, 1)],
        &[(METADATA, 33, 1), ("share.version", 1, 1)],
        &[(METADATA, 33, 1), ("unknown.version", 1, 1)],
    ] {
        assert_eq!(update(wire, updates), INVALID_UPDATE_VERSION, "{updates:?}");
    }
    assert_eq!(update(wire, &[(METADATA, 27, 1)]), 0);
    assert!(run(address, "features", 0).contains("27 (4.1-IV1)"));
    assert!(run(address, "finalize --dry-run", 0).contains("33 (4.4-IV2)"));
    run(address, "finalize", 1);
    assert_eq!(levels(wire), RELEASE_0_2);
    run(address, "finalize --yes", 0);
    assert_eq!(levels(wire), FINALIZED);
    broker.kill();
    let broker = BrokerProcess::start(directory.path(), &["shards=1"]);
    let shown: Value = serde_json::from_str(&run(broker.address(), "features --json", 0)).unwrap();
    assert_eq!(shown["finalized"], true, "{shown}");
}

#[test]
fn what_the_previous_release_cannot_read_waits_for_finalization() {
    const NEW_KEY: &str = "max.decompressed.message.bytes";
    let directory = copy_of(Path::new(FORMAT_1));
    let settings = [
        "shards=1",
        "metadata.log.max.record.bytes.between.snapshots=1",
        acls::AUTHORIZER,
        "super.users=User:ANONYMOUS",
    ];
    let broker = BrokerProcess::start(directory.path(), &settings);
    let wire = &mut broker.connect();
    create(wire, "t", 1, &[]);
    set(wire, (TOPIC, "t"), "min.cleanable.dirty.ratio", "0.2");
    set(
        wire,
        (BROKER, ""),
        "listener.name.plaintext.max.connections",
        "99",
    );
    let attempts = |wire: &mut Wire| {
        let acl = acls::allow_all(Resource::Topic("t")).with_host("10.0.0.0/8".into());
        let mut outcomes = acls::create(wire, 3, [acl]);
        for (resource, key, value) in [
            ((TOPIC, "t"), NEW_KEY, "1000"),
            ((BROKER, ""), NEW_KEY, "1000"),
            ((TOPIC, "t"), "min.cleanable.dirty.ratio", "0.5d"),
        ] {
            let (code, message) = alter(wire, resource, (key, SET, Some(value)));
            outcomes.push((code, message.unwrap_or_default()));
        }
        let topics = vec![new_topic("new", 1, &[(NEW_KEY, "1000")])];
        let created = wire
            .call(7, &CreateTopicsRequest::default().with_topics(topics))
            .topics
            .remove(0);
        outcomes.push((
            created.error_code,
            created.error_message.unwrap_or_default().to_string(),
        ));
        outcomes
    };
    for (code, message) in attempts(wire) {
        assert!(code != 0 && message.contains(REMEDY), "{code}: {message}");
    }
    let snapshot = directory
        .path()
        .join("__cluster_metadata-0/ringlog-snapshot");
    assert!(!snapshot.exists());
    assert_eq!(update(wire, &[(METADATA, 33, 1)]), 0);
    for (code, message) in attempts(wire) {
        assert_eq!(code, 0, "{message}");
    }
    assert!(snapshot.exists());
}

#[test]
fn dynamic_coordinator_settings_wait_for_finalization() {
    let directory = copy_of(Path::new(FORMAT_1));
    let broker = BrokerProcess::start(directory.path(), &["shards=1"]);
    let wire = &mut broker.connect();
    let attempts = |wire: &mut Wire| {
        let settings = [
            ((BROKER, ""), "group.coordinator.memory.bytes", "2000000"),
            ((BROKER, ""), "offsets.retention.minutes", "20000"),
            ((BROKER, ""), "transactional.id.expiration.ms", "60000"),
            ((32, "g"), "consumer.assignment.interval.ms", "0"),
        ];
        settings.map(|(resource, key, value)| alter(wire, resource, (key, SET, Some(value))))
    };
    assert_eq!(update(wire, &[(METADATA, 33, 1)]), 0);
    assert_eq!(update(wire, &[(RINGLOG, 2, 1)]), 0);
    for (code, message) in attempts(wire) {
        assert!(code != 0 && message.unwrap().contains(REMEDY));
    }
    assert_eq!(update(wire, &[(RINGLOG, 3, 1)]), 0);
    assert_eq!(attempts(wire).map(|(code, _)| code), [0; 4]);
}

#[test]
fn a_cluster_is_finalized_only_while_every_node_runs() {
    let mut cluster = TestCluster::new(&[(1, Roles::Combined), (2, Roles::Broker)], &[]);
    for id in [1, 2] {
        let output = cluster.try_format(id, &["-t", CLUSTER_ID, "--release-version", "4.1"]);
        assert!(output.status.success(), "{output:?}");
    }
    cluster.start_nodes(&[1, 2]);
    cluster.stop(2);
    cluster.wait_for_brokers(1, &[1]);
    let output = run(cluster.address(1), "finalize --yes", 1);
    assert!(output.contains("node 2 is not running"), "{output}");
    cluster.start_nodes(&[2]);
    assert_eq!(levels(&mut cluster.connect(2)), RELEASE_0_2);
    assert_eq!(update(&mut cluster.connect(2), &[(METADATA, 33, 1)]), 0);
    assert_eq!(levels(&mut cluster.connect(2)), RELEASE_0_3);
    assert_eq!(update(&mut cluster.connect(2), &[(RINGLOG, 1, 1)]), 0);
    assert_eq!(levels(&mut cluster.connect(2)), RELEASE_0_4);
    assert_eq!(update(&mut cluster.connect(2), &[(RINGLOG, 2, 1)]), 0);
    assert_eq!(levels(&mut cluster.connect(2)), RELEASE_0_5);
    assert_eq!(update(&mut cluster.connect(2), &[(RINGLOG, 3, 1)]), 0);
    assert_eq!(levels(&mut cluster.connect(2)), RELEASE_0_6);
    assert_eq!(update(&mut cluster.connect(2), &[(RINGLOG, 4, 1)]), 0);
    assert_eq!(levels(&mut cluster.connect(2)), RELEASE_0_7);
    assert_eq!(update(&mut cluster.connect(2), &[(RINGLOG, 5, 1)]), 0);
    assert_eq!(levels(&mut cluster.connect(2)), RELEASE_0_8);
    assert_eq!(update(&mut cluster.connect(2), &[(RINGLOG, 6, 1)]), 0);
    assert_eq!(levels(&mut cluster.connect(2)), FINALIZED);
    wait_for("node 1 to apply the change", || {
        (levels(&mut cluster.connect(1)) == FINALIZED).then_some(())
    });
}

#[test]
fn a_cluster_formatted_for_an_earlier_release_has_its_features() {
    check_formatted_with("ringlog.version=0", RELEASE_0_3);
    check_formatted_with("ringlog.version=1", RELEASE_0_4);
    check_formatted_with("ringlog.version=2", RELEASE_0_5);
    check_formatted_with("ringlog.version=3", RELEASE_0_6);
    check_formatted_with("ringlog.version=4", RELEASE_0_7);
    check_formatted_with("ringlog.version=5", RELEASE_0_8);
}

fn check_formatted_with(feature: &str, expected: [i16; 4]) {
    let mut cluster = TestCluster::new(&[(1, Roles::Combined)], &[]);
    let output = cluster.try_format(1, &["-t", CLUSTER_ID, "--feature", feature]);
    assert!(output.status.success(), "{output:?}");
    cluster.start_nodes(&[1]);
    let wire = &mut cluster.connect(1);
    assert_eq!(levels(wire), expected);
    set(wire, (BROKER, ""), "max.decompressed.message.bytes", "1000");
    run(cluster.address(1), "finalize --yes", 0);
    assert_eq!(levels(wire), FINALIZED);
}

/// Release 0.2.0 knows only version 0 of the record, and each later release one more.
#[test]
fn the_finalizing_record_has_its_own_version() {
    for (name, level, bytes) in [
        (METADATA, 27, &b"\x01\x07\x00\x10metadata.version\x36"[..]),
        (METADATA, 33, b"\x01\x07\x01\x10metadata.version\x42"),
        (RINGLOG, 1, b"\x01\x07\x02\x0fringlog.version\x02"),
        (RINGLOG, 2, b"\x01\x07\x03\x0fringlog.version\x04"),
        (RINGLOG, 3, b"\x01\x07\x04\x0fringlog.version\x06"),
        (RINGLOG, 4, b"\x01\x07\x05\x0fringlog.version\x08"),
        (RINGLOG, 5, b"\x01\x07\x06\x0fringlog.version\x0a"),
        (RINGLOG, 6, b"\x01\x07\x07\x0fringlog.version\x0c"),
    ] {
        let name = name.into();
        let record = MetadataRecord::Feature(FeatureRecord { name, level });
        assert_eq!(record.encode(), bytes);
        assert_eq!(MetadataRecord::decode(bytes), Ok(record));
    }
}
