//! Nodes that run but cannot do their work, and clusters that have lost their quorum.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest};
use kafka_protocol::protocol::Request;
use ringlog_protocol::types::ErrorCode;

use crate::cluster::procedures::ENDINGS;
use crate::cluster::replication::{MIN_ISR_2, NO_TIMEOUTS};
use crate::cluster_harness::{Roles, TestCluster, wait_for};
use crate::groups::coordinator::{commit, committed};
use crate::records::batch;
use crate::topics::{
    ACKS_ALL, FetchOptions, LATEST, LIST_OFFSETS_VERSION, code, fetch_in, init_producer_id,
    list_offset_in, produce_in, text, values,
};
use crate::transactor::coordinator_of;

/// With [`NO_TIMEOUTS`] on the controller, only the brokers' own checks use the short session.
const SHORT_SESSION: &str = "broker.session.timeout.ms=1000\nbroker.heartbeat.interval.ms=200\n\
    replica.fetch.wait.max.ms=100";

/// Configures controller 9 and the brokers 1 to 3.
fn with_short_sessions() -> TestCluster {
    let mut nodes = vec![(9, Roles::Controller)];
    nodes.extend((1..=3).map(|id| (id, Roles::Broker)));
    let cluster = TestCluster::new(&nodes, &NO_TIMEOUTS);
    (1..=3).for_each(|id| cluster.configure(id, SHORT_SESSION));
    cluster
}

fn coordinator(cluster: &TestCluster) -> i32 {
    wait_for("a coordinator", || {
        let request = FindCoordinatorRequest::default().with_key(text("g"));
        let found = cluster.connect(1).call(3, &request);
        (found.error_code == 0).then_some(found.node_id.0)
    })
}

fn wait_for_commit(cluster: &TestCluster, id: i32, offset: i64) {
    wait_for("a commit", || {
        (commit(&mut cluster.connect(id), "g", offset) == 0).then_some(())
    });
}

/// Repeats a lookup on one connection, as librdkafka does. Returns whether the broker closes it.
fn is_sent_away(cluster: &TestCluster, id: i32, lookup: &impl Request) -> bool {
    let mut wire = cluster.connect(id);
    (0..4).for_each(|_| drop(wire.call(3, lookup)));
    (0..100).any(|_| {
        let sent = wire.send(3, lookup);
        wire.try_receive(sent).is_none()
    })
}

#[test]
fn a_broker_without_the_controller_redirects_clients_only_while_it_cannot_commit() {
    let mut cluster = with_short_sessions();
    cluster.format_and_start(&[9, 1, 2, 3]);
    let id = coordinator(&cluster);
    let others = [id % 3 + 1, (id + 1) % 3 + 1];
    let topic = cluster.create_topic("t", &[&[id, others[0], others[1]]], &[]);
    let unreplicated = cluster.create_topic("u", &[&[id]], &[]);
    wait_for_commit(&cluster, id, 1);
    cluster.kill(9);
    others.iter().for_each(|&other| cluster.pause(other));

    let (mut wire, not_leader) = (cluster.connect(id), code(ErrorCode::NotLeaderOrFollower));
    for (topic, error) in [(&topic, not_leader), (&unreplicated, 0)] {
        let produced = produce_in(&mut wire, 13, ACKS_ALL, topic, 0, &batch(&["a"]));
        assert_eq!(produced.error_code, error);
        let listed = list_offset_in(&mut wire, LIST_OFFSETS_VERSION, topic, 0, LATEST);
        assert_eq!(listed.error_code, error);
    }
    // A client that is given this broker as the leader would come back without a lookup.
    let fetched = fetch_in(&mut wire, 16, &topic, (0, 0), FetchOptions::default());
    assert_eq!(fetched.error_code, not_leader);
    assert_eq!(fetched.current_leader.leader_id.0, -1);
    assert_eq!(
        commit(&mut wire, "g", 2),
        ResponseError::NotCoordinator.code()
    );
    assert_eq!(cluster.partition(&topic, 0).unwrap().leader, -1);
    let listed = wire.call(
        12,
        &MetadataRequest::default().with_topics(Some(Vec::new())),
    );
    assert!(listed.brokers.iter().all(|it| it.node_id.0 != id));
    assert!(others.contains(&listed.controller_id.0), "{listed:?}");

    let about = |names: &[&str]| {
        let topic =
            |name: &&str| MetadataRequestTopic::default().with_name(Some(text(name).into()));
        MetadataRequest::default().with_topics(Some(names.iter().map(topic).collect()))
    };
    // No response is better than an error, after a few of which librdkafka stops asking.
    for key in ["g", "h", "i"] {
        let group = FindCoordinatorRequest::default().with_key(text(key));
        let mut wire = cluster.connect(id);
        let sent = wire.send(3, &group);
        assert!(wire.try_receive(sent).is_none(), "{key}");
    }
    assert!(is_sent_away(&cluster, id, &about(&["t"])));
    assert!(is_sent_away(&cluster, id, &about(&["t", "u"])));
    assert!(!is_sent_away(&cluster, id, &about(&["u"])));

    others.iter().for_each(|&other| cluster.resume(other));
    cluster.produce(&topic, 0, &batch(&["b"]));
    wait_for_commit(&cluster, id, 3);
}

#[test]
fn an_isolated_transaction_coordinator_redirects_the_requests_that_wait() {
    let mut cluster = with_short_sessions();
    cluster.format_and_start(&[9, 1, 2, 3]);
    let id = wait_for("a coordinator", || {
        coordinator_of(&mut cluster.connect(1), "x")
    });
    let request = init_producer_id(60_000).with_transactional_id(Some(text("x").into()));
    let mut wire = cluster.connect(id);
    wait_for("a producer ID", || {
        (wire.call(4, &request).error_code == 0).then_some(())
    });
    cluster.kill(9);
    [id % 3 + 1, (id + 1) % 3 + 1]
        .into_iter()
        .for_each(|other| cluster.pause(other));

    let error_code = wire.call(4, &request).error_code;
    assert_eq!(error_code, ResponseError::NotCoordinator.code());
}

#[test]
fn a_leader_whose_address_leads_to_another_broker_is_replaced() {
    let mut cluster = with_short_sessions();
    cluster.configure(
        1,
        &format!("advertised.listeners=PLAINTEXT://{}", cluster.address(2)),
    );
    cluster.format_and_start(&[9, 2, 3, 1]);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    assert_eq!(cluster.wait_for_leader(&topic, 0), 2);
    cluster.wait_for_log(3, "is not the registered broker 1");
}

#[test]
fn one_survivor_rebuilds_the_quorum_with_its_topics_and_groups() {
    ENDINGS.into_iter().for_each(rebuild_quorum);
}

fn rebuild_quorum(end_survivor: fn(&mut TestCluster, i32)) {
    let settings = [&NO_TIMEOUTS[..], &["controlled.shutdown.enable=false"]].concat();
    let mut cluster = TestCluster::start(3, &settings);
    let topic = cluster.create_topic("t", &[&[2, 3, 1]], &[MIN_ISR_2]);
    cluster.create_topic("u", &[&[2, 3]], &[]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    wait_for_commit(&cluster, coordinator(&cluster), 1);
    let recover = |cluster: &TestCluster, id, arguments: &[&str]| {
        cluster
            .command(id, "cluster recover")
            .args(arguments)
            .output()
            .unwrap()
    };
    assert!(
        !recover(&cluster, 1, &["--yes"]).status.success(),
        "it runs"
    );
    (2..=3).for_each(|id| cluster.pause(id));
    (2..=3).for_each(|id| cluster.kill(id));
    end_survivor(&mut cluster, 1);
    (2..=3).for_each(|id| cluster.wipe(id));
    assert!(
        !recover(&cluster, 2, &["--yes"]).status.success(),
        "it is empty"
    );

    let file = cluster.data(1).join("__cluster_metadata-0/quorum");
    let before = std::fs::read(&file).unwrap();
    for arguments in [
        &[][..],
        &["--yes", "--lost", "1"],
        &["--yes", "--lost", "7"],
    ] {
        assert!(!recover(&cluster, 1, arguments).status.success());
    }
    let plan = String::from_utf8(recover(&cluster, 1, &["--dry-run"]).stdout).unwrap();
    assert!(
        plan.contains(" u-0\n") && !plan.contains(" t-0\n"),
        "{plan}"
    );
    assert!(std::fs::read(&file).unwrap() == before);

    assert!(recover(&cluster, 1, &["--yes"]).status.success());
    cluster.start_nodes(&[1]);
    cluster.format_and_start(&[2, 3]);
    cluster.wait_for_log(1, "voters of the metadata quorum are now [1, 2, 3]");
    cluster.produce(&topic, 0, &batch(&["b"]));
    assert_eq!(
        values(&mut cluster.leader(&topic, 0), &topic, 0),
        ["a", "b"]
    );
    assert_eq!(
        committed(&mut cluster.connect(coordinator(&cluster)), "g"),
        Some(1)
    );
}
