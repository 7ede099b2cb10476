//! What brokers tell clients about the cluster, and the APIs that administer it.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::*;

use crate::broker::TestBroker;
use crate::cluster_harness::{Roles, TestCluster, wait_for};
use crate::records::batch;
use crate::topics::{ACKS_ALL, create, produce_request, text, topic_name, values};
use crate::wire::Wire;

fn ids(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}

/// Asks for a preferred election, and returns the partition's error code.
pub(crate) fn elect(wire: &mut Wire, version: i16, topic: &str, partition: i32) -> i16 {
    let topic = TopicPartitions::default()
        .with_topic(topic_name(topic))
        .with_partitions(vec![partition]);
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
    wire.call(version, &request).replica_election_results[0].partition_result[0].error_code
}

/// Starts or cancels a reassignment, and returns the partition's error code.
pub(crate) fn reassign(wire: &mut Wire, topic: &str, partition: i32, to: Option<&[i32]>) -> i16 {
    let partition = ReassignablePartition::default()
        .with_partition_index(partition)
        .with_replicas(to.map(|ids| ids.iter().copied().map(BrokerId).collect()));
    let topic = ReassignableTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    wire.call(1, &request).responses[0].partitions[0].error_code
}

pub(crate) fn describe_quorum(wire: &mut Wire, version: i16) -> DescribeQuorumResponse {
    let topic = TopicData::default()
        .with_topic_name(topic_name("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    wire.call(
        version,
        &DescribeQuorumRequest::default().with_topics(vec![topic]),
    )
}

fn voters(wire: &mut Wire) -> Vec<describe_quorum_response::ReplicaState> {
    let mut response = describe_quorum(wire, 2);
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    response
        .topics
        .remove(0)
        .partitions
        .remove(0)
        .current_voters
}

/// Returns the replicas, adding and removing replicas of each reassignment.
pub(crate) fn reassignments(wire: &mut Wire) -> Vec<[Vec<i32>; 3]> {
    let response = wire.call(0, &ListPartitionReassignmentsRequest::default());
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let lists = partitions.map(|it| {
        [
            ids(&it.replicas),
            ids(&it.adding_replicas),
            ids(&it.removing_replicas),
        ]
    });
    lists.collect()
}

fn unregister(wire: &mut Wire, id: i32) -> i16 {
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
    wire.call(0, &request).error_code
}

/// Returns the ID of each broker and whether it is fenced.
fn brokers(wire: &mut Wire, includes_fenced: bool) -> Vec<(i32, bool)> {
    let request = DescribeClusterRequest::default().with_include_fenced_brokers(includes_fenced);
    let brokers = wire.call(2, &request).brokers;
    brokers
        .iter()
        .map(|it| (it.broker_id.0, it.is_fenced))
        .collect()
}

#[test]
fn a_single_node_is_its_own_quorum_and_has_nothing_to_move() {
    let broker = TestBroker::start(&[]);
    let wire = &mut broker.connect();
    create(wire, "t", 1, &[]);
    for version in 0..=2 {
        assert_eq!(
            elect(wire, version, "t", 0),
            ResponseError::ElectionNotNeeded.code()
        );
        assert_eq!(
            elect(wire, version, "t", 1),
            ResponseError::UnknownTopicOrPartition.code()
        );
        let quorum = &describe_quorum(wire, version).topics[0].partitions[0];
        let voters: Vec<i32> = quorum
            .current_voters
            .iter()
            .map(|it| it.replica_id.0)
            .collect();
        assert_eq!(
            (quorum.error_code, quorum.leader_id.0, voters),
            (0, 1, vec![1])
        );
    }
    assert_eq!(reassign(wire, "t", 0, Some(&[1])), 0);
    assert_eq!(
        reassign(wire, "t", 0, Some(&[2])),
        ResponseError::InvalidReplicaAssignment.code()
    );
    assert_eq!(
        reassign(wire, "t", 0, None),
        ResponseError::NoReassignmentInProgress.code()
    );
    assert!(reassignments(wire).is_empty());
    assert_eq!(
        unregister(wire, 2),
        ResponseError::BrokerIdNotRegistered.code()
    );
    assert_ne!(unregister(wire, 1), 0);
    let removal = RemoveRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(1)
        .with_voter_directory_id(voters(wire)[0].replica_directory_id);
    assert_ne!(wire.call(0, &removal).error_code, 0);
    let foreign = removal.with_cluster_id(Some(text("other")));
    assert_eq!(
        wire.call(0, &foreign).error_code,
        ResponseError::InconsistentClusterId.code()
    );
    assert_eq!(brokers(wire, true), [(1, false)]);
}

#[test]
fn a_request_that_would_repeat_a_long_name_too_often_is_rejected() {
    let broker = TestBroker::start(&[]);
    let topic = TopicPartitions::default()
        .with_topic(topic_name(&"x".repeat(30_000)))
        .with_partitions((0..1000).collect());
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
    let code = broker.connect().call(2, &request).error_code;
    assert_eq!(code, ResponseError::PolicyViolation.code());
}

#[test]
fn every_broker_describes_the_cluster_and_omits_a_fenced_broker() {
    let mut cluster = TestCluster::new(&[1, 2, 3].map(|id| (id, Roles::Combined)), &[]);
    cluster.configure(2, "broker.rack=east");
    cluster.format_and_start(&[1, 2, 3]);
    let topic = cluster.create_topic("t", &[&[2, 1, 3]], &[]);
    cluster.create_topic("u", &[&[3]], &[]);
    for id in 1..=3 {
        cluster.wait_for_brokers(id, &[1, 2, 3]);
        let metadata = cluster.metadata(id);
        assert_eq!(metadata.controller_id.0, id);
        assert_eq!(metadata.brokers[1].rack, Some(text("east")));
    }
    let wire = &mut cluster.connect(1);
    let port = i32::from(cluster.address(2).port());
    for version in [10, 13] {
        let request = produce_request(version, ACKS_ALL, &topic, 0, Some(batch(&["a"])));
        let response = wire.call(version, &request);
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(
            partition.error_code,
            ResponseError::NotLeaderOrFollower.code()
        );
        assert_eq!(partition.current_leader.leader_id.0, 2);
        let endpoints = response.node_endpoints.iter();
        assert!(endpoints.map(|it| (it.node_id.0, it.port)).eq([(2, port)]));
    }
    let find = FindCoordinatorRequest::default().with_key(text("g"));
    wait_for("all brokers to name one coordinator", || {
        let found = [1, 2, 3].map(|id| cluster.connect(id).call(3, &find));
        let agree = found
            .iter()
            .all(|it| it.error_code == 0 && it.node_id == found[0].node_id);
        let is_its_port = || found[0].port == i32::from(cluster.address(found[0].node_id.0).port());
        (agree && is_its_port()).then_some(())
    });

    cluster.kill(3);
    cluster.wait_for_brokers(1, &[1, 2]);
    assert_eq!(brokers(wire, false), [(1, false), (2, false)]);
    assert_eq!(brokers(wire, true), [(1, false), (2, false), (3, true)]);
    let partition = |version, name| {
        let wanted =
            metadata_request::MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
        let mut topics = cluster.connect(1).call(version, &request).topics;
        topics.remove(0).partitions.remove(0)
    };
    let (led, leaderless, old) = (partition(12, "t"), partition(12, "u"), partition(0, "t"));
    assert_eq!((led.error_code, ids(&led.offline_replicas)), (0, vec![3]));
    let unavailable = ResponseError::LeaderNotAvailable.code();
    assert_eq!(
        (leaderless.error_code, leaderless.leader_id.0),
        (unavailable, -1)
    );
    let expected = (ResponseError::ReplicaNotAvailable.code(), vec![2, 1]);
    assert_eq!((old.error_code, ids(&old.replica_nodes)), expected);
    let wanted = describe_topic_partitions_request::TopicRequest::default();
    let request = DescribeTopicPartitionsRequest::default()
        .with_topics(vec![wanted.with_name(topic_name("u"))]);
    let offline = &wire.call(0, &request).topics[0].partitions[0];
    assert_eq!(offline.eligible_leader_replicas, Some(vec![BrokerId(3)]));
    assert_eq!(
        (offline.leader_id.0, ids(&offline.offline_replicas)),
        (-1, vec![3])
    );
}

#[test]
fn a_leader_without_the_clients_listener_is_not_found() {
    let mut cluster = TestCluster::new(&[(1, Roles::Combined), (2, Roles::Broker)], &[]);
    let mut outside = cluster.address(1);
    outside.set_port(outside.port() + 500);
    let (inside, controller) = (cluster.address(1), cluster.controller_address(1));
    let listeners = format!("PLAINTEXT://{inside},OUTSIDE://{outside},CONTROLLER://{controller}");
    cluster.configure(1, &format!("listeners={listeners}"));
    let protocols = "PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT";
    cluster.configure(1, &format!("listener.security.protocol.map={protocols}"));
    cluster.format_and_start(&[1, 2]);
    cluster.create_topic("t", &[&[2, 1]], &[]);
    let request = MetadataRequest::default().with_topics(None);
    let errors = [
        (5, ResponseError::LeaderNotAvailable),
        (6, ResponseError::ListenerNotFound),
    ];
    for (version, error) in errors {
        let response = Wire::connect(outside).call(version, &request);
        let listed = response.brokers.iter().map(|it| (it.node_id.0, it.port));
        assert!(listed.eq([(1, i32::from(outside.port()))]));
        let partition = &response.topics[0].partitions[0];
        assert_eq!(
            (partition.error_code, partition.leader_id.0),
            (error.code(), -1)
        );
    }
}

#[test]
fn any_broker_moves_partitions_and_elects_leaders() {
    let mut cluster = TestCluster::start(3, &["auto.leader.rebalance.enable=false"]);
    let topic = cluster.create_topic("t", &[&[1]], &[]);
    cluster.produce(&topic, 0, &batch(&["a", "b"]));
    let wire = &mut cluster.connect(2);
    assert_eq!(reassign(wire, "t", 0, Some(&[2, 1])), 0);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    assert!(reassignments(wire).is_empty());
    assert_eq!(elect(wire, 2, "t", 0), 0);
    assert_eq!(cluster.wait_for_leader(&topic, 0), 2);
    assert_eq!(values(wire, &topic, 0), ["a", "b"]);

    cluster.stop(3);
    assert_eq!(reassign(wire, "t", 0, Some(&[2, 3])), 0);
    assert_eq!(reassignments(wire), [[vec![2, 3, 1], vec![3], vec![1]]]);
    assert_eq!(reassign(wire, "t", 0, None), 0);
    assert!(reassignments(wire).is_empty());
    assert_eq!(unregister(wire, 3), 0);
    assert_eq!(brokers(wire, true), [(1, false), (2, false)]);
}

#[test]
fn a_voter_is_removed_and_added_through_a_broker() {
    let cluster = TestCluster::start(3, &[]);
    let wire = &mut cluster.connect(1);
    let all = wait_for("three voters", || {
        Some(voters(wire)).filter(|it| it.len() == 3)
    });
    let described = describe_quorum(wire, 2);
    let leader = described.topics[0].partitions[0].leader_id;
    let voter = all.iter().find(|it| it.replica_id != leader).unwrap();
    let address = cluster.controller_address(voter.replica_id.0);
    let node = described
        .nodes
        .iter()
        .find(|it| it.node_id == voter.replica_id)
        .unwrap();
    assert_eq!(node.listeners[0].port, address.port());
    let removal = RemoveRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(voter.replica_id.0)
        .with_voter_directory_id(voter.replica_directory_id);
    assert_eq!(wire.call(0, &removal).error_code, 0);
    assert_eq!(voters(wire).len(), 2);
    assert_eq!(
        wire.call(0, &removal).error_code,
        ResponseError::VoterNotFound.code()
    );
    let listener = add_raft_voter_request::Listener::default()
        .with_name(text("CONTROLLER"))
        .with_host(text(&address.ip().to_string()))
        .with_port(address.port());
    let addition = AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(voter.replica_id.0)
        .with_voter_directory_id(voter.replica_directory_id)
        .with_listeners(vec![listener]);
    let added = wire.call(0, &addition);
    assert_eq!(added.error_code, 0, "{:?}", added.error_message);
    assert_eq!(voters(wire).len(), 3);
    assert_eq!(
        wire.call(0, &addition).error_code,
        ResponseError::DuplicateVoter.code()
    );
}
