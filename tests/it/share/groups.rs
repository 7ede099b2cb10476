//! Share groups over the wire: membership, offsets and deletion, on one node and in a cluster.

use kafka_protocol::ResponseError::{self, *};
use kafka_protocol::messages::*;

use crate::admin::create_topics::delete;
use crate::broker::{TestBroker, directory};
use crate::cluster_harness::{TestCluster, wait_for};
use crate::config::apis::set;
use crate::groups::coordinator::{commit, group};
use crate::process::BrokerProcess;
use crate::share::state::{State, outcome};
use crate::topics::{LONG_WAIT_MS, create, text, topic_name};
use crate::wire::Wire;

const SMALL: &[&str] = &[
    "offsets.topic.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=3",
];

fn find(wire: &mut Wire) -> Option<i32> {
    let found = wire.call(3, &FindCoordinatorRequest::default().with_key(text("g")));
    (found.error_code == 0).then_some(found.node_id.0)
}

/// A heartbeat in group `g` that subscribes to `t`, so that every response has the assignment.
fn heartbeat(wire: &mut Wire, id: &str, epoch: i32) -> ShareGroupHeartbeatResponse {
    let request = ShareGroupHeartbeatRequest::default()
        .with_group_id(group("g"))
        .with_member_id(text(id))
        .with_member_epoch(epoch)
        .with_subscribed_topic_names(Some(vec![topic_name("t")]));
    wire.call(1, &request)
}

/// Sends heartbeats until the member has these partitions, and returns its epoch.
fn assigned(wire: &mut Wire, id: &str, mut epoch: i32, expected: &[i32]) -> i32 {
    wait_for("the group coordinator", || find(wire));
    wait_for(&format!("{id} to have {expected:?}"), || {
        let response = heartbeat(wire, id, epoch);
        if let Err(error) = outcome(response.error_code) {
            assert!(error.is_retriable(), "{response:?}");
            return None;
        }
        epoch = response.member_epoch;
        let topics = response.assignment.unwrap().topic_partitions;
        topics
            .iter()
            .flat_map(|it| &it.partitions)
            .eq(expected)
            .then_some(epoch)
    })
}

fn leave(wire: &mut Wire, id: &str) {
    let response = heartbeat(wire, id, -1);
    assert_eq!((response.error_code, response.member_epoch), (0, -1));
}

fn describe(wire: &mut Wire) -> share_group_describe_response::DescribedGroup {
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group("g")]);
    wire.call(1, &request).groups.remove(0)
}

/// Returns the start offsets of all initialized partitions, or of the first four of one topic.
fn offsets(wire: &mut Wire, topic: Option<&str>) -> Result<Vec<i64>, ResponseError> {
    use describe_share_group_offsets_request::*;
    let topics = topic.map(|name| {
        let topic = DescribeShareGroupOffsetsRequestTopic::default();
        vec![
            topic
                .with_topic_name(topic_name(name))
                .with_partitions(vec![0, 1, 2, 3]),
        ]
    });
    let asked = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group("g"));
    let request =
        DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked.with_topics(topics)]);
    let described = &wire.call(0, &request).groups[0];
    let partitions = described.topics.iter().flat_map(|it| &it.partitions);
    outcome(described.error_code).map(|()| partitions.map(|it| it.start_offset).collect())
}

/// Sets the start offsets of a topic's first partitions, and returns their error codes.
fn alter(wire: &mut Wire, name: &str, offsets: &[i64]) -> Result<Vec<i16>, ResponseError> {
    use alter_share_group_offsets_request::*;
    let partitions = (0..).zip(offsets).map(|(index, &offset)| {
        let partition = AlterShareGroupOffsetsRequestPartition::default();
        partition
            .with_partition_index(index)
            .with_start_offset(offset)
    });
    let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name));
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(group("g"))
        .with_topics(vec![topic.with_partitions(partitions.collect())]);
    let response = wire.call(0, &request);
    let partitions = response.responses.iter().flat_map(|it| &it.partitions);
    outcome(response.error_code).map(|()| partitions.map(|it| it.error_code).collect())
}

fn delete_offsets(wire: &mut Wire, name: &str) -> Result<(), ResponseError> {
    let topic = delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic::default();
    let request = DeleteShareGroupOffsetsRequest::default()
        .with_group_id(group("g"))
        .with_topics(vec![topic.with_topic_name(topic_name(name))]);
    let response = wire.call(0, &request);
    outcome(response.error_code).and_then(|()| outcome(response.responses[0].error_code))
}

fn delete_group(wire: &mut Wire) -> Result<(), ResponseError> {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![group("g")]);
    outcome(wire.call(2, &request).results[0].error_code)
}

#[test]
fn members_share_partitions_and_keep_them_after_a_kill() {
    let data = directory();
    let mut broker = BrokerProcess::start(data.path(), SMALL);
    let wire = &mut broker.connect();
    let joined = assigned(wire, "a", 0, &[]);
    let topic = create(wire, "t", 1, &[]);
    let first = assigned(wire, "a", joined, &[0]);
    let second = assigned(wire, "b", 0, &[0]);
    set(wire, (32, "g"), "share.heartbeat.interval.ms", "7000");
    broker.kill();

    let broker = BrokerProcess::start(data.path(), SMALL);
    let wire = &mut broker.connect();
    assert_eq!(assigned(wire, "a", first, &[0]), second);
    assert_eq!(heartbeat(wire, "b", second).heartbeat_interval_ms, 7000);
    let grown = create_partitions_request::CreatePartitionsTopic::default();
    let grown = grown
        .with_name(topic_name("t"))
        .with_count(3)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_timeout_ms(LONG_WAIT_MS);
    let response = wire.call(3, &request.with_topics(vec![grown]));
    assert_eq!(response.results[0].error_code, 0);
    let epoch = assigned(wire, "a", second, &[0, 1]);
    assigned(wire, "b", second, &[1, 2]);

    let described = describe(wire);
    assert_eq!(
        (&*described.group_state, &*described.assignor_name),
        ("Stable", "simple")
    );
    assert_eq!((described.group_epoch, described.members.len()), (epoch, 2));
    let member = &described.members[1];
    assert_eq!(
        (&*member.member_id, &*member.client_host),
        ("b", "/127.0.0.1")
    );
    assert_eq!(member.assignment.topic_partitions[0].topic_id, topic.id);
    let list = ListGroupsRequest::default().with_types_filter(vec![text("Share")]);
    let listed = &wire.call(5, &list).groups[0];
    assert_eq!(
        (&*listed.protocol_type, &*listed.group_state),
        ("share", "Stable")
    );
    let classic = DescribeGroupsRequest::default().with_groups(vec![group("g")]);
    assert_eq!(
        outcome(wire.call(6, &classic).groups[0].error_code),
        Err(GroupIdNotFound)
    );
    assert_eq!(outcome(commit(wire, "g", 1)), Err(GroupIdNotFound));

    assert_eq!(delete(wire, 5, &topic), 0);
    assigned(wire, "a", epoch, &[]);
    assert_eq!(offsets(wire, None), Ok(vec![]));
}

#[test]
fn offsets_are_described_altered_and_deleted() {
    let mut broker = TestBroker::start(SMALL);
    let wire = &mut broker.connect();
    let topic = create(wire, "t", 2, &[]);
    create(wire, "u", 1, &[]);
    find(wire).unwrap();
    assert_eq!(
        wait_for("the coordinator", || offsets(wire, None).ok()),
        [0; 0]
    );
    assert_eq!(delete_offsets(wire, "t"), Err(GroupIdNotFound));
    assigned(wire, "a", 0, &[0, 1]);
    let state = State(&topic, 0);
    let (epoch, start, _) = state.read(wire, 0).unwrap();
    assert_eq!(start, -1);
    state
        .write(wire, (epoch, 0), 40, &[(41, 42, 2, 1)])
        .unwrap();
    assert_eq!(offsets(wire, None), Ok(vec![40, -1]));
    assert_eq!(offsets(wire, Some("t")), Ok(vec![40, -1, -1, -1]));
    assert_eq!(offsets(wire, Some("none")), Ok(vec![-1; 4]));
    assert_eq!(alter(wire, "t", &[1]), Err(NonEmptyGroup));
    assert_eq!(delete_offsets(wire, "t"), Err(NonEmptyGroup));
    assert_eq!(delete_group(wire), Err(NonEmptyGroup));

    leave(wire, "a");
    let unknown = UnknownTopicOrPartition.code();
    assert_eq!(alter(wire, "t", &[5, 6, 7]), Ok(vec![0, 0, unknown]));
    assert_eq!(alter(wire, "none", &[5]), Ok(vec![unknown]));
    assert_eq!(
        state.write(wire, (epoch, 0), 41, &[]),
        Err(FencedStateEpoch)
    );
    assert_eq!(state.read(wire, 0).map(|it| (it.1, it.2)), Ok((5, vec![])));
    assert_eq!(delete_offsets(wire, "u"), Err(UnknownTopicOrPartition));
    assert_eq!(alter(wire, "u", &[9]), Ok(vec![0]));
    assert_eq!(delete_offsets(wire, "u"), Ok(()));
    assert_eq!(offsets(wire, Some("u")), Ok(vec![-1; 4]));

    broker.restart(SMALL);
    let wire = &mut broker.connect();
    assigned(wire, "b", 0, &[0, 1]);
    assert_eq!(offsets(wire, None), Ok(vec![5, 6]));
    leave(wire, "b");
    assert_eq!(delete_group(wire), Ok(()));
    assert_eq!(outcome(describe(wire).error_code), Err(GroupIdNotFound));
    assert_eq!(state.read(wire, 0), Err(InvalidRequest));
    assert_eq!(
        commit(wire, "g", 1),
        0,
        "the ID is free for a consumer group"
    );
}

#[test]
fn a_group_manages_state_on_other_brokers_and_survives_failover() {
    let mut cluster = TestCluster::start(3, &[SMALL[1]]);
    let replicas: &[i32] = &[1, 2, 3];
    let topic = cluster.create_topic("t", &[replicas; 12], &[]);
    let first = wait_for("a coordinator", || find(&mut cluster.connect(1)));
    let (wire, survivor) = (&mut cluster.connect(first), first % 3 + 1);
    let (all, starts): (Vec<i32>, Vec<i64>) = (0..12).zip(100..).unzip();
    assigned(wire, "a", 0, &all);
    let nodes = all
        .iter()
        .map(|&index| State(&topic, index).find(wire).unwrap());
    assert!(nodes.collect::<Vec<_>>().iter().any(|&node| node != first));
    leave(wire, "a");
    assert_eq!(alter(wire, "t", &starts), Ok(vec![0; 12]));
    let epoch = assigned(wire, "b", 0, &all);
    cluster.kill(first);

    let next = wait_for("the next coordinator", || {
        find(&mut cluster.connect(survivor)).filter(|&next| next != first)
    });
    let wire = &mut cluster.connect(next);
    assert_eq!(assigned(wire, "b", epoch, &all), epoch);
    assert_eq!(wait_for("the offsets", || offsets(wire, None).ok()), starts);
    leave(wire, "b");
    wait_for("the deletion", || delete_group(wire).ok());
    assert_eq!(offsets(wire, Some("t")), Ok(vec![-1; 4]));
}
