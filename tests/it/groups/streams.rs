//! Streams groups: internal topics, restarts, group settings and `ringlog group`.

use crate::broker::TestBroker;
use crate::config::apis::{set, value};
use crate::groups::coordinator::{committed, group};
use crate::program::run_against;
use crate::topics::{create, text, topic_name};
use crate::wire::Wire;
use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kafka_protocol::messages::streams_group_heartbeat_request::{
    KeyValue, Subtopology, TopicInfo, Topology,
};
use kafka_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};

const SETTINGS: &[&str] = &[
    "offsets.topic.num.partitions=1",
    "group.streams.initial.rebalance.delay.ms=0",
    "group.streams.assignment.interval.ms=0",
];

/// Joins group `app`, which reads `t` and has the changelog `new`.
pub(crate) fn join(id: &str, replication_factor: i16) -> StreamsGroupHeartbeatRequest {
    let config = KeyValue::default()
        .with_key(text("cleanup.policy"))
        .with_value(text("compact"));
    let changelog = TopicInfo::default()
        .with_name(topic_name("new"))
        .with_replication_factor(replication_factor)
        .with_topic_configs(vec![config]);
    let subtopology = Subtopology::default()
        .with_subtopology_id(text("0"))
        .with_source_topics(vec![topic_name("t")])
        .with_state_changelog_topics(vec![changelog]);
    StreamsGroupHeartbeatRequest::default()
        .with_group_id(group("app"))
        .with_member_id(text(id))
        .with_process_id(Some(text(id)))
        .with_rebalance_timeout_ms(60_000)
        .with_topology(Some(
            Topology::default().with_subtopologies(vec![subtopology]),
        ))
        .with_active_tasks(Some(Vec::new()))
        .with_standby_tasks(Some(Vec::new()))
        .with_warmup_tasks(Some(Vec::new()))
}

pub(crate) fn details(response: &StreamsGroupHeartbeatResponse) -> String {
    response
        .status
        .iter()
        .flatten()
        .map(|it| it.status_detail.as_str())
        .collect()
}

pub(crate) fn described(wire: &mut Wire) -> DescribedGroup {
    let request = StreamsGroupDescribeRequest::default().with_group_ids(vec![group("app")]);
    wire.call(1, &request).groups.remove(0)
}

fn start() -> TestBroker {
    let broker = TestBroker::start(SETTINGS);
    let wire = &mut broker.connect();
    create(wire, "t", 2, &[]);
    assert_eq!(committed(wire, "app"), None);
    broker
}

#[test]
fn a_group_gets_its_topics_and_standbys_and_survives_a_restart() {
    let mut broker = start();
    let wire = &mut broker.connect();
    set(wire, (32, "app"), "streams.num.standby.replicas", "1");
    assert_eq!(
        details(&wire.call(1, &join("a", 0))),
        "Internal topics are missing: new"
    );
    assert_eq!(
        value(wire, (2, "new"), "cleanup.policy").0.unwrap(),
        "compact"
    );
    assert_eq!(
        run_against(&broker, "group list --type streams --state NotReady").done(),
        "app\n"
    );
    for (id, active, standby) in [("b", 1, 0), ("a", 0, 1)] {
        let response = wire.call(1, &join(id, 0));
        assert_eq!(response.active_tasks.unwrap()[0].partitions, [active]);
        assert_eq!(response.standby_tasks.unwrap()[0].partitions, [standby]);
    }
    let before = described(wire);
    assert_eq!(before.group_state.as_str(), "Stable");

    broker.restart(SETTINGS);
    let wire = &mut broker.connect();
    assert_eq!(committed(wire, "app"), None);
    assert_eq!(described(wire), before);
    let shown = run_against(&broker, "group describe app --json")
        .objects()
        .remove(0);
    assert_eq!(shown["type"], "streams");
    assert_eq!(shown["partitions"][1]["member_id"], "b", "{shown}");
    for id in ["a", "b"] {
        let leave = join(id, 0).with_member_epoch(-1).with_topology(None);
        assert_eq!(wire.call(1, &leave).error_code, 0);
    }
    run_against(&broker, "group delete app").done();
    assert_eq!(run_against(&broker, "group list").done(), "");
}

#[test]
fn the_status_says_why_a_topic_cannot_be_created() {
    let broker = start();
    let details = details(&broker.connect().call(1, &join("a", 3)));
    assert!(details.contains("; Creation failed: new ("), "{details}");
}
