//! The settings of groups (resource type 32). Codes and messages are those of Kafka 4.1.1.

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    AlterConfigsRequest, ConsumerGroupHeartbeatRequest, FindCoordinatorRequest,
    ListConfigResourcesRequest,
};
use ringlog_log_state::format_version;

use crate::broker::{TestBroker, directory};
use crate::commands::config::{done, outcome_of};
use crate::config::apis::{DELETE, SET, alter, set, value};
use crate::eventually;
use crate::process::BrokerProcess;
use crate::topics::text;
use crate::wire::Wire;

const G: (i8, &str) = (32, "g");
const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";

const BOUNDS: &[&str] = &[
    "group.consumer.min.session.timeout.ms=4000",
    "group.consumer.session.timeout.ms=40000",
];

fn own(value: &str) -> (Option<String>, i8) {
    (Some(value.to_owned()), 8)
}

fn default(value: &str) -> (Option<String>, i8) {
    (Some(value.to_owned()), 5)
}

fn listed(wire: &mut Wire) -> Vec<String> {
    let request = ListConfigResourcesRequest::default().with_resource_types(vec![32]);
    let resources = wire.call(1, &request).config_resources.into_iter();
    resources.map(|one| one.resource_name.to_string()).collect()
}

/// Replaces the settings of groups with one key each; returns the error codes.
fn replace(wire: &mut Wire, groups: &[String], key: &str, value: &str) -> Vec<i16> {
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_value(Some(text(value)));
    let resources = groups.iter().map(|group| {
        AlterConfigsResource::default()
            .with_resource_type(32)
            .with_resource_name(text(group))
            .with_configs(vec![config.clone()])
    });
    let request = AlterConfigsRequest::default().with_resources(resources.collect());
    let responses = wire.call(2, &request).responses;
    responses.iter().map(|one| one.error_code).collect()
}

#[test]
fn settings_survive_a_kill_and_raise_the_format_version_first() {
    let directory = directory();
    let format = || {
        let text = std::fs::read_to_string(directory.path().join("meta.properties"));
        // The journal has its own version, and keeps that of the other data under this key.
        let text = text.unwrap().replace("ringlog.format=4\n", "");
        format_version(&text.replace("ringlog.format.data", "ringlog.format")).unwrap()
    };
    let mut broker = BrokerProcess::start(directory.path(), BOUNDS);
    let wire = &mut broker.connect();
    assert_eq!(value(wire, G, SESSION), default("40000"));
    assert_eq!(alter(wire, G, (SESSION, DELETE, None)), (0, None));
    assert_eq!(format(), Some(1), "nothing was stored");
    set(wire, G, SESSION, " 50000 ");
    assert_eq!(format(), Some(2));
    broker.kill();

    let broker = BrokerProcess::start(directory.path(), BOUNDS);
    let wire = &mut broker.connect();
    assert_eq!(value(wire, G, SESSION), own("50000"));
    assert_eq!(value(wire, G, HEARTBEAT), default("5000"));
    assert_eq!(value(wire, (32, "other"), SESSION), default("40000"));
    assert_eq!(listed(wire), ["g"]);
    assert_eq!(replace(wire, &["g".to_owned()], HEARTBEAT, "6000"), [0]);
    assert_eq!(value(wire, G, SESSION), default("40000"));
    assert_eq!(value(wire, G, HEARTBEAT), own("6000"));
    assert_eq!(alter(wire, G, (HEARTBEAT, DELETE, None)), (0, None));
    assert_eq!(listed(wire), [""; 0]);
}

#[test]
fn invalid_settings_are_rejected() {
    let broker = TestBroker::start(BOUNDS);
    let wire = &mut broker.connect();
    for (key, text, expected) in [
        (SESSION, "3999", "equal to group.consumer.min.session"),
        (SESSION, "60001", "equal to group.consumer.max.session"),
        (HEARTBEAT, "4999", "equal to group.consumer.min.heartbeat"),
        (HEARTBEAT, "15001", "equal to group.consumer.max.heartbeat"),
        (SESSION, "5000", "greater than consumer.heartbeat"),
        (SESSION, "0", "Value must be at least 1"),
        (SESSION, "x", "Not a number of type INT"),
        ("foo", "1", "Unknown group config name: foo"),
        ("streams.num.standby.replicas", "3", "streams.max.standby"),
        ("streams.num.warmup.replicas", "1", "Unsupported group"),
        ("streams.assignor.name", "x", "String must be one of"),
        ("share.isolation.level", "x", "String must be one of"),
        (
            "share.delivery.count.limit",
            "11",
            "group.share.max.delivery",
        ),
        (
            "share.partition.max.record.locks",
            "4001",
            "group.share.max.partition",
        ),
        (
            "errors.deadletterqueue.topic.name",
            "__x",
            "must not start with",
        ),
        (
            "share.auto.offset.reset",
            "none",
            "must be either 'earliest'",
        ),
        (
            "share.record.lock.duration.ms",
            "1000",
            "equal to group.share.min.record",
        ),
        (
            "share.session.timeout.ms",
            "60001",
            "equal to group.share.max.session",
        ),
    ] {
        let (error, message) = alter(wire, G, (key, SET, Some(text)));
        let message = message.unwrap();
        assert!(error == 40 && message.contains(expected), "{message}");
    }
    assert_eq!(alter(wire, (32, ""), (SESSION, SET, Some("50000"))).0, 42);
    assert_eq!(listed(wire), [""; 0]);
}

#[test]
fn the_number_of_groups_with_settings_is_limited() {
    let broker = TestBroker::start(&[]);
    let wire = &mut broker.connect();
    let groups: Vec<String> = (0..=10_000).map(|index| format!("g{index}")).collect();
    assert_eq!(replace(wire, &groups[..5000], SESSION, "50000"), [0; 5000]);
    let codes = replace(wire, &groups[5000..], SESSION, "50000");
    assert_eq!((&codes[..5000], codes[5000]), (&[0; 5000][..], 44));
    set(wire, (32, "g0"), SESSION, "51000");
    assert_eq!(alter(wire, (32, "g0"), (SESSION, DELETE, None)).0, 0);
    set(wire, G, SESSION, "50000");
}

#[test]
fn the_config_command_describes_and_alters_groups() {
    let broker = TestBroker::start(&[]);
    let describe = ["config", "describe", "--group", "g"];
    assert_eq!(done(&broker, &describe), "");
    let alter = |setting| ["config", "alter", "--group", "g", "--set", setting];
    done(&broker, &alter("consumer.session.timeout.ms=50000"));
    let expected = "consumer.session.timeout.ms=50000\tDYNAMIC_GROUP_CONFIG\n";
    assert_eq!(done(&broker, &describe), expected);
    let (code, _, error) = outcome_of(&broker, &alter("consumer.session.timeout.ms=1"));
    assert!(code == 1 && error.contains("group `g`"), "{error}");
}

#[test]
fn members_get_their_groups_heartbeat_interval() {
    let broker = TestBroker::start(&["offsets.topic.num.partitions=1"]);
    let wire = &mut broker.connect();
    set(wire, G, HEARTBEAT, "7000");
    wire.call(3, &FindCoordinatorRequest::default().with_key(text("g")));
    for (group, expected) in [("g", 7000), ("other", 5000)] {
        let join = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(group).into())
            .with_member_id(text("member"))
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![text("t").into()]))
            .with_topic_partitions(Some(Vec::new()));
        let joined = eventually("the coordinator has loaded", || {
            Some(wire.call(1, &join)).filter(|joined| joined.error_code == 0)
        });
        assert_eq!(joined.heartbeat_interval_ms, expected, "{group}");
    }
}
