//! What a mirror rejects, what it follows besides records, its promotion, and restores.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::*;
use ringlog_protocol::types::KafkaErrorCode;
use serde_json::{Value, json};

use super::fixture::{Pair, SETTINGS, find_topic, wait_for_view};
use super::proxy::Proxy;
use crate::broker::{TestBroker, directory};
use crate::cluster_harness::{TestCluster, wait_for};
use crate::program::run_against;
use crate::records::batch;
use crate::topics::{FetchOptions, Topic, create, fetch_in, produce, produce_in, text, topic_name};
use crate::wire::Wire;

const TAG: i32 = 10_101;

pub(super) const AUTHORIZER: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];

// Kafka's codes for resource types, operations and permissions.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const ALL: i8 = 2;
const DESCRIBE: i8 = 8;
const ALLOW: i8 = 3;

/// Returns the error's name and message.
fn update(wire: &mut Wire, update: Value) -> Result<(), String> {
    let request = AlterPartitionReassignmentsRequest::default()
        .with_unknown_tagged_field(TAG, update.to_string().into());
    let response = wire.call(0, &request);
    let message = response.error_message.unwrap_or_default();
    KafkaErrorCode::error_of(response.error_code)
        .map_or(Ok(()), |it| Err(format!("{it}: {message}")))
}

fn command(wire: &mut Wire, action: Value) -> Result<(), String> {
    update(wire, json!({"Command": {"name": "m", "action": action}}))
}

pub(super) fn create_mirror(
    wire: &mut Wire,
    from: &TestBroker,
    mut spec: Value,
) -> Result<(), String> {
    spec["bootstrap_servers"] = from.address().to_string().into();
    spec["sync_interval_ms"] = 100.into();
    command(wire, json!({ "Create": spec }))
}

pub(super) fn promote(wire: &mut Wire, is_forced: bool) -> Result<(), String> {
    command(wire, json!({"Promote": {"is_forced": is_forced}}))
}

#[track_caller]
fn assert_rejected(outcome: Result<(), String>, expected: &str) {
    assert!(
        outcome.as_ref().is_err_and(|it| it.contains(expected)),
        "{outcome:?}"
    );
}

/// Mirrors `t.*`, and returns the source's topic `t` once its five records are copied.
pub(super) fn mirror_five(pair: &Pair) -> Topic {
    let topic = create(&mut pair.source.connect(), "t", 1, &[]);
    produce(&mut pair.source.connect(), &topic, 0, &batch(&["x"; 5]));
    create_mirror(
        &mut pair.destination.connect(),
        &pair.source,
        json!({"topics": "t.*"}),
    )
    .unwrap();
    pair.wait_for_ends(&[5]);
    pair.wait_for_state("copying");
    topic
}

pub(super) fn wait_for_problem(pair: &Pair, problem: &str) -> Value {
    pair.wait_for(problem, |it| it["problems"].to_string().contains(problem))
}

pub(super) fn commit(broker: &TestBroker, group: &str, topic: &str, offset: i64) {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(vec![topic]);
    let mut wire = broker.connect();
    wait_for("a commit", || {
        wire.call(3, &FindCoordinatorRequest::default().with_key(text(group)));
        (wire.call(8, &request).topics[0].partitions[0].error_code == 0).then_some(())
    });
}

/// Returns the group's only offset.
pub(super) fn committed(wire: &mut Wire, group: &str) -> Option<i64> {
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(None);
    Some(wire.call(7, &request).topics.first()?.partitions[0].committed_offset)
}

/// Returns after a whole round has run. `topic` needs two records.
fn wait_for_round(pair: &Pair, topic: &str) {
    let mut wire = pair.destination.connect();
    for offset in [1, 2] {
        commit(&pair.source, "probe", topic, offset);
        wait_for("a round", || {
            committed(&mut wire, "probe").filter(|it| *it == offset)
        });
    }
}

pub(super) fn setting(wire: &mut Wire, key: &str) -> String {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("t"))
        .with_configuration_keys(Some(vec![text(key)]));
    let response = wire.call(
        4,
        &DescribeConfigsRequest::default().with_resources(vec![resource]),
    );
    response.results[0].configs[0]
        .value
        .as_deref()
        .unwrap()
        .to_owned()
}

pub(super) fn set(wire: &mut Wire, key: &str, value: &str) {
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("t"))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    assert_eq!(wire.call(1, &request).responses[0].error_code, 0);
}

fn grow(wire: &mut Wire, count: i32) -> i16 {
    let topic = CreatePartitionsTopic::default()
        .with_name(topic_name("t"))
        .with_count(count)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(60_000);
    wire.call(3, &request).results[0].error_code
}

fn add_acl(wire: &mut Wire, resource_type: i8, name: &str, operation: i8, permission: i8) {
    let acl = AclCreation::default()
        .with_resource_type(resource_type)
        .with_resource_name(text(name))
        .with_principal(text("User:*"))
        .with_host(text("*"))
        .with_operation(operation)
        .with_permission_type(permission);
    let response = wire.call(3, &CreateAclsRequest::default().with_creations(vec![acl]));
    assert_eq!(response.results[0].error_code, 0);
}

pub(super) fn copy_directory(from: &Path, to: &Path) {
    assert!(
        Command::new("cp")
            .arg("-aT")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

#[test]
fn loops_and_foreign_properties_are_rejected() {
    let pair = Pair::start();
    mirror_five(&pair);
    let mut wire = pair.source.connect();
    assert_rejected(
        create_mirror(&mut wire, &pair.source, json!({"topics": "u"})),
        "itself",
    );
    run_against(&pair.source, "topic delete t").done();
    assert_rejected(
        create_mirror(&mut wire, &pair.destination, json!({"topics": "t"})),
        "loop",
    );

    let files = directory();
    let file = files.path().join("source.properties");
    let spec = json!({"topics": "u", "source_config": file});
    assert_rejected(
        create_mirror(&mut wire, &pair.destination, spec.clone()),
        "able to read",
    );
    let other = format!("bootstrap.servers={}", pair.source_address);
    for (contents, fault) in [
        ("security.protocol=hunter2", "invalid"),
        (&other, "does not list"),
        ("client.id=hunter2", "must set bootstrap.servers"),
    ] {
        fs::write(&file, contents).unwrap();
        let error = create_mirror(&mut wire, &pair.destination, spec.clone()).unwrap_err();
        assert!(
            error.contains(fault) && !error.contains("hunter2"),
            "{error}"
        );
    }
    // Other topics may flow in the opposite direction.
    let own = format!("bootstrap.servers={}", pair.destination.address());
    fs::write(&file, own).unwrap();
    create_mirror(&mut wire, &pair.destination, spec).unwrap();
}

#[test]
fn an_existing_mirror_needs_no_servers_in_its_file_until_its_source_changes() {
    let mut pair = Pair::start();
    let topic = create(&mut pair.source.connect(), "t", 1, &[]);
    let files = directory();
    let file = files.path().join("source.properties");
    fs::write(&file, format!("bootstrap.servers={}", pair.source_address)).unwrap();
    let options = format!("t --source-config {}", file.display());
    pair.create(&options).done();

    fs::write(&file, "").unwrap();
    pair.destination.restart(&SETTINGS);
    produce(&mut pair.source.connect(), &topic, 0, &batch(&["x"]));
    pair.wait_for_ends(&[1]);
    pair.create(&format!("{options} --rate-limit 1M")).done();
    let elsewhere = pair.destination.address();
    pair.mirror(&format!("create m --from {elsewhere} --topics {options}"))
        .failed("must set bootstrap.servers");
}

#[test]
fn acls_are_not_copied_to_a_broker_that_would_reject_its_clients() {
    let pair = Pair::start_with(&AUTHORIZER, &[]);
    pair.create("t --acls").failed("authorizer.class.name");
}

#[test]
fn topics_partitions_and_settings_follow() {
    let pair = Pair::start_with(&["log.retention.ms=-1"], &[]);
    let (mut source, mut wire) = (pair.source.connect(), pair.destination.connect());
    create(
        &mut source,
        "t",
        1,
        &[("min.insync.replicas", "2"), ("segment.ms", "70000")],
    );
    commit(&pair.source, "g", "t", 0);
    let spec = json!({"topics": ".*", "configs": {"max.message.bytes": "9000", "flush.ms": "5"}});
    create_mirror(&mut wire, &pair.source, spec).unwrap();
    pair.wait_for_ends(&[0]);
    let keys = [
        "retention.ms",
        "min.insync.replicas",
        "segment.ms",
        "max.message.bytes",
        "flush.ms",
    ];
    assert_eq!(
        keys.map(|it| setting(&mut wire, it)),
        ["-1", "1", "70000", "9000", "5"]
    );

    assert_eq!(grow(&mut wire, 3), KafkaErrorCode::POLICY_VIOLATION.code());
    assert_eq!(grow(&mut source, 2), 0);
    set(&mut wire, "flush.ms", "6");
    set(&mut source, "cleanup.policy", "compact");
    wait_for("the policy", || {
        (setting(&mut wire, "cleanup.policy") == "compact").then_some(())
    });
    assert_eq!(setting(&mut wire, "flush.ms"), "6");

    create(&mut wire, "both", 1, &[]);
    create(&mut source, "both", 1, &[]);
    create(&mut source, "new", 1, &[]);
    pair.wait_for_ends(&[0; 3]);
    wait_for_problem(&pair, "`both`: it already exists here");
    assert_rejected(promote(&mut wire, false), "`both`");
}

#[test]
fn offsets_follow_but_spare_groups_that_have_moved() {
    let mut pair = Pair::start();
    mirror_five(&pair);
    let groups = ["ahead", "rewound", "moved", "active"];
    for (group, offset) in groups.into_iter().zip([99, 4, 1, 1]) {
        commit(&pair.source, group, "t", offset);
    }
    wait_for_round(&pair, "t");
    commit(&pair.destination, "moved", "t", 3);
    // The coordinator must remember which offsets are the mirror's.
    pair.destination.restart(&SETTINGS);
    let mut wire = pair.destination.connect();
    let join = JoinGroupRequest::default()
        .with_group_id(GroupId(text("active")))
        .with_session_timeout_ms(300_000)
        .with_rebalance_timeout_ms(300_000)
        .with_protocol_type(text("test"))
        .with_protocols(vec![
            JoinGroupRequestProtocol::default().with_name(text("p")),
        ]);
    wait_for("a member", || {
        (wire.call(3, &join).error_code == 0).then_some(())
    });
    groups[1..]
        .iter()
        .for_each(|group| commit(&pair.source, group, "t", 2));
    wait_for_round(&pair, "t");
    assert_eq!(
        groups.map(|it| committed(&mut wire, it)),
        [5, 2, 3, 1].map(Some)
    );
    pair.wait_for("the active group", |it| {
        it["active_local_groups"] == json!(["active", "moved"])
    });
    // A consumer without membership has just committed here, and must not skip records.
    commit(&pair.source, "moved", "t", 4);
    wait_for_round(&pair, "t");
    assert_eq!(committed(&mut wire, "moved"), Some(3));

    // A late request of a supervisor changes nothing after the promotion.
    promote(&mut wire, true).unwrap();
    pair.wait_for("the promotion", |it| it["phase"] == "promoted");
    let topic_id = ringlog_protocol::from_uuid(pair.copy_of("t").id);
    let offset =
        json!({"partition": {"topic_id": topic_id, "partition": 0}, "offset": 4, "metadata": ""});
    for epoch in 0..20 {
        let late = json!({"Offsets": {"mirror_epoch": epoch, "groups": {"rewound": [offset]}}});
        assert_rejected(update(&mut wire, late), "OPERATION_NOT_ATTEMPTED");
    }
}

#[test]
fn a_recreated_topic_changes_neither_settings_nor_offsets() {
    let pair = Pair::start_with(&["auto.create.topics.enable=true"], &[]);
    mirror_five(&pair);
    let (mut source, mut wire) = (pair.source.connect(), pair.destination.connect());
    let other = create(&mut source, "t2", 1, &[]);
    produce(&mut source, &other, 0, &batch(&["x"; 2]));
    run_against(&pair.source, "topic delete t").done();
    wait_for_round(&pair, "t2");
    // This fails if the mirror has auto-created the topic.
    create(&mut source, "t", 2, &[("cleanup.policy", "compact")]);
    commit(&pair.source, "g", "t", 0);
    wait_for_problem(&pair, "recreated");
    wait_for_round(&pair, "t2");
    pair.wait_for_ends(&[5, 2]);
    assert_eq!(setting(&mut wire, "cleanup.policy"), "delete");
    assert_eq!(committed(&mut wire, "g"), None);
}

#[test]
fn a_late_write_holds_the_promotion_until_it_is_forced() {
    let mut pair = Pair::start();
    let topic = mirror_five(&pair);
    // Each start raises the source's leader epoch.
    for _ in 0..2 {
        pair.source.stop();
        pair.start_source(&[]);
    }
    let proxy = Proxy::before(&mut pair);
    commit(&pair.source, "g", "t", 1);
    let mut source = pair.source.connect();
    // The last copy of the offsets fails, which holds the promotion open.
    let (destination, has_begun) = (pair.destination.address(), AtomicBool::new(false));
    proxy.edit::<OffsetFetchRequest>(move |response| {
        if has_begun.load(Ordering::SeqCst)
            || wait_for_view(destination, "a view", |_| true)["phase"] == "promoting"
        {
            has_begun.store(true, Ordering::SeqCst);
            response.groups[0].error_code = KafkaErrorCode::GROUP_AUTHORIZATION_FAILED.code();
        }
    });
    wait_for("the promotion", || {
        promote(&mut pair.destination.connect(), false).ok()
    });
    assert_eq!(
        wait_for_problem(&pair, "promotion waits")["needs_force"],
        false
    );
    produce(&mut source, &topic, 0, &batch(&["late"]));
    pair.destination.restart(&SETTINGS);
    assert_eq!(
        wait_for_problem(&pair, "may be missing")["needs_force"],
        true
    );
    let (mut wire, copy) = (pair.destination.connect(), pair.copy_of("t"));
    assert_ne!(
        produce_in(&mut wire, 9, -1, &copy, 0, &batch(&["y"])).error_code,
        0
    );

    pair.source.stop();
    promote(&mut wire, true).unwrap();
    pair.wait_for("the promotion", |it| it["phase"] == "promoted");
    assert_eq!(produce(&mut wire, &copy, 0, &batch(&["y"])), 5);
    let records = fetch_in(&mut wire, 12, &copy, (0, 5), FetchOptions::default())
        .records
        .unwrap();
    assert_eq!(
        records[12..16],
        4_i32.to_be_bytes(),
        "the batch's leader epoch"
    );
}

#[test]
fn acls_follow_on_request_and_commands_need_alter() {
    let pair = Pair::start_with(&AUTHORIZER, &AUTHORIZER);
    let (mut source, mut wire) = (pair.source.connect(), pair.destination.connect());
    let resources = [
        (TOPIC, "t"),
        (TOPIC, "u"),
        (GROUP, "g"),
        (GROUP, "own"),
        (CLUSTER, "kafka-cluster"),
    ];
    for (resource_type, name) in resources {
        add_acl(&mut source, resource_type, name, ALL, ALLOW);
    }
    add_acl(&mut wire, GROUP, "own", ALL, ALLOW);
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ALL)
        .with_permission_type(ALLOW);
    let wait_for_acls = |expected: &[&str]| {
        wait_for("the ACLs", || {
            let found = pair.destination.connect().call(3, &request).resources;
            let mut names = Vec::from_iter(found.iter().map(|it| it.resource_name.as_str()));
            names.sort_unstable();
            (names == expected).then_some(())
        })
    };
    mirror_five(&pair);
    wait_for_acls(&["own"]);
    create_mirror(
        &mut wire,
        &pair.source,
        json!({"topics": "t.*", "copies_acls": true}),
    )
    .unwrap();
    wait_for_acls(&["g", "own", "t"]);
    let groups = DeleteAclsFilter::default()
        .with_resource_type_filter(GROUP)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ALL)
        .with_permission_type(ALLOW);
    // The old mirror leaves the ACL of a topic that it has split off.
    pair.mirror("split m first --topics t").done();
    pair.mirror("pause first").done();
    source.call(3, &DeleteAclsRequest::default().with_filters(vec![groups]));
    wait_for_acls(&["own", "t"]);
    pair.mirror("resume first").done();

    add_acl(&mut wire, CLUSTER, "kafka-cluster", DESCRIBE, ALLOW);
    let offsets = json!({"Offsets": {"mirror_epoch": 0, "groups": {}}});
    assert_rejected(update(&mut wire, offsets), "CLUSTER_AUTHORIZATION_FAILED");
    assert_rejected(
        command(&mut wire, json!("Pause")),
        "CLUSTER_AUTHORIZATION_FAILED",
    );
    pair.wait_for_state("copying");
}

#[test]
fn a_restored_node_does_not_resume_a_promoted_mirror() {
    // The whole log directory, or only its metadata log.
    for part in ["", "__cluster_metadata-0"] {
        let (mut pair, backup) = (Pair::start(), directory());
        let topic = mirror_five(&pair);
        let path = pair.destination.directory().join(part);
        pair.destination.stop();
        copy_directory(&path, backup.path());
        pair.destination.start_again(&SETTINGS);
        pair.wait_for_state("copying");
        promote(&mut pair.destination.connect(), true).unwrap();
        pair.wait_for("the promotion", |it| it["phase"] == "promoted");
        produce(&mut pair.source.connect(), &topic, 0, &batch(&["late"; 2]));

        pair.destination.stop();
        // The leader epoch alone must reveal an older metadata log.
        fs::remove_file(pair.destination.directory().join("ringlog-mirror-origin")).unwrap();
        fs::remove_dir_all(&path).unwrap();
        copy_directory(backup.path(), &path);
        pair.destination.start_again(&SETTINGS);
        assert_eq!(
            wait_for_problem(&pair, "restored from a backup")["phase"],
            "paused"
        );
        if part.is_empty() {
            pair.wait_for_ends(&[5]);
            pair.mirror("resume m").done();
            pair.destination.restart(&SETTINGS);
            pair.wait_for_state("copying");
            pair.wait_for_ends(&[7]);
        }
    }
}

#[test]
fn another_broker_takes_over_as_the_supervisor() {
    let source = TestBroker::start(&SETTINGS);
    let mut cluster = TestCluster::start(3, &["offsets.topic.num.partitions=3"]);
    cluster.wait_for_brokers(3, &[1, 2, 3]);
    let topic = create(&mut source.connect(), "t", 3, &[]);
    produce(&mut source.connect(), &topic, 0, &batch(&["x"; 5]));
    let mut wire = cluster.connect(3);
    create_mirror(
        &mut wire,
        &source,
        json!({"topics": "t", "replication_factor": 3}),
    )
    .unwrap();
    // One for each partition of the offsets topic.
    let groups = ["a", "b", "c"];
    let wait_for_offsets = |cluster: &TestCluster, nodes: &[i32], offset| {
        for group in groups {
            wait_for(group, || {
                let mut found = nodes
                    .iter()
                    .map(|&id| committed(&mut cluster.connect(id), group));
                found.find(|it| *it == Some(offset))
            });
        }
    };
    groups
        .iter()
        .for_each(|group| commit(&source, group, "t", 1));
    wait_for_offsets(&cluster, &[1, 2, 3], 1);
    cluster.kill(1);
    groups
        .iter()
        .for_each(|group| commit(&source, group, "t", 2));
    wait_for_offsets(&cluster, &[2, 3], 2);

    let moved = cluster.data(1).with_extension("old");
    fs::rename(cluster.data(1), &moved).unwrap();
    copy_directory(&moved, &cluster.data(1));
    cluster.start_nodes(&[1]);
    wait_for_view(cluster.address(3), "a pause", |it| it["phase"] == "paused");
    command(&mut wire, json!({"Resume": {"accepts_gaps": false}})).unwrap();
    groups
        .iter()
        .for_each(|group| commit(&source, group, "t", 5));
    wait_for("the promotion", || promote(&mut wire, false).ok());
    wait_for_view(cluster.address(3), "the promotion", |it| {
        it["phase"] == "promoted"
    });
    wait_for_offsets(&cluster, &[1, 2, 3], 5);
    assert_eq!(
        cluster.produce(&find_topic(cluster.address(3), "t"), 0, &batch(&["y"])),
        5
    );
}
