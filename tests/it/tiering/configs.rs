//! The rules for the settings of tiered and restored topics.

use std::path::Path;

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::{AlterConfigsRequest, CreateTopicsRequest, DescribeConfigsRequest};
use ringlog_broker::server::Resource;
use ringlog_protocol::from_uuid;
use ringlog_protocol::types::AclOperation;
use ringlog_protocol::types::ErrorCode::{ClusterAuthorizationFailed, InvalidConfig};

use crate::admin::create_topics::delete;
use crate::broker::TestBroker;
use crate::commands::cluster::{finish, spawn};
use crate::config::apis::{BROKER, DELETE, NODE, SET, TOPIC, alter, set, value};
use crate::groups::streams;
use crate::process::BrokerProcess;
use crate::records::batch;
use crate::security::acls;
use crate::storage::formats::{FORMAT_1, copy_of};
use crate::tiering::single_node::TestStore;
use crate::topics::{code, create, new_topic, produce, text, values};
use crate::wire::Wire;

const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable=true";
const ENABLE: &str = "remote.storage.enable";
const TIERED: (&str, &str) = (ENABLE, "true");
const DELETES: (&str, &str) = ("remote.log.delete.on.disable", "true");
const RESTORED_FROM: &str = "remote.storage.restored.from";
const SOURCE: &str = "old.AQEBAQEBAQEBAQEBAQEBAQ:1:7";
const RESTORED: [(&str, &str); 2] = [TIERED, (RESTORED_FROM, SOURCE)];

/// An error code and its message.
type Outcome = (i16, Option<String>);

fn start() -> (TestStore, TestBroker) {
    let store = TestStore::new();
    let broker = TestBroker::start(&store.settings(&[]));
    (store, broker)
}

fn create_all(wire: &mut Wire, topics: Vec<CreatableTopic>) -> Vec<Outcome> {
    let response = wire.call(7, &CreateTopicsRequest::default().with_topics(topics));
    let results = response.topics.into_iter();
    (results.map(|it| (it.error_code, it.error_message.map(|it| it.to_string())))).collect()
}

fn try_create(wire: &mut Wire, name: &str, configs: &[(&str, &str)]) -> Outcome {
    create_all(wire, vec![new_topic(name, 1, configs)]).remove(0)
}

/// Replaces all settings of a topic with AlterConfigs.
fn replace(wire: &mut Wire, name: &str, configs: &[(&str, &str)]) -> Outcome {
    let configs = configs.iter().map(|(key, value)| {
        let config = AlterableConfig::default().with_name(text(key));
        config.with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    let result = wire.call(2, &request).responses.remove(0);
    (
        result.error_code,
        result.error_message.map(|it| it.to_string()),
    )
}

fn describe(wire: &mut Wire, (kind, name): (i8, &str)) -> Vec<DescribeConfigsResourceResult> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let mut response = wire.call(4, &request.with_include_synonyms(true));
    response.results.remove(0).configs
}

#[track_caller]
fn assert_invalid((error, message): Outcome, reason: &str) {
    let message = message.unwrap_or_default();
    assert_eq!(error, code(InvalidConfig), "{message}");
    assert!(message.contains(reason), "{message}");
}

#[test]
fn a_broker_without_a_store_rejects_tiered_topics() {
    let plugin = "remote.log.storage.manager.class.name=com.example.Store";
    for settings in [&[][..], &[SYSTEM_ENABLE, plugin]] {
        let broker = TestBroker::start(settings);
        let wire = &mut broker.connect();
        let reason = "Tiered Storage functionality is disabled in the broker.";
        assert_invalid(try_create(wire, "t", &[TIERED]), reason);
        create(wire, "t", 1, &[(ENABLE, "false")]);
        assert_invalid(
            alter(wire, (TOPIC, "t"), (ENABLE, SET, Some("true"))),
            reason,
        );
    }
}

#[test]
fn compacted_and_internal_topics_cannot_be_tiered() {
    let (_store, broker) = start();
    let wire = &mut broker.connect();
    let reason = "only supports topics with cleanup.policy=delete";
    let compacted = [TIERED, ("cleanup.policy", "compact,delete")];
    assert_invalid(try_create(wire, "t", &compacted), reason);
    let internal = try_create(wire, "__share_group_state", &[TIERED]);
    assert_invalid(internal, "The internal topic __share_group_state cannot");

    let topic = create(wire, "t", 1, &[TIERED]);
    let compact = ("cleanup.policy", SET, Some("compact"));
    assert_invalid(alter(wire, (TOPIC, "t"), compact), reason);
    set(wire, (BROKER, ""), "log.cleanup.policy", "compact");
    assert_invalid(try_create(wire, "u", &[TIERED]), reason);
    // A compacted topic would reject a record without a key.
    produce(wire, &topic, 0, &batch(&["a"]));
    assert_eq!(values(wire, &topic, 0), ["a"]);
}

#[test]
fn a_change_is_checked_together_with_the_other_settings() {
    let (_store, broker) = start();
    let wire = &mut broker.connect();
    create(wire, "t", 1, &[TIERED, ("local.retention.ms", "1000")]);
    for (key, value, reason) in [
        ("retention.ms", "999", "must not be more than retention.ms"),
        ("remote.copy.lag.ms", "1001", "(effective value: 1000)"),
        ("remote.log.copy.disable", "true", "the identical value"),
    ] {
        assert_invalid(alter(wire, (TOPIC, "t"), (key, SET, Some(value))), reason);
    }
}

#[test]
fn every_way_to_disable_tiering_needs_consent_to_the_deletion() {
    let (_store, broker) = start();
    let wire = &mut broker.connect();
    create(wire, "t", 1, &[(ENABLE, " TRUE")]);
    let reason = "It is invalid to disable remote storage without deleting remote data.";
    assert_invalid(
        alter(wire, (TOPIC, "t"), (ENABLE, SET, Some("false"))),
        reason,
    );
    assert_invalid(alter(wire, (TOPIC, "t"), (ENABLE, DELETE, None)), reason);
    set(wire, (TOPIC, "t"), DELETES.0, DELETES.1);
    assert_invalid(replace(wire, "t", &[]), reason);
    assert_eq!(replace(wire, "t", &[DELETES]).0, 0);
    assert_eq!(value(wire, (TOPIC, "t"), ENABLE).0.unwrap(), "false");
    assert_eq!(replace(wire, "t", &[]).0, 0);
}

#[test]
fn tiering_waits_for_a_finalized_upgrade() {
    let (data, store) = (copy_of(Path::new(FORMAT_1)), TestStore::new());
    let settings = store.settings(&["shards=1"]);
    let broker = BrokerProcess::start(data.path(), &settings);
    let wire = &mut broker.connect();
    let reason = "Tiered storage needs a finalized upgrade";
    assert_invalid(try_create(wire, "new", &[TIERED]), reason);
    create(wire, "new", 1, &[(ENABLE, "false")]);
    assert_invalid(replace(wire, "new", &[TIERED]), reason);
    finish(spawn(broker.address(), "finalize --yes", ""), 0);
    assert_eq!(replace(wire, "new", &[TIERED]).0, 0);
}

#[test]
fn describe_configs_shows_the_url_and_hides_the_credentials() {
    let store = TestStore::new();
    let broker = TestBroker::start(&store.settings(&[
        "remote.log.storage.s3.access.key.id=hunter1",
        "remote.log.storage.s3.secret.access.key=hunter2",
    ]));
    let shown = format!("{:?}", describe(&mut broker.connect(), (BROKER, NODE)));
    assert!(shown.contains("remote.log.storage.s3.secret.access.key"));
    assert!(shown.contains("file:///") && !shown.contains("hunter"));
}

#[test]
fn a_restore_source_must_fit_its_topic() {
    let (_store, broker) = start();
    let wire = &mut broker.connect();
    assert_invalid(
        try_create(wire, "t", &RESTORED[1..]),
        "needs remote.storage.enable=true",
    );
    let outside = [TIERED, (RESTORED_FROM, &format!("../{SOURCE}"))];
    assert_invalid(try_create(wire, "t", &outside), "must be a single name");
    let two = create_all(wire, vec![new_topic("t", 2, &RESTORED)]).remove(0);
    assert_invalid(two, "one end offset for each of the 2 partitions");
}

#[test]
fn a_directory_has_one_live_topic() {
    let (_store, broker) = start();
    let wire = &mut broker.connect();
    let live = create(wire, "live", 1, &[TIERED]);
    let source = format!("live.{}:1:0", from_uuid(live.id));
    let outcome = try_create(wire, "t", &[TIERED, (RESTORED_FROM, &source)]);
    assert_invalid(outcome, "belongs to the topic 'live'");

    let first = create(wire, "first", 1, &RESTORED);
    assert_invalid(try_create(wire, "t", &RESTORED), "the topic 'first'");
    assert_eq!(delete(wire, 6, &first), 0);
    let both = ["a", "b"].map(|name| new_topic(name, 1, &RESTORED));
    let mut outcomes = create_all(wire, both.into());
    assert_invalid(outcomes.remove(1), "the topic 'a'");
    assert_eq!(outcomes[0].0, 0);
}

#[test]
fn a_restore_source_is_read_only() {
    let (_store, broker) = start();
    let wire = &mut broker.connect();
    create(wire, "t", 1, &RESTORED);
    create(wire, "plain", 1, &[TIERED]);
    let other = SOURCE.replace(":7", ":8");
    for (name, operation, text) in [
        ("t", SET, Some(&*other)),
        ("t", DELETE, None),
        ("plain", SET, Some(SOURCE)),
    ] {
        let outcome = alter(wire, (TOPIC, name), (RESTORED_FROM, operation, text));
        assert_invalid(outcome, "is read-only");
    }
    let changed = [TIERED, (RESTORED_FROM, &other)];
    assert_invalid(replace(wire, "t", &changed), "is read-only");
    let mut source_of = |name, configs| {
        assert_eq!(replace(wire, name, configs).0, 0);
        let mut described = describe(wire, (TOPIC, name)).into_iter();
        let source = described.find(|it| it.name.as_str() == RESTORED_FROM)?;
        Some((source.value, source.read_only))
    };
    assert_eq!(source_of("t", &RESTORED), Some((Some(text(SOURCE)), true)));
    assert_eq!(source_of("t", &[TIERED]), Some((Some(text(SOURCE)), true)));
    assert_eq!(source_of("plain", &[TIERED]), None);
}

#[test]
fn a_restore_needs_alter_on_the_cluster() {
    let store = TestStore::new();
    let broker = acls::start(&store.settings(&[]));
    let (admin, user) = (&mut acls::admin(&broker), &mut acls::user(&broker));
    acls::add(
        admin,
        [acls::allow(AclOperation::Create, Resource::Cluster)],
    );
    assert_eq!(try_create(user, "plain", &[TIERED]).0, 0);
    assert_eq!(
        try_create(user, "t", &RESTORED).0,
        code(ClusterAuthorizationFailed)
    );
    acls::add(admin, [acls::allow(AclOperation::Alter, Resource::Cluster)]);
    assert_eq!(try_create(user, "t", &RESTORED).0, 0);
}

#[test]
fn a_streams_topology_cannot_restore_a_topic() {
    let store = TestStore::new();
    let one_partition = "offsets.topic.num.partitions=1";
    let no_delay = "group.streams.initial.rebalance.delay.ms=0";
    let broker = TestBroker::start(&store.settings(&[one_partition, no_delay]));
    let wire = &mut broker.connect();
    create(wire, "t", 1, &[]);
    assert_eq!(crate::groups::coordinator::committed(wire, "app"), None);
    let mut join = streams::join("a", 1);
    let subtopology = &mut join.topology.as_mut().unwrap().subtopologies[0];
    let configs = &mut subtopology.state_changelog_topics[0].topic_configs;
    let pair = |(key, value)| {
        configs[0]
            .clone()
            .with_key(text(key))
            .with_value(text(value))
    };
    *configs = RESTORED.map(pair).into();
    let details = streams::details(&wire.call(1, &join));
    assert!(
        details.contains("cannot have remote.storage.restored.from"),
        "{details}"
    );
    assert_eq!(acls::visible_topics(wire), ["__consumer_offsets", "t"]);
}

#[test]
fn clients_cannot_set_the_count_that_would_delete_a_history() {
    let (_store, broker) = start();
    let (wire, counted) = (
        &mut broker.connect(),
        [TIERED, ("remote.storage.disable.count", "1")],
    );
    assert_eq!(try_create(wire, "t", &[TIERED]).0, 0);
    for (_, message) in [
        try_create(wire, "u", &counted),
        replace(wire, "t", &counted),
    ] {
        assert!(message.unwrap().contains("read-only"));
    }
}
