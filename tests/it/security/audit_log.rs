//! What the audit log records, and what it leaves out.

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::*;
use ringlog_broker::server::Resource;
use ringlog_protocol::types::AclOperation::Write;
use serde_json::{Value, json};

use crate::broker::{TestBroker, directory};
use crate::cluster::admin::{elect, reassign};
use crate::config::apis::{self, SET};
use crate::eventually;
use crate::groups::coordinator::{commit, committed, group};
use crate::security::acls;
use crate::security::authorization::share_probes;
use crate::security::client_quotas::{self, PRODUCE};
use crate::security::scram_credentials::{self, SALT, SHA_256};
use crate::topics::{create, delete_records_in, new_producer, new_topic, topic_name};

/// Returns the entries that `act` causes on a broker with an authorizer.
fn entries(act: impl FnOnce(&TestBroker)) -> Vec<Value> {
    let directory = directory();
    let path = directory.path().join("audit.log");
    let file = format!("audit.log.file={}", path.display());
    let broker = acls::start(&[
        &file,
        "offsets.topic.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
    ]);
    act(&broker);
    // Entries are written in order, so this one marks the end.
    create(&mut acls::admin(&broker), "the-end", 1, &[]);
    let text = eventually("the last entry", || {
        let text = std::fs::read_to_string(&path).unwrap();
        (text.contains("the-end") && text.ends_with('\n')).then_some(text)
    });
    let lines = text.lines().take_while(|line| !line.contains("the-end"));
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn summary(entry: &Value, fields: &[&str]) -> String {
    let values = fields.iter().map(|field| entry[field].as_str().unwrap());
    values.collect::<Vec<_>>().join(" ")
}

#[test]
fn denials_are_recorded_but_filtering_is_not() {
    let entries = entries(|broker| {
        let (admin, user) = (&mut acls::admin(broker), &mut acls::user(broker));
        let [own, foreign] = ["own", "t"].map(|name| create(admin, name, 1, &[]));
        committed(admin, "g");
        assert_eq!(commit(admin, "g", 1), 0);
        acls::add(admin, [acls::allow(Write, Resource::Topic("own"))]);
        let everything = MetadataRequest::default()
            .with_topics(None)
            .with_include_cluster_authorized_operations(true)
            .with_include_topic_authorized_operations(true);
        assert_eq!(user.call(10, &everything).topics.len(), 1);
        assert_eq!(
            user.call(0, &DescribeTopicPartitionsRequest::default())
                .topics
                .len(),
            1
        );
        assert!(
            user.call(5, &ListGroupsRequest::default())
                .groups
                .is_empty()
        );
        new_producer(user);
        assert_eq!(
            [own, foreign].map(|it| acls::try_produce(user, &it)),
            [0, 29]
        );
        let request = CreateTopicsRequest::default().with_topics(vec![new_topic("new", 1, &[])]);
        assert_eq!(user.call(7, &request).topics[0].error_code, 29);
        assert_eq!(scram_credentials::set(user, "bob", SHA_256), 31);
    });
    let fields = [
        "event",
        "address",
        "api",
        "operation",
        "resource_type",
        "resource",
    ];
    let of_user = entries.iter().filter(|it| it["principal"] == "User:bob");
    let of_user: Vec<_> = of_user.map(|entry| summary(entry, &fields)).collect();
    let expected = [
        "denied 127.0.0.1 Produce WRITE TOPIC t",
        "denied 127.0.0.1 CreateTopics CREATE TOPIC new",
        "denied 127.0.0.1 AlterUserScramCredentials ALTER CLUSTER kafka-cluster",
    ];
    assert_eq!(of_user, expected);
}

fn change_everything(broker: &TestBroker) {
    let wire = &mut acls::admin(broker);
    let trial = CreateTopicsRequest::default().with_topics(vec![new_topic("trial", 1, &[])]);
    wire.call(7, &trial.with_validate_only(true));
    create(wire, "t", 1, &[("retention.ms", "1000000")]);
    let grown = CreatePartitionsTopic::default().with_name(topic_name("t"));
    let grown = vec![grown.with_count(2).with_assignments(None)];
    wire.call(
        3,
        &CreatePartitionsRequest::default()
            .with_topics(grown)
            .with_timeout_ms(30_000),
    );
    apis::set(wire, (2, "t"), "compression.type", "lz4");
    apis::alter(wire, (4, "1"), ("ssl.key.password", SET, Some("hunter2")));
    acls::add(wire, [acls::allow(Write, Resource::Topic("t"))]);
    acls::delete_all(wire);
    scram_credentials::set(wire, "carol", SHA_256);
    client_quotas::alter(wire, &[("user", Some("carol"))], &[(PRODUCE, Some(1024.0))]);
    committed(wire, "g");
    commit(wire, "g", 0);
    wire.call(
        2,
        &DeleteGroupsRequest::default().with_groups_names(vec![group("g")]),
    );
    delete_records_in(wire, 2, "t", 0, 0);
    reassign(wire, "t", 0, Some(&[1]));
    elect(wire, 2, "t", 0);
    wire.call(0, &AddRaftVoterRequest::default().with_cluster_id(None));
    wire.call(
        0,
        &UnregisterBrokerRequest::default().with_broker_id(BrokerId(7)),
    );
    let deletion = DeleteTopicsRequest::default().with_topic_names(vec![topic_name("t")]);
    wire.call(5, &deletion.with_timeout_ms(30_000));
}

#[test]
fn administrative_changes_are_recorded_without_secrets() {
    let entries = entries(change_everything);
    let fields = ["api", "resource", "outcome"];
    let summaries: Vec<_> = entries.iter().map(|it| summary(it, &fields)).collect();
    let expected = [
        "CreateTopics t OK",
        "CreatePartitions t OK",
        "IncrementalAlterConfigs t OK",
        "IncrementalAlterConfigs kafka-cluster INVALID_REQUEST",
        "CreateAcls kafka-cluster OK",
        "DeleteAcls kafka-cluster OK",
        "AlterUserScramCredentials kafka-cluster OK",
        "AlterClientQuotas kafka-cluster OK",
        "DeleteGroups g OK",
        "DeleteRecords t OK",
        "AlterPartitionReassignments t OK",
        "ElectLeaders t ELECTION_NOT_NEEDED",
        "AddRaftVoter kafka-cluster INVALID_REQUEST",
        "UnregisterBroker kafka-cluster BROKER_ID_NOT_REGISTERED",
        "DeleteTopics t OK",
    ];
    assert_eq!(summaries, expected);
    for entry in &entries {
        let sender = summary(entry, &["event", "principal", "address"]);
        assert_eq!(sender, "change User:alice 127.0.0.1");
        assert!(
            ["hunter2", SALT]
                .iter()
                .all(|it| !entry.to_string().contains(it)),
            "{entry}"
        );
    }
    let setting = json!({ "key": "compression.type", "value": "lz4", "action": "set" });
    assert_eq!(entries[2]["details"], json!({ "configs": [setting] }));
    assert_eq!(entries[4]["details"]["principal"], "User:bob");
    assert_eq!(entries[5]["details"], entries[4]["details"]);
    assert_eq!(entries[6]["details"]["user"], "carol");
}

#[test]
fn changes_of_share_offsets_are_recorded() {
    let entries = entries(|broker| {
        let (admin, user) = (&mut acls::admin(broker), &mut acls::user(broker));
        let topic = create(admin, "t", 1, &[]);
        committed(admin, "g");
        share_probes::prepare(admin, &topic);
        assert_eq!(share_probes::alter_offset(user, &topic), 30);
        assert_eq!(share_probes::delete_offsets(admin, &topic), 0);
    });
    let fields = ["event", "principal", "api", "resource"];
    let summaries: Vec<_> = entries[1..].iter().map(|it| summary(it, &fields)).collect();
    let expected = [
        "change User:alice AlterShareGroupOffsets queue",
        "denied User:bob AlterShareGroupOffsets queue",
        "change User:alice DeleteShareGroupOffsets queue",
    ];
    assert_eq!(summaries, expected);
    let details = json!({ "topic": "t", "partition": 0, "start_offset": 0 });
    assert_eq!(entries[1]["details"], details);
}
